use super::policies::{BUILT_IN_ALTERNATE, EXCHANGE_POLICY, QUEUE_POLICY};
use super::*;

#[test]
fn the_advice_for_a_policy_depends_on_its_keys() {
    for (key, wanted) in [
        ("alternate-exchange", [true, false]),
        ("expires", [false, true]),
        ("federation-upstream-set", [false, false]),
        ("consumer-timeout", [false, false]),
    ] {
        let policy = format!(r#"{{"definition": {{"{key}": "1"}}}}"#);
        let policy: Raw = serde_json::from_str(&policy).expect("JSON");
        let reason = policy_reason(&policy);
        let found = [EXCHANGE_POLICY, QUEUE_POLICY].map(|it| reason.contains(it));
        assert_eq!(found, wanted, "{key}");
    }
}

#[test]
fn a_quorum_queue_of_rabbitmq_3_without_a_delivery_limit_is_reported() {
    let file = r#"{"rabbit_version": "VERSION", "queues": [
        {"name": "classic"}, {"name": "pay", "type": "quorum"},
        {"name": "five", "type": "quorum", "arguments": {"x-delivery-limit": 5}},
        {"name": "none", "type": "quorum", "arguments": {"x-delivery-limit": -1}}]}"#;
    for (version, wanted) in [("3.13.7", vec!["pay"]), ("4.2.5", vec![])] {
        let file: Raw = serde_json::from_str(&file.replace("VERSION", version)).expect("JSON");
        let import = convert(&file, None).expect("an import");
        let skipped = Vec::from_iter(import.skipped.iter().map(|it| it.name.as_str()));
        assert_eq!(skipped, wanted, "{version}");
        assert_eq!(import.topology.declared.len(), 4);
    }
}

#[test]
fn arguments_that_are_not_an_object_are_reported() {
    let file = r#"{"queues": [{"name": "empty", "arguments": []},
                              {"name": "pairs", "arguments": [["x-max-length", 1]]}]}"#;
    let file: Raw = serde_json::from_str(file).expect("JSON");
    let import = convert(&file, None).expect("an import");
    let skipped = Vec::from_iter(import.skipped.iter().map(|it| it.name.as_str()));
    assert_eq!(skipped, ["pairs"]);
}

#[test]
fn a_default_queue_type_of_quorum_is_reported() {
    let file = r#"{
        "vhosts": [{"name": "a", "metadata": {"default_queue_type": "quorum"}},
                   {"name": "b", "metadata": {"default_queue_type": "classic"}}],
        "queues": [{"vhost": "a", "name": "q"}, {"vhost": "b", "name": "q"}]}"#;
    let file: Raw = serde_json::from_str(file).expect("JSON");
    let is_reported = |vhost: &str| {
        let import = convert(&file, Some(vhost)).expect("an import");
        import.skipped.iter().any(|it| it.name == "quorum")
    };
    assert!(is_reported("a"));
    assert!(!is_reported("b"));
}

#[test]
fn duplicates_quoted_flags_and_undefined_types_are_not_misread() {
    let file = r#"{"queues": [
        {"name": "twice", "arguments": {"x-max-length": 1}},
        {"name": "twice", "arguments": {"x-max-length": 2}},
        {"name": "same"}, {"name": "same", "durable": "true"},
        {"name": "transient", "durable": "false"},
        {"name": "unclear", "auto_delete": "yes"},
        {"name": "untyped", "arguments": {"x-queue-type": "undefined"}}]}"#;
    let file: Raw = serde_json::from_str(file).expect("JSON");
    let import = convert(&file, None).expect("an import");
    let skipped = Vec::from_iter(import.skipped.iter().map(|it| it.name.as_str()));
    assert_eq!(skipped, ["twice", "transient", "unclear"]);
    let declared = import.topology.declared.iter();
    let limits = declared.map(|(name, it)| (name.as_str(), it.arguments.max_length));
    let wanted = [("same", None), ("twice", Some(1)), ("untyped", None)];
    assert_eq!(Vec::from_iter(limits), wanted);
}

#[test]
fn a_non_durable_exchange_is_imported_with_its_bindings() {
    let file = r#"{"exchanges": [{"name": "x", "type": "topic", "durable": false}],
        "queues": [{"name": "q"}], "bindings": [
        {"source": "x", "destination": "q", "destination_type": "queue", "routing_key": "k"}]}"#;
    let file: Raw = serde_json::from_str(file).expect("JSON");
    let topology = convert(&file, None).expect("an import").topology;
    let flags = topology.exchanges.values().map(|it| it.definition.durable);
    assert_eq!(Vec::from_iter(flags), [false]);
    assert_eq!(topology.bindings.len(), 1);
}

