//! Two plugins with identical components remain independent of each other.

use serde_json::{Value, json};

use super::plugin_view;
use crate::host::Dirs;
use crate::wait::until;
use crate::work::sample;

#[test]
fn copies_of_one_component_keep_their_own_state_and_name() {
    let home = Dirs::new();
    let component = std::fs::read(sample("running-total").component).unwrap();
    for name in ["east", "west"] {
        let manifest = format!("[process.grants]\nput = [\"totals\"]\n[queue.{name}]\n");
        home.write(&format!("{name}.toml"), manifest);
        home.write(&format!("{name}.wasm"), &component);
    }
    let host = home.start();
    host.define_plain("totals");
    let add = |plugin: &str, amount: u64| {
        let order = json!({ "kind": "tea", "amount": amount }).to_string();
        let id = host.put(plugin, order.as_bytes());
        assert_eq!(host.record_of(plugin, &id)["plugin"], plugin);
        let last = host.bodies("totals").pop().unwrap();
        serde_json::from_str::<Value>(&last).unwrap()["total"].clone()
    };
    host.wait_for_plugin("east", "ready");
    host.wait_for_plugin("west", "ready");
    assert_eq!(
        [add("east", 5), add("west", 30), add("east", 1)],
        [5, 30, 6]
    );
    // The code that they share stays when one of them goes.
    home.remove("east.wasm");
    home.remove("east.toml");
    until("the removal", || plugin_view(&host, "east").is_null());
    assert_eq!(add("west", 2), 32);
}
