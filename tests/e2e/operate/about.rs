//! The program describes itself in shell completions, man pages and its version.

use super::{done, json_of, with_queues};

#[test]
fn completions_and_man_pages_are_written() {
    let (home, host) = with_queues();
    for shell in ["bash", "zsh", "fish"] {
        assert!(
            done(&host, &["completions", shell]).contains("redrive"),
            "{shell}"
        );
    }
    let folder = home.path().join("man");
    let path = folder.to_str().expect("a path");
    let pages = json_of(&host, &["man", path])["pages"].clone();
    let pages = pages.as_array().expect("pages").len();
    assert_eq!(std::fs::read_dir(&folder).expect("a folder").count(), pages);
    let page = std::fs::read_to_string(folder.join("oncue-dlq-list.1")).expect("a page");
    assert!(
        page.starts_with(".ie") || page.contains(".TH oncue-dlq-list 1"),
        "{page}"
    );
}

#[test]
fn the_program_says_what_it_was_built_from() {
    let (_home, host) = with_queues();
    let out = done(&host, &["--version"]);
    for wanted in ["oncue 0.", "revision: ", "target: ", "wasmtime: 48."] {
        assert!(out.contains(wanted), "{out}");
    }
    assert_eq!(done(&host, &["-V"]).lines().count(), 1);
    let status = json_of(&host, &["status"]);
    assert!(
        status["build"]["wasmtime"]
            .as_str()
            .expect("a version")
            .starts_with("48.")
    );
}
