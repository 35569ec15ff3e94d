//! Manifests, and the files that `oncue apply` reads.

use oncue_cli::fuzzing::rewrite_definitions;
use oncue_core::definition::{ProcessPatch, QueuePatch, Raw};
use oncue_runtime::plugin::fuzzing::read_manifest;

use crate::harness::{Format, Fuzzer, coded};

fn through_json(raw: &Raw) -> Raw {
    serde_json::from_slice(&serde_json::to_vec(raw).expect("JSON")).expect("JSON")
}

/// A stored definition that cannot be read would keep its host from starting.
#[test]
fn what_a_manifest_defines_can_be_stored_and_read_again() {
    Fuzzer::new("manifests", Format::Text, 1500).run(|input| {
        let defined = read_manifest(input).map_err(coded)?;
        let process = defined.process;
        assert_eq!(
            ProcessPatch::parse(&through_json(&process.to_raw())),
            Ok(process)
        );
        for (_, queue) in defined.queues {
            assert_eq!(QueuePatch::parse(&through_json(&queue.to_raw())), Ok(queue));
        }
        Ok(())
    });
}

#[test]
fn definitions_that_are_applied_can_be_exported_and_applied_again() {
    Fuzzer::new("definitions", Format::Text, 1500).run(|input| {
        let exported = rewrite_definitions(&String::from_utf8_lossy(input))?;
        assert_eq!(rewrite_definitions(&exported), Ok(exported));
        Ok(())
    });
}
