//! Golden test cases. An input's first line is `input.json`, and the rest is `expected.json`.

use oncue_authors::handler_tests::fuzzing::rewrite_cases;

use crate::harness::{Format, Fuzzer};

#[test]
fn a_case_that_is_read_can_be_written_and_read_again() {
    let fuzzer = Fuzzer::new("cases", Format::Text, 1000);
    let folder = tempfile::tempdir().expect("a folder");
    let shown = folder.path().display().to_string();
    fuzzer.run(|input| {
        let mut parts = input.splitn(2, |byte| *byte == b'\n');
        for name in ["input.json", "expected.json"] {
            let part = parts.next().unwrap_or(b"{}");
            std::fs::write(folder.path().join(name), part).expect("it is written");
        }
        rewrite_cases(folder.path()).map_err(|refusal| refusal.replace(&shown, ""))?;
        assert_eq!(rewrite_cases(folder.path()), Ok(()));
        Ok(())
    });
}
