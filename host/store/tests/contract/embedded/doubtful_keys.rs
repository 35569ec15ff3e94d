//! Tests that a put is not confirmed as the repeat of a message that a repair may have lost.

use std::fs;

use oncue_store::CommitError;

use super::files::{fold, try_open};
use super::{At, Embedded, copy, new_home, options};
use crate::rig::{END, Rig};

#[test]
fn a_put_with_a_doubtful_key_is_refused_unless_the_host_generated_the_key() {
    let generated = [
        ("oncue.schedule/1", None),
        ("oncue.request/5f3a9c010000010000000007/1/p", Some(1)),
    ];
    let doubtful = [
        "late",
        "request/7/1",
        "request/5f3a9c010000010000000007/1",
        "shop/request/5f3a9c010000010000000007/1",
        "a@b/oncue.request/5f3a9c010000010000000007/1/p",
    ];
    let (mut rig, home) = Embedded::rig(options());
    let q = rig.define("q");
    rig.draft(&q).key("intact", Some(1), END).send();
    rig.store().close();
    fold(&home);
    let earlier = ["tables/body", "tables/ready"].map(|tree| (home.join(tree), new_home()));
    for (tree, saved) in &earlier {
        copy(tree, saved.path());
    }

    let rig = Rig::new(At(home.to_path_buf(), options()));
    for key in doubtful {
        rig.draft(&q).key(key, Some(1), END).send();
    }
    for (key, digest) in generated {
        rig.draft(&q).key(key, digest, END).send();
    }
    rig.store().close();
    fold(&home);
    for (tree, saved) in &earlier {
        fs::remove_dir_all(tree).unwrap();
        copy(saved.path(), tree);
    }
    drop(try_open(&home, true).unwrap());

    let rig = Rig::new(At(home.to_path_buf(), options()));
    let is_repeat = |key: &str| {
        let answer = rig.draft(&q).key(key, Some(1), END).try_send();
        answer.map(|it| it.repeated)
    };
    for key in doubtful {
        let refusal = CommitError::KeyInDoubt {
            queue: q.clone(),
            key: key.to_owned(),
        };
        assert_eq!(is_repeat(key), Err(refusal));
    }
    for (key, _) in generated {
        assert_eq!(is_repeat(key), Ok(true), "{key}");
    }
    assert_eq!(is_repeat("intact"), Ok(true));
    assert_eq!(is_repeat("new"), Ok(false));
}
