//! Shows how a command-style handler receives its message. Prints each argument, each environment
//! variable and the length of the body on a separate line.

use std::io::{Read, stdin};

fn main() {
    for argument in std::env::args() {
        println!("argument {argument:?}");
    }
    for (name, value) in std::env::vars() {
        println!("{name}={value}");
    }
    let mut length = 0;
    let mut piece = [0; 64 * 1024];
    while let Ok(read @ 1..) = stdin().read(&mut piece) {
        length += read;
    }
    println!("body {length}");
    eprintln!("told");
}