#[test]
fn an_exchange_of_the_host_resolves_only_the_report_that_it_is_missing() {
    let file = r#"{"exchanges": [{"name": "late", "type": "x-delayed-message"}], "queues": [
        {"name": "a", "arguments": {"x-dead-letter-exchange": "known"}},
        {"name": "b", "arguments": {"x-dead-letter-exchange": "unknown"}}]}"#;
    let file: Raw = serde_json::from_str(file).expect("JSON");
    let mut skipped = convert(&file, None).expect("an import").skipped;
    let on_host = BTreeSet::from(["known", "late"].map(str::to_owned));
    skipped.retain(|it| !it.is_resolved_by(&on_host));
    let names = Vec::from_iter(skipped.iter().map(|it| it.name.as_str()));
    assert_eq!(names, ["late", "unknown"]);
}

#[test]
fn an_untyped_queue_gets_the_default_type_of_its_virtual_host() {
    use oncue_core::declared::QueueKind::{Classic, Quorum};

    let file = r#"{"metadata": {"default_queue_type": "quorum"}, "queues": [
        {"name": "a"}, {"name": "b", "type": "classic"},
        {"name": "c", "arguments": {"x-queue-type": "classic"}}]}"#;
    let file: Raw = serde_json::from_str(file).expect("JSON");
    let declared = convert(&file, None).expect("an import").topology.declared;
    let kinds = Vec::from_iter(declared.values().map(|it| it.arguments.kind));
    assert_eq!(kinds, [Quorum, Classic, Classic]);
}

#[test]
fn wrong_field_types_and_default_streams_are_reported() {
    let file = r#"{"default_queue_type": "stream",
        "exchanges": [{"name": "a", "type": 1},
                      {"name": "b", "arguments": {"alternate-exchange": 1}}],
        "queues": [{"name": "q", "arguments": {"x-queue-type": "classic"}}, {"name": "c"},
                   {"name": "d", "type": "classic", "arguments": 1}],
        "bindings": [{"source": "amq.direct", "destination": "q", "routing_key": 404}]}"#;
    let file: Raw = serde_json::from_str(file).expect("JSON");
    let skipped = convert(&file, None).expect("an import").skipped;
    let names = Vec::from_iter(skipped.iter().map(|it| it.name.as_str()));
    assert_eq!(names, ["a", "b", "c", "d", "amq.direct -> q", "stream"]);
}

#[test]
fn an_empty_alternate_exchange_is_imported_as_none() {
    let file = r#"{"exchanges": [{"name": "a", "arguments": {"alternate-exchange": ""}}]}"#;
    let file: Raw = serde_json::from_str(file).expect("JSON");
    let exchanges = convert(&file, None).expect("an import").topology.exchanges;
    let exchange = exchanges.values().next().expect("an exchange");
    assert_eq!(exchange.definition.alternate, None);
}

#[test]
fn a_default_queue_type_that_is_not_a_string_is_refused() {
    let file = r#"{"metadata": {"default_queue_type": ["quorum"]}, "queues": [{"name": "a"}]}"#;
    let file: Raw = serde_json::from_str(file).expect("JSON");
    assert!(convert(&file, None).is_err_and(|it| it.contains("default_queue_type")));
}

#[test]
fn a_queue_argument_without_its_prefix_is_reported() {
    let file = r#"{"queues": [{"name": "q", "arguments": {"expires": 9, "x-max-length": 1}}]}"#;
    let file: Raw = serde_json::from_str(file).expect("JSON");
    let import = convert(&file, None).expect("an import");
    let skipped = Vec::from_iter(import.skipped.iter().map(|it| it.name.as_str()));
    assert_eq!(skipped, ["expires"]);
    assert_eq!(import.topology.declared.len(), 1);
}

#[test]
fn a_binding_with_a_binary_argument_is_skipped() {
    let file = r#"{"queues": [{"name": "q"}], "bindings": [{"source": "amq.headers",
        "destination": "q", "arguments": {"id": "Not UTF-8, base64 is: /w=="}}]}"#;
    let file: Raw = serde_json::from_str(file).expect("JSON");
    let import = convert(&file, None).expect("an import");
    assert_eq!(import.skipped.len(), 1);
    assert!(import.topology.bindings.is_empty());
}

