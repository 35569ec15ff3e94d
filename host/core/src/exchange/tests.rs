use proptest::prelude::*;

use super::topic::Trie;
use super::*;
use crate::amqp::{self, FieldValue, Properties, Publication};
use crate::code::Code;

fn name(text: &str) -> ExchangeName {
    ExchangeName::new(text).expect("a name")
}

fn to_queue(source: &str, queue: &str, key: &str) -> Binding {
    let queue = QueueName::new(queue).expect("a name");
    Binding::new(name(source), Destination::Queue(queue), key)
}

fn to_exchange(source: &str, destination: &str) -> Binding {
    Binding::new(name(source), Destination::Exchange(name(destination)), "")
}

fn change<T>(table: &mut ExchangeTable, make: impl FnOnce(&mut Plan<'_>) -> T) -> T {
    let mut plan = Plan::new(table);
    let result = make(&mut plan);
    let edits = plan.finish();
    table.apply(edits);
    result
}

fn declare(table: &mut ExchangeTable, text: &str, definition: &ExchangeDefinition) {
    let created = change(table, |it| {
        it.declare(&name(text), definition, &Creator::Host)
    });
    assert_eq!(created, Ok(true));
}

fn bind(table: &mut ExchangeTable, binding: &Binding) {
    let created = change(table, |it| it.bind(binding, true, &Creator::Host));
    assert_eq!(created, Ok(true));
}

fn route(table: &ExchangeTable, exchange: &str, key: &str, headers: &[(&str, &str)]) -> String {
    let headers: Vec<_> = headers
        .iter()
        .map(|(n, v)| (n.to_string(), v.to_string()))
        .collect();
    let reached = table.resolve(
        &name(exchange),
        &[key],
        &MessageHeaders::new(&headers, None),
        &mut |_| {},
    );
    Vec::from_iter(reached.queues.iter().map(QueueName::as_str)).join(" ")
}

/// The definition of topic matching, written without regard to speed.
fn matches(pattern: &[&str], key: &[&str]) -> bool {
    match (pattern, key) {
        ([], _) => key.is_empty(),
        (["#", rest @ ..], _) => (0..=key.len()).any(|skip| matches(rest, &key[skip..])),
        ([wanted, rest @ ..], [word, more @ ..]) => {
            (*wanted == "*" || wanted == word) && matches(rest, more)
        }
        (_, []) => false,
    }
}

fn key(words: &'static [&'static str]) -> impl Strategy<Value = String> {
    prop::collection::vec(prop::sample::select(words), 0..5).prop_map(|words| words.join("."))
}

proptest! {
    #[test]
    fn the_trie_agrees_with_the_definition(
        patterns in prop::collection::btree_set(key(&["a", "b", "", "*", "#"]), 0..12),
        key in key(&["a", "b", "", "*"]),
    ) {
        fn split(key: &str) -> Vec<&str> {
            if key.is_empty() { Vec::new() } else { key.split('.').collect() }
        }
        let bindings = Vec::from_iter(patterns.iter().map(|it| to_queue("x", "q", it)));
        let mut trie = Trie::default();
        bindings.iter().for_each(|it| trie.insert(&it.clone().into()));
        for removed in 0..bindings.len() {
            let mut found = Vec::new();
            trie.matching(&key, &mut |it| found.push(it.clone()));
            found.sort();
            let mut wanted = bindings[removed..].to_vec();
            wanted.retain(|it| matches(&split(&it.key), &split(&key)));
            prop_assert_eq!(found, wanted);
            trie.remove(&bindings[removed]);
        }
        prop_assert!(trie.is_empty());
    }
}

#[test]
fn a_pattern_full_of_wildcards_does_not_backtrack() {
    let mut table = ExchangeTable::default();
    bind(
        &mut table,
        &to_queue("amq.topic", "q", &("#.a.".repeat(60) + "b")),
    );
    assert_eq!(
        route(&table, "amq.topic", &("a.".repeat(120) + "c"), &[]),
        ""
    );
    assert_eq!(
        route(&table, "amq.topic", &("a.".repeat(120) + "b"), &[]),
        "q"
    );
}

