//! Tokens are kept by their hashes, in a file that nobody else can write.

use std::os::unix::fs::PermissionsExt as _;

use oncue_core::definition::Pattern;
use oncue_core::names::ManagerName;

use super::file::link_target;
use super::*;
use crate::identity::{Grants, Role};
use crate::owner::ROOT;

fn new(name: &str, role: Role) -> NewToken {
    NewToken {
        identity: Identity {
            name: name.to_owned(),
            role,
            grants: Grants {
                put: vec![Pattern::new("orders.*").expect("a pattern")],
                ..Grants::default()
            },
        },
        created: 1,
        expires: Some(2),
    }
}

#[test]
fn creating_a_token_records_that_tokens_are_required() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = Tokens::path(folder.path());
    create(&path, new("ci", Role::Application)).expect("created");
    assert!(folder.path().join(MARKER).exists());
}

#[test]
fn a_token_comes_back_by_its_hash_and_is_not_in_the_file() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = Tokens::path(folder.path());
    assert!(Tokens::read(&path).expect("no file").is_none());
    let token = create(&path, new("ci", Role::Application)).expect("created");
    assert!(
        token.starts_with(PREFIX) && token.len() == PREFIX.len() + 43,
        "{token}"
    );
    let text = std::fs::read_to_string(&path).expect("the file");
    assert!(!text.contains(&token[PREFIX.len()..]), "{text}");
    let mode = std::fs::metadata(&path)
        .expect("the file")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    let tokens = Tokens::read(&path).expect("readable").expect("a file");
    let found = tokens.find(&hash_of(&token)).expect("the token");
    assert_eq!(*found.identity, new("ci", Role::Application).identity);
    assert_eq!((found.created, found.expires), (1, Some(2)));
    assert!(tokens.find(&hash_of("oncue_other")).is_none());
}

#[test]
fn a_broken_link_is_not_taken_for_a_host_without_tokens() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = Tokens::path(folder.path());
    std::os::unix::fs::symlink(folder.path().join("missing"), &path).expect("linked");
    assert!(matches!(Tokens::read(&path), Err(TokensError::Io { .. })));
}

#[test]
fn names_are_taken_once_and_revoked_by_name() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = Tokens::path(folder.path());
    let first = create(&path, new("a", Role::Admin)).expect("created");
    create(&path, new("b", Role::Observer)).expect("created");
    let again = create(&path, new("a", Role::Admin)).expect_err("taken");
    assert!(again.to_string().starts_with("token \"a\" already exists"));
    assert_eq!(revoke(&path, "a").expect("revoked"), 1);
    assert!(revoke(&path, "a").is_err());
    let tokens = Tokens::read(&path).expect("readable").expect("a file");
    assert!(tokens.find(&hash_of(&first)).is_none());
    assert_eq!(revoke(&path, "b").expect("revoked"), 0);
    let tokens = Tokens::read(&path)
        .expect("readable")
        .expect("still a file");
    assert!(tokens.all().is_empty());
}

#[test]
fn a_revoked_token_stays_revoked_in_an_old_copy_of_the_file() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = Tokens::path(folder.path());
    let [stolen, kept] = ["a", "b"].map(|it| create(&path, new(it, Role::Admin)).expect("created"));
    let old = std::fs::read(&path).expect("the file");
    // A damaged list must not block a revocation.
    std::fs::write(folder.path().join("tokens-revoked"), b"\xff\0cut-off 12ab").expect("written");
    revoke(&path, "a").expect("revoked");
    std::fs::write(&path, old).expect("put back");

    let tokens = Tokens::read(&path).expect("readable").expect("a file");
    assert!(tokens.find(&hash_of(&stolen)).is_none() && tokens.find(&hash_of(&kept)).is_some());
    assert_eq!(tokens.ignored(), ["a"]);
    let joined = shared::TokenSet::default().in_effect(&path);
    assert_eq!(joined.expect("tokens").all(), tokens.all());
    let successor = create(&path, new("a", Role::Admin)).expect("the name is free");
    let tokens = Tokens::read(&path).expect("readable").expect("a file");
    assert!(tokens.find(&hash_of(&successor)).is_some());
}

#[test]
fn what_the_tool_did_not_write_is_refused() {
    let check = |text: &str, part: &str| {
        let fault = Tokens::parse(text).expect_err(text);
        assert!(fault.contains(part), "{fault}, wanted {part}");
    };
    let hash = format!("sha256:{}", "0".repeat(64));
    let token = |name: &str, more: &str| {
        format!("[[token]]\nname = \"{name}\"\nhash = \"{hash}\"\ncreated = 1\n{more}\n")
    };
    check("token = 1", "token");
    check(&token("a", "role = \"chief\""), "chief");
    check(&token("a b", "role = \"admin\""), "token \"a b\"");
    check(&token("local", "role = \"admin\""), "token \"local\"");
    check(&token("a", "role = \"admin\"\ncolour = 1"), "colour");
    let grants = "role = \"admin\"\n[token.grants]\nput = [\"a/b\"]";
    check(&token("a", grants), "\"grants.put\"");
    let twice = token("a", "role = \"admin\"").repeat(2);
    check(&twice, "twice");
    let short = token("a", "role = \"admin\"").replace("sha256:00", "sha256:");
    check(&short, "64 hexadecimal digits");
}

#[test]
fn a_file_that_others_can_write_is_refused() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = Tokens::path(folder.path());
    create(&path, new("a", Role::Admin)).expect("created");
    let open = std::fs::Permissions::from_mode(0o622);
    std::fs::set_permissions(&path, open).expect("changed");
    let error = Tokens::read(&path).expect_err("refused").to_string();
    assert!(
        error.contains("can be written by others (mode 622)"),
        "{error}"
    );
}

#[test]
fn names_of_the_host_are_refused_for_new_tokens_and_kept_for_old_ones() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = Tokens::path(folder.path());
    for name in [
        "local",
        "host",
        "Host",
        "plugins-directory",
        "oncue.schedule",
    ] {
        let error = create(&path, new(name, Role::Admin)).expect_err(name);
        assert!(error.to_string().contains("reserved name"), "{error}");
    }
    create(&path, new("hostel", Role::Admin)).expect("created");
    let text = std::fs::read_to_string(&path).expect("the file");
    std::fs::write(&path, text.replace("hostel", "host")).expect("written");
    assert_eq!(revoke(&path, "host").expect("revoked"), 0);
}

#[test]
fn a_truncated_file_never_widens_a_token() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = Tokens::path(folder.path());
    let mut link = new("link", Role::Application);
    link.identity.grants.transfer = vec![Pattern::new("orders").expect("a pattern")];
    link.identity.grants.sends_as = Some(ManagerName::new("paris").expect("a name"));
    create(&path, link).expect("created");
    let text = std::fs::read_to_string(&path).expect("the file");
    assert_eq!(Tokens::parse(&text).expect("valid").all().len(), 1);
    for length in 0..text.len() {
        let cut = &text[..length];
        for token in Tokens::parse(cut).unwrap_or_default().all() {
            let grants = &token.identity.grants;
            assert_eq!(token.expires, Some(2), "{cut}");
            assert!(
                grants.transfer.is_empty() || grants.sends_as.is_some(),
                "{cut}"
            );
        }
    }
}

#[test]
fn root_does_not_write_through_the_link_of_another_user() {
    let folder = tempfile::tempdir().expect("a directory");
    let error = link_target(&Tokens::path(folder.path()), 1_000, ROOT).expect_err("refused");
    assert!(error.to_string().contains("only user 1000"), "{error}");
}
