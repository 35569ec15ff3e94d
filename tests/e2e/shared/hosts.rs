//! Helpers that start and inspect real hosts on a shared store.

use serde_json::Value;

use crate::host::{Dirs, Host};
use crate::wait::until;

/// A short store lease, which makes failover quick. It may expire on a busy machine, so a test that
/// needs a stable owner must pass a long `--store-lease`.
pub const LEASE: &str = "2s";

/// Starts a host on the store at `url`. On return it has registered, but may not own the store yet.
pub fn join(home: &Dirs, url: &str, name: &str, flags: &[&str]) -> Host {
    let flags = [&["--store", url, "--host-name", name], flags].concat();
    home.start_with(&flags, &[("ONCUE_STORE_LEASE", LEASE)])
}

/// Starts hosts named `a`, `b`, `c` and so on. Host `a` owns the store.
pub fn start<const N: usize>(url: &str, flags: &[&str]) -> ([Dirs; N], [Host; N]) {
    let homes: [Dirs; N] = std::array::from_fn(|_| Dirs::new());
    let hosts = std::array::from_fn(|index| {
        let host = join(&homes[index], url, name(index), flags);
        if index == 0 {
            owner([&host]);
        }
        host
    });
    (homes, hosts)
}

pub fn name(index: usize) -> &'static str {
    &"abcdefgh"[index..=index]
}

/// Returns whether the host owns the store and is ready. Do not call this on a frozen host.
pub fn is_owner(host: &Host) -> bool {
    let answer = host.request("GET", "/readyz", &[], &[]);
    answer.is_ok_and(|answer| answer.status == 200)
}

/// Waits until one of the hosts owns the store, and returns its index.
pub fn owner<'a>(hosts: impl IntoIterator<Item = &'a Host> + Clone) -> usize {
    let mut found = None;
    until("an owner", || {
        found = hosts.clone().into_iter().position(is_owner);
        found.is_some()
    });
    found.unwrap()
}

/// Waits until `host` has `count` followers that can take over, and returns its `/v1/hosts`.
pub fn wait_for_followers(host: &Host, count: usize) -> Value {
    let mut view = Value::Null;
    until("followers that can take over", || {
        view = host.get("/v1/hosts").json();
        let hosts = view["hosts"].as_array().into_iter().flatten();
        let ready = hosts.filter(|it| it["role"] == "follower" && it["can-take-over"] == true);
        ready.count() >= count
    });
    view
}