#[test]
fn hidden_headers_and_internal_properties_match_no_binding() {
    let plain = Publication::new("", "", &Properties::default().encode()).expect("a publication");
    for key in [amqp::CC, amqp::BCC, amqp::DELAY, amqp::IDEMPOTENCY_KEY] {
        let sent = plain.with_headers(&[(key, Some(FieldValue::Array(Vec::new())))]);
        let headers = MessageHeaders::new(&[], Some(&sent));
        assert_eq!(headers.satisfies(key, &Argument::Void), key == amqp::CC);
    }
    // A text property named `BCC` holds no routing keys, and consumers can see it.
    for key in [amqp::BCC, amqp::OWN_EXPIRY, amqp::OWN_PRIORITY] {
        let properties = [(key.to_owned(), "1".to_owned())];
        let headers = MessageHeaders::new(&properties, None);
        assert_eq!(headers.satisfies(key, &Argument::Void), key == amqp::BCC);
    }
}

#[test]
fn a_headers_exchange_compares_all_or_any_arguments() {
    let mut table = ExchangeTable::default();
    for mode in ["all", "any", "any-with-x"] {
        let mut binding = to_queue("amq.headers", mode, "");
        binding.arguments.0.extend([
            ("x-match".to_owned(), Argument::Text(mode.to_owned())),
            ("x-tenant".to_owned(), Argument::Text("t".to_owned())),
            ("size".to_owned(), Argument::number(5.0)),
            ("urgent".to_owned(), Argument::Void),
        ]);
        bind(&mut table, &binding);
    }
    let reached = |headers: &[(&str, &str)]| route(&table, "amq.headers", "", headers);
    assert_eq!(
        reached(&[("size", "5"), ("urgent", "")]),
        "all any any-with-x"
    );
    assert_eq!(reached(&[("size", "5")]), "any any-with-x");
    assert_eq!(reached(&[("size", "6"), ("x-tenant", "t")]), "any-with-x");
    assert_eq!(reached(&[]), "");
}

#[test]
fn a_cycle_reaches_each_queue_once_and_the_alternate_gets_the_rest() {
    let mut table = ExchangeTable::default();
    let mut definition = ExchangeDefinition::new(ExchangeKind::Direct);
    definition.alternate = Some(name("amq.fanout"));
    declare(&mut table, "a", &definition);
    declare(
        &mut table,
        "b",
        &ExchangeDefinition::new(ExchangeKind::Fanout),
    );
    for binding in [
        to_exchange("a", "b"),
        to_exchange("b", "a"),
        to_queue("a", "both", ""),
        to_queue("b", "both", ""),
        to_queue("amq.fanout", "rest", ""),
    ] {
        bind(&mut table, &binding);
    }
    assert_eq!(route(&table, "a", "", &[]), "both");
    assert_eq!(route(&table, "a", "other", &[]), "rest");
    assert_eq!(route(&table, "b", "other", &[]), "both rest");
}

#[test]
fn auto_delete_follows_a_chain_and_frees_the_quota() {
    let mut table = ExchangeTable::default();
    let before = table.usage.clone();
    let mut definition = ExchangeDefinition::new(ExchangeKind::Topic);
    definition.auto_delete = true;
    declare(&mut table, "a", &definition);
    declare(&mut table, "b", &definition);
    let (one, two) = (to_queue("b", "q", "1"), to_queue("b", "q", "2"));
    for binding in [&to_exchange("a", "b"), &one, &two] {
        bind(&mut table, binding);
    }
    assert_eq!(change(&mut table, |it| it.unbind(&one)), Ok(true));
    assert!(table.get(&name("b")).is_some());
    change(&mut table, |it| it.unbind_all(&two.destination));
    assert!(table.get(&name("a")).is_none() && table.get(&name("b")).is_none());
    assert_eq!(table.usage, before);
}

#[test]
fn a_pattern_is_charged_for_the_hash_map_of_each_word() {
    let binding = to_queue("amq.topic", "q", &".".repeat(250));
    assert!(binding.bytes() >= 251 * 4 * size_of::<(Box<str>, Trie)>());
}

#[test]
fn a_mismatch_quotes_an_alternate_once() {
    let mut table = ExchangeTable::default();
    let plain = ExchangeDefinition::new(ExchangeKind::Topic);
    let with_alternate = ExchangeDefinition {
        alternate: Some(name("none")),
        ..plain.clone()
    };
    declare(&mut table, "a", &with_alternate);
    let declared = Plan::new(&table).declare(&name("a"), &plain, &Creator::Host);
    let text = declared.expect_err("a mismatch").to_string();
    assert!(
        text.contains("received none but current is 'none';"),
        "{text}"
    );
    assert!(text.contains("arg 'alternate-exchange' "), "{text}");
}

