//! Copies standard input to standard output in upper case. This is a core module for WASI preview
//! 1, as many compilers emit. The host converts it to a component when it loads the file.

use std::io::{Read, Write, stdin, stdout};
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut body = String::new();
    if stdin().read_to_string(&mut body).is_err() {
        eprintln!("oncue-reject: the body is not UTF-8");
        return ExitCode::FAILURE;
    }
    let queue = std::env::var("ONCUE_QUEUE").unwrap_or_default();
    match write!(stdout(), "{} from {queue}", body.to_uppercase()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}
