//! Checks the cost of single and batched, persistent and non-persistent, small and large messages.

use bytes::Bytes;
use oncue_budget::budget::Budget;

use crate::allocations::{ALONE, counts, large_from};
use crate::host::Host;

/// The length of a small body, in bytes.
const SMALL: usize = 1024;

/// The length of a large body, in bytes. It far exceeds any other allocation for a message.
const LARGE: usize = 200 << 10;

/// The number of messages handled before counting starts, to exclude one-time setup.
const WARM_UP: usize = 50;

/// The number of messages whose cost is counted.
const COUNTED: usize = 200;

/// The environment variable that, if set to `write`, saves the measurements to the budget file.
const BUDGET: &str = "ONCUE_BUDGET";

pub(crate) fn is_rewriting() -> bool {
    std::env::var(BUDGET).is_ok_and(|word| word == "write")
}

/// A workload whose cost per message is counted.
struct Case {
    name: String,
    length: usize,
    persistent: bool,
    /// The number of messages put in one unit of work. The next unit waits until they are handled.
    together: usize,
}

#[test]
fn a_message_costs_what_the_budget_says() {
    let _alone = ALONE.lock();
    let mut budget = Budget::read(is_rewriting()).expect("the budget");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .expect("a runtime");
    for (how, together) in [("alone", 1), ("together", 50)] {
        for (kind, persistent) in [("persistent", true), ("loose", false)] {
            for (size, length) in [("small", SMALL), ("large", LARGE)] {
                let case = Case {
                    name: format!("{how}-{kind}-{size}"),
                    length,
                    persistent,
                    together,
                };
                runtime.block_on(check(&case, &mut budget));
            }
        }
    }
    if let Err(error) = budget.finish() {
        panic!("{error}");
    }
}

async fn check(case: &Case, budget: &mut Budget) {
    let mut host = Host::start(case.persistent).await;
    let body = Bytes::from(vec![b'x'; case.length]);
    large_from(case.length.max(LARGE));
    run(&mut host, case, &body, WARM_UP).await;
    let status = host.handle.status().await.expect("the status");
    let before = counts();
    let tasks = run(&mut host, case, &body, COUNTED).await;
    let after = counts();
    let end = host.handle.status().await.expect("the status");
    let mut compare = |what: &str, cost: u64| {
        #[expect(clippy::cast_precision_loss, reason = "counts of some millions")]
        let cost = cost as f64 / COUNTED as f64;
        let name = format!("{}-{what}", case.name);
        eprintln!("{}", budget.check("counts", &name, cost, "a message"));
    };
    compare("allocations", after.allocations - before.allocations);
    compare("bytes", after.bytes - before.bytes);
    if case.length >= LARGE {
        compare("copies", after.large - before.large);
    }
    compare("commits", end.commits - status.commits);
    compare("syncs", end.syncs - status.syncs);
    compare("asked", end.asked - status.asked);
    compare("tasks", tasks);
    host.stop().await;
}

/// Puts messages and waits until they are handled. Returns the number of tasks that ran.
async fn run(host: &mut Host, case: &Case, body: &Bytes, messages: usize) -> u64 {
    let mut tasks = 0;
    for _ in 0..messages.div_ceil(case.together) {
        host.put(body, case.together).await;
        tasks += host.wait(case.together as u64).await;
    }
    tasks
}
