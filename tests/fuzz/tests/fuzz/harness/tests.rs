//! Checks that the harness finds deliberately planted bugs.

use std::hint::black_box;

use super::{Format, Fuzzer, read_input};

/// Fuzzes a parser that calls `fault` for one particular number. Returns the failure's message and
/// the saved input.
fn failure_of(fault: fn()) -> (String, Vec<u8>) {
    let mut fuzzer = Fuzzer::new("quantities", Format::Text, 2000);
    let mut target = |input: &[u8]| {
        if input.starts_with(b"4294967296") {
            fault();
        }
        Ok(())
    };
    fuzzer.search(&mut target, 0, None);
    let (_, (message, file)) = fuzzer.failures.pop_first().expect("a failure");
    (message, read_input(&file))
}

#[test]
fn a_panic_is_found_and_its_input_saved_on_whichever_thread_it_happens() {
    let here = failure_of(|| panic!("planted"));
    assert!(
        here.0 == "planted" && here.1.starts_with(b"4294967296"),
        "{here:?}"
    );
    assert_eq!(
        failure_of(|| drop(std::thread::spawn(|| panic!("planted")).join())),
        here
    );
}

#[test]
fn a_large_allocation_for_a_small_input_is_a_failure() {
    let (message, _) = failure_of(|| drop(black_box(vec![0_u8; 64 << 20])));
    assert!(message.ends_with("of memory"), "{message}");
}
