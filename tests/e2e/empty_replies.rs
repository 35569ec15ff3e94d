//! A handler that succeeds without output still sends a reply to a waiting requester.

use crate::host::Dirs;
use crate::work::{outcome_of, sample};

/// Demands the replies of a sample to a body that it answers with nothing.
fn check(name: &str, body: &str) {
    let home = Dirs::new();
    home.drop_sample(sample(name));
    home.write(&format!("{name}.toml"), granted(name));
    let host = home.start();
    host.define_plain("answers");
    host.define_plain("not-granted");
    host.wait_for_plugin(name, "ready");
    let commit = |headers: &[(&str, &str)]| {
        let id = host.put_with(name, headers, body.as_bytes());
        let record = host.record_of(name, &id);
        assert_eq!(outcome_of(&record, &id), "committed", "{record}");
        id
    };
    commit(&[]);
    commit(&[("oncue-reply-to", "not-granted")]);
    let asked = commit(&[("oncue-reply-to", "answers")]);
    assert_eq!(host.bodies("answers"), [""]);
    assert_eq!(host.browse("answers")[0]["correlation-id"], asked);
    assert_eq!(host.depth("not-granted"), 0);
}

fn granted(queue: &str) -> String {
    format!("[process.grants]\nput = [\"answers\"]\n[queue.{queue}]\ntrigger = \"first\"\n")
}

#[test]
fn a_program_without_output_gives_an_empty_reply() {
    check("ends-badly", "silent");
}

#[test]
fn no_content_over_http_is_an_empty_reply() {
    check("http-echo", "!status 204");
}
