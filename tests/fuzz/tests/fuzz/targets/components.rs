//! WebAssembly files: handler style detection, embedded manifests, and patches applied at load.

use oncue_runtime::plugin::fuzzing::{detect_style, embedded_manifest, repair};
use oncue_runtime::plugin::{componentize, pack};

use crate::harness::{Format, Fuzzer, coded};

const MANIFEST: &[u8] = b"[queue.packed]\n";
/// The heap allowed per input. wasmparser preallocates up to a million items that a section
/// declares.
const VALIDATOR_BYTES: usize = 256 << 20;

#[test]
fn a_component_has_one_style_whether_or_not_it_is_packed() {
    let fuzzer = Fuzzer::new("components", Format::Binary, 3000);
    fuzzer.with_memory(VALIDATOR_BYTES).run(|input| {
        if let Ok(repaired) = repair(input) {
            assert!(repair(&repaired) == Ok(repaired), "corrected twice");
        }
        let packed = pack(input, "fuzz.wasm", "fuzz", MANIFEST, "fuzz.toml");
        if let Ok(packed) = &packed {
            assert_eq!(embedded_manifest(&packed.bytes), Some(MANIFEST));
        }
        let style = detect_style(input).map_err(coded)?;
        assert_eq!(
            detect_style(&packed.expect("a component can be packed").bytes),
            Ok(style)
        );
        Ok(())
    });
}

#[test]
fn a_core_module_becomes_a_component_that_needs_no_more_correction() {
    let fuzzer = Fuzzer::new("modules", Format::Binary, 600);
    fuzzer.with_memory(VALIDATOR_BYTES).run(|input| {
        let made =
            componentize(input, "fuzz.wasm", None).map_err(|faults| coded(faults.concat()))?;
        assert!(repair(&made.bytes) == Ok(made.bytes), "corrected twice");
        Ok(())
    });
}