#[test]
fn a_binding_with_a_number_that_may_be_a_decimal_is_skipped() {
    let import = import_of(
        r#"{"queues": [{"name": "q"}], "bindings": [
        {"source": "amq.headers", "destination": "q", "arguments": {"fee": 2.1999}},
        {"source": "amq.headers", "destination": "q", "arguments": {"fee": 2.0}},
        {"source": "amq.headers", "destination": "q", "arguments": {"fee": 20}}]}"#,
    );
    assert_eq!(import.skipped.len(), 2);
    assert_eq!(import.topology.bindings.len(), 1);
}

fn import_of(file: &str) -> Import {
    let file: Raw = serde_json::from_str(file).expect("JSON");
    convert(&file, Some("/")).expect("an import")
}

#[test]
fn an_alternate_of_a_built_in_exchange_is_reported_and_its_bindings_are_kept() {
    let import = import_of(
        r#"{"queues": [{"name": "q"}],
        "exchanges": [{"name": "amq.topic", "arguments": {"alternate-exchange": "amq.fanout"}}],
        "bindings": [{"source": "amq.topic", "destination": "q", "routing_key": "a.*"}],
        "policies": [{"name": "p", "definition": {"alternate-exchange": "amq.fanout"}}]}"#,
    );
    let names = Vec::from_iter(import.skipped.iter().map(|it| it.name.as_str()));
    assert_eq!(names, ["alternate-exchange", "p"]);
    for it in &import.skipped {
        assert!(it.reason.contains(BUILT_IN_ALTERNATE), "{}", it.reason);
    }
    assert_eq!(import.topology.bindings.len(), 1);
}

#[test]
fn ignored_settings_are_reported() {
    let import = import_of(
        r#"{"binding": [{}], "tags": ["a"], "limits": [],
        "exchanges": [{"name": "amq.direct", "type": "topic"},
                      {"name": "amq.topic", "type": "topic", "durable": true, "arguments": {}},
                      {"name": "a", "arguments": {"x-alternate-exchange": "b"}},
                      {"name": "b", "arguments": {"alternate-exchange": "a"}}],
        "queues": [{"name": "q", "vhost": "/", "arguments": {"x-ttl": 1, "x-queue-mode": "lazy"}},
                   {"name": "r", "vhost": "unlisted"}],
        "bindings": [{"source": "", "destination": "q", "routing_key": "q"},
                     {"source": "", "destination": "q", "routing_key": "alias"}]}"#,
    );
    let names = Vec::from_iter(import.skipped.iter().map(|it| it.name.as_str()));
    let wanted = [
        "amq.direct",
        "x-alternate-exchange",
        "x-ttl",
        " -> q",
        "binding",
        "unlisted",
    ];
    assert_eq!(names, wanted);
    assert_eq!(import.topology.exchanges.len(), 2);
}

#[test]
fn a_prefix_is_suggested_only_if_it_enables_the_argument() {
    for (name, wanted) in [("expires", true), ("max-age", false), ("ha-mode", false)] {
        let file = r#"{"queues": [{"name": "q", "arguments": {"NAME": 1}}]}"#;
        let import = import_of(&file.replace("NAME", name));
        let reason = &import.skipped[0].reason;
        assert_eq!(reason.contains("prefix"), wanted, "{name}");
    }
}

#[test]
fn an_imported_queue_that_can_expire_gets_a_warning() {
    let file = r#"{"queues": [{"name": "a"}, {"name": "b", "arguments": {"x-expires": 1500}}]}"#;
    let warnings = expiry_warnings(&import_of(file).topology);
    assert_eq!(warnings.len(), 1);
    assert!(warnings[0].starts_with("queue \"b\""), "{warnings:?}");
}

#[test]
fn a_virtual_host_other_than_the_default_gets_a_hint() {
    for (vhost, has_hint) in [("shop", true), ("/", false)] {
        let file = r#"{"queues": [{"vhost": "VHOST", "name": "q"}]}"#.replace("VHOST", vhost);
        let file: Raw = serde_json::from_str(&file).expect("JSON");
        let import = convert(&file, None).expect("an import");
        let hint = vhost_warning(import.vhost.as_deref()).unwrap_or_default();
        assert_eq!(hint.contains("amqp-virtual-host"), has_hint, "{vhost}");
    }
}