#[test]
fn invalid_changes_are_refused_and_change_nothing() {
    let mut table = ExchangeTable::default();
    let topic = ExchangeDefinition::new(ExchangeKind::Topic);
    declare(&mut table, "a", &topic);
    bind(&mut table, &to_queue("a", "q", "#"));
    let (mut plan, host) = (Plan::new(&table), &Creator::Host);
    let direct = ExchangeDefinition::new(ExchangeKind::Direct);
    let mut bad_mode = to_queue("amq.match", "q", "");
    bad_mode
        .arguments
        .0
        .insert("x-match".to_owned(), Argument::Integer(1));
    for (result, code) in [
        (
            plan.declare(&name("a"), &direct, host),
            Code::ExchangeMismatch,
        ),
        (
            plan.define(&name("a"), &direct, &[], host),
            Code::ExchangeMismatch,
        ),
        (
            plan.declare(&name("amq.new"), &topic, host),
            Code::ReservedName,
        ),
        (plan.delete(&name("amq.topic"), false), Code::ReservedName),
        (plan.delete(&name("a"), true), Code::ExchangeInUse),
        (
            plan.bind(&to_queue("", "q", ""), true, host),
            Code::ReservedName,
        ),
        (
            plan.bind(&to_exchange("a", "b"), true, host),
            Code::UnknownExchange,
        ),
        (plan.bind(&bad_mode, true, host), Code::InvalidDefinition),
    ] {
        assert_eq!(result.map_err(|error| error.code()), Err(code));
    }
    assert_eq!(plan.declare(&name("amq.topic"), &topic, host), Ok(false));
    assert!(plan.finish().is_empty());
}

#[test]
fn one_token_cannot_take_the_whole_table() {
    let mut table = ExchangeTable::default();
    let [greedy, other] = ["greedy", "other"].map(|it| Creator::Token(it.to_owned()));
    table.usage.insert(greedy.clone(), MAX_TABLE_BYTES / 4 * 3);
    let (mut plan, binding) = (Plan::new(&table), to_queue("amq.direct", "q", ""));
    let refused = plan.bind(&binding, true, &greedy).map_err(|it| it.code());
    assert_eq!(refused, Err(Code::TooManyDefinitions));
    assert_eq!(plan.bind(&binding, true, &other), Ok(true));
}

#[test]
fn typed_headers_match_as_on_rabbitmq() {
    let [integer, float, time, array, table] = [
        FieldValue::Int(5),
        FieldValue::float(5.0),
        FieldValue::Timestamp(5),
        FieldValue::Array(Vec::new()),
        FieldValue::Table(amqp::FieldTable::default()),
    ]
    .map(Argument::of_field);
    assert!(!integer.accepts(&float) && !float.accepts(&integer));
    assert!(time.accepts(&integer) && !integer.accepts(&time));
    assert!(array.accepts(&table) && table.accepts(&array));
    for number in [integer, float] {
        assert!(number.accepts_text("5") && number.accepts_text("5.0"));
        assert_eq!(Argument::of_raw(&number.to_raw()), Some(number));
    }
}

#[test]
fn a_typed_argument_matches_the_text_that_handlers_see() {
    let price = FieldValue::Decimal {
        scale: 2,
        digits: 1999,
    };
    for (value, text, other) in [
        (price, "19.99", "1999"),
        (FieldValue::Timestamp(5), "5", "6"),
        (FieldValue::float(f64::from(0.1_f32)), "0.1", "0.100000001"),
        (
            FieldValue::float(f64::from(1e17_f32)),
            "100000000000000000",
            "1",
        ),
    ] {
        let argument = Argument::of_field(value);
        assert!(argument.accepts_text(text), "{text}");
        assert!(!argument.accepts_text(other), "{other}");
    }
}

#[test]
fn an_x_argument_is_reported_as_ignored_unless_the_mode_compares_it() {
    use super::arguments::{Argument, Arguments};

    for (mode, name, is_ignored) in [
        ("all", "x-region", true),
        ("any-with-x", "x-region", false),
        ("all", "region", false),
    ] {
        let pairs = [("x-match", mode), (name, "eu")];
        let pairs = pairs.map(|(key, value)| (key.to_owned(), Argument::Text(value.to_owned())));
        let arguments = Arguments(pairs.into());
        assert_eq!(arguments.first_ignored(), is_ignored.then_some(name));
    }
}
