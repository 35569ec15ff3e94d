//! Files whose names are not valid plugin names.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;

use crate::host::{Dirs, oncue};
use crate::wait::until;

#[test]
fn a_file_with_a_bad_name_is_listed_with_the_reason_until_it_is_gone() {
    let home = Dirs::new();
    let long = format!("{}.wasm", "a".repeat(129));
    let mut files = vec![
        (&b"my plugin.wasm"[..], "has ' ' at"),
        ("stra\u{df}e.toml".as_bytes(), "has '\u{df}' at"),
        (long.as_bytes(), "has 129 bytes"),
    ];
    // Other systems refuse names that are not UTF-8.
    if cfg!(target_os = "linux") {
        files.push((b"caf\xe9.wasm", "caf\u{fffd}.wasm"));
    }
    let path = |name| home.plugins().join(OsStr::from_bytes(name));
    for (name, _) in &files {
        fs::write(path(name), "").expect("a file");
    }
    let host = home.start();
    let ignored = || {
        host.get("/v1/plugins").json()["ignored"]
            .as_array()
            .map(Vec::len)
    };
    until("all to be listed", || ignored() == Some(files.len()));
    let (_, listed, _) = oncue(&host, &["plugin", "list"]);
    for (name, reason) in &files {
        assert!(listed.contains(reason), "{listed}");
        fs::remove_file(path(name)).expect("removed");
    }
    until("none to be listed", || ignored().is_none());
}
