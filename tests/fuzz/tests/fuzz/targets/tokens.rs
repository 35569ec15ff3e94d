//! The tokens file.

use std::collections::BTreeSet;

use oncue_access::tokens::{Tokens, revoke};

use crate::harness::{Format, Fuzzer};

#[test]
fn revoking_a_token_leaves_the_others_as_they_were() {
    let fuzzer = Fuzzer::new("tokens", Format::Text, 1000);
    let folder = tempfile::tempdir().expect("a folder");
    let file = tempfile::NamedTempFile::new_in(&folder).expect("a private file");
    let read = || Tokens::read(file.path()).map(|tokens| tokens.expect("it is there"));
    fuzzer.run(|input| {
        std::fs::write(&file, input).expect("it is written");
        let tokens = read().map_err(|error| error.to_string())?;
        let names = BTreeSet::from_iter(tokens.all().iter().map(|it| &it.identity.name));
        assert_eq!(names.len(), tokens.all().len());
        if let Some((first, others)) = tokens.all().split_first() {
            revoke(file.path(), &first.identity.name).expect("it is revoked");
            // Mutants share hashes, so the list would also hide other tokens and later inputs.
            let list = folder.path().join("tokens-revoked");
            std::fs::remove_file(list).expect("the revocation was recorded");
            assert_eq!(read().expect("what was written is read").all(), others);
        }
        Ok(())
    });
}
