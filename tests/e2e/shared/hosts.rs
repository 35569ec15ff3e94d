//! Hosts of the real binary on a shared store.

use serde_json::Value;

use crate::host::{Dirs, Host};
use crate::wait::until;

/// Short, so that a take-over is quick. On a busy machine it may also run out unasked: a test that
/// needs the owner to stay passes a long `--store-lease`.
pub const LEASE: &str = "2s";

/// Starts a host on the store at `url`. It is on the roster then, but may not own the store yet.
pub fn join(home: &Dirs, url: &str, name: &str, flags: &[&str]) -> Host {
    let flags = [&["--store", url, "--host-name", name], flags].concat();
    home.start_with(&flags, &[("ONCUE_STORE_LEASE", LEASE)])
}

/// Hosts named `a`, `b`, `c` and so on, of which `a` owns the store.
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

/// True when the host owns the store and serves. A frozen host must not be asked.
pub fn is_owner(host: &Host) -> bool {
    let answer = host.request("GET", "/readyz", &[], &[]);
    answer.is_ok_and(|answer| answer.status == 200)
}

/// Waits until one of the hosts owns the store; answers its index.
pub fn owner<'a>(hosts: impl IntoIterator<Item = &'a Host> + Clone) -> usize {
    let mut found = None;
    until("an owner", || {
        found = hosts.clone().into_iter().position(is_owner);
        found.is_some()
    });
    found.unwrap()
}

/// Waits until `host` knows so many followers that can take over; answers its `/v1/hosts`.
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
