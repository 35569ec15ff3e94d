use super::*;

fn plugin() -> PluginName {
    PluginName::new("orders").expect("a name")
}

/// Parses a text and demands these faults, each a prefix `line:column: message`.
fn check(text: &str, wanted: &[&str]) -> Manifest {
    let manifest = parse(text.as_bytes(), "orders.toml", &plugin());
    let got: Vec<String> = match &manifest.definitions {
        Ok(_) => Vec::new(),
        Err(faults) => faults.iter().map(ToString::to_string).collect(),
    };
    assert_eq!(got.len(), wanted.len(), "{got:#?}");
    for (got, wanted) in got.iter().zip(wanted) {
        assert!(
            got.starts_with(&format!("orders.toml:{wanted}")),
            "{got}, wanted {wanted}"
        );
    }
    manifest
}

fn warnings_of(text: &str) -> Vec<String> {
    let plugin = PluginName::new("orders").expect("a name");
    warnings(&plugin, &check(text, &[]).definitions.expect("valid"))
}

#[test]
fn an_output_queue_that_the_handler_would_consume_gets_a_warning() {
    for process in ["output = \"out\"", "grants = { put = [\"out\"] }"] {
        for (trigger, count) in [("", 1), ("trigger = \"none\"", 0)] {
            let text = format!("[process]\n{process}\n[queue.in]\n[queue.out]\n{trigger}\n");
            let found = warnings_of(&text);
            assert_eq!(found.len(), count, "{text}");
            assert!(found.iter().all(|it| it.starts_with("queue \"out\"")));
        }
    }
}

#[test]
fn a_plugin_that_no_queue_triggers_gets_a_warning() {
    let only_output = "[queue.out]\ntrigger = \"none\"\n";
    let found = warnings_of(only_output);
    assert_eq!(found.len(), 1);
    assert!(found[0].starts_with("no queue triggers the plugin"));
    assert!(warnings_of("").is_empty());
}

#[test]
fn an_empty_table_under_a_queue_gets_a_warning() {
    let found = warnings_of("[queue.inv.retry]\n");
    assert_eq!(found.len(), 1);
    assert!(found[0].ends_with("[queue.\"inv.retry\"]"));
    assert!(warnings_of("[queue.\"inv.retry\"]\n").is_empty());
    assert!(warnings_of("[queue.inv.retry]\ninitial = \"1s\"\n").is_empty());
}

#[test]
fn a_whole_manifest_is_read() {
    let manifest = check(
        "[process]\ncomponent = \"route.wasm\"\nmemory = \"32 MiB\"\nfuel = 1_000_000_000\n\
         [process.grants]\nput = [\"invoices\", \"audit.*\"]\n\
         [queue.orders]\ntrigger = \"depth\"\ntrigger-depth = 0x10\n[queue.\"a.b\"]\n",
        &[],
    );
    assert_eq!(manifest.component.as_deref(), Some("route.wasm"));
    let definitions = manifest.definitions.expect("no faults");
    assert_eq!(definitions.process.memory, Some(Change::Set(32 << 20)));
    assert_eq!(definitions.process.fuel, Some(Change::Set(1_000_000_000)));
    let names: Vec<_> = definitions
        .queues
        .iter()
        .map(|(name, _)| name.as_str())
        .collect();
    assert_eq!(names, ["orders", "a.b"]);
    assert_eq!(definitions.queues[0].1.trigger_depth, Some(Change::Set(16)));
}

#[test]
fn a_binding_leads_to_a_queue_of_the_manifest() {
    let text = "[exchange.x]\ntype = \"topic\"\n[[binding]]\nexchange = \"x\"\nkey = \"a.*\"\n";
    let routing = check(text, &[]).definitions.expect("no faults").routing;
    let bare = Definitions::without_manifest(&plugin()).routing;
    assert!(bare.keeps_bindings && !routing.keeps_bindings);
    assert_eq!(routing.bindings[0].summary(), "x -> orders (a.*)");
    assert_eq!(routing.exchanges[0].1.subscribers[0].as_str(), "orders");
    check(
        "[exchange.\"amq.x\"]\n[[binding]]\nexchange = \"x\"\nqueue = \"other\"\n",
        &[
            "1:11: \"exchange.amq.x\" is not a valid name",
            "4:1: \"binding.0.queue\" is not a queue of this manifest",
        ],
    );
}

#[test]
fn without_queues_the_plugins_own_is_served() {
    let manifest = check("[process]\nmemory = \"32 MiB\"\n", &[]);
    let definitions = manifest.definitions.expect("no faults");
    assert_eq!(
        definitions.queues,
        Definitions::without_manifest(&plugin()).queues
    );
    check("", &[]);
}

#[test]
fn every_fault_has_its_line_and_column() {
    check(
        "extra = 1\n[process]\n  memori = 1\n  deadline = \"10m\"\n\
         [process.grants]\n  put = [\"ok\", \"not ok\"]\n\
         [queue.orders]\n  trigger = \"frist\"\n  trigger-depth = 0\n\
         [queue.\"oncue.x\"]\n[queue.\"a b\"]\n",
        &[
            "1:1: \"extra\" is not known here",
            "3:3: \"process.memori\" is not an attribute",
            "6:16: \"process.grants.put.1\" ",
            "8:3: \"queue.orders.trigger\" is \"frist\"",
            "9:3: \"queue.orders.trigger-depth\" is 0",
            "10:8: \"queue.oncue.x\" names a queue that is reserved",
            "11:8: \"queue.a b\" names a queue that has ' '",
        ],
    );
}

#[test]
fn rules_between_attributes_have_places_too() {
    check(
        "[process]\ndeadline = \"10m\"\n[queue.orders]\nbackout-queue = \"orders\"\n\
         process = \"other\"\n",
        &[
            "2:1: \"process.deadline\" is 10m, but must not exceed",
            "4:1: \"queue.orders.backout-queue\" is",
            "5:1: \"queue.orders.process\" binds the queue to another process",
        ],
    );
}

#[test]
fn faults_of_syntax_are_all_named() {
    let manifest = check(
        "[process]\ncomponent = \"route.wasm\"\nmemory = = 1\n[queue.orders]\nput = \n",
        &["3:10: ", "5:"],
    );
    assert_eq!(manifest.component.as_deref(), Some("route.wasm"));
}

#[test]
fn a_manifest_that_is_no_text_is_refused_at_its_place() {
    let manifest = parse(b"[process]\nuser-data = \"\xff\"", "orders.toml", &plugin());
    let faults = manifest.definitions.expect_err("not UTF-8");
    assert_eq!((faults[0].line, faults[0].column), (2, 14));
    assert!(reason(&faults).to_string().ends_with("[invalid-manifest]"));
}

#[test]
fn a_huge_number_is_refused_and_not_wrapped() {
    check(
        "[queue.orders]\nmax-depth = 99999999999999999999999\n",
        &["2:1: "],
    );
}
