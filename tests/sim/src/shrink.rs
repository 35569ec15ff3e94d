//! Makes a failing plan short.

use crate::{Plan, Promise, run};

/// Leaves out ever smaller stretches of steps while the same promise is broken, until no single
/// step can go.
#[must_use]
pub fn shrink(plan: &Plan, promise: Promise) -> Plan {
    let mut kept = plan.numbers();
    let mut stretch = kept.len().div_ceil(2).max(1);
    loop {
        let before = kept.len();
        // From the end: what follows the failure goes first.
        let mut end = before;
        while end > 0 {
            let start = end.saturating_sub(stretch);
            let fewer = [&kept[..start], &kept[end..]].concat();
            let finding = run(&plan.only(&fewer)).finding;
            if finding.is_some_and(|finding| finding.promise == promise) {
                kept = fewer;
            }
            end = start;
        }
        if stretch == 1 && kept.len() == before {
            return plan.only(&kept);
        }
        stretch = stretch.div_ceil(2);
    }
}
