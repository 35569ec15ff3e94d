//! Checks that a binding's arguments keep their exact values in every format that carries them.

use fastrand::Rng;
use oncue_api_types::{BindingRule, Topology, argument_of_text, binding_to_raw, parse_binding};
use oncue_core::amqp::{FieldTable, FieldValue};
use oncue_core::definition::Raw;
use oncue_core::exchange::{Argument, Binding, Destination, ExchangeName};
use oncue_core::names::QueueName;
use serde_json::Value;

use super::{reading, topology, writing};

const EDGES: [f64; 10] = [
    0.985_690_694_632_869_5,
    -0.0,
    5e-324,
    1e18,
    1e300,
    i64::MAX as f64,
    i64::MIN as f64,
    f64::INFINITY,
    f64::NEG_INFINITY,
    f64::NAN,
];

/// Returns text that is often valid or nearly valid JSON.
fn text(random: &mut Rng) -> String {
    let parts = Vec::from_iter("0|1|9876543210|.|e|-|+|\"|[|]|,|{}| |null|\\|\n|ö".split('|'));
    let length = random.usize(..6);
    let chosen = (0..length).map(|_| parts[random.usize(..parts.len())]);
    chosen.collect()
}

fn field(random: &mut Rng) -> FieldValue {
    match random.u8(..12) {
        0 => FieldValue::Void,
        1 => FieldValue::Bool(random.bool()),
        2 => FieldValue::Int(random.i64(..)),
        3 => FieldValue::Float(random.u64(..)),
        4 => FieldValue::float(random.f64()),
        5 => FieldValue::float(EDGES[random.usize(..EDGES.len())]),
        6 => FieldValue::Decimal {
            scale: random.u8(..),
            digits: random.i32(..),
        },
        7 => FieldValue::Timestamp(random.u64(..)),
        8 => FieldValue::Bytes(vec![random.u8(..), random.u8(..)]),
        9 => FieldValue::Array(vec![field(random)]),
        10 => FieldValue::Table(FieldTable::from_iter([("n", field(random))])),
        _ => FieldValue::Text(text(random)),
    }
}

/// Reads a binding as the host reads a request.
fn received(json: &str) -> Binding {
    let raw: Raw = serde_json::from_str(json).expect(json);
    parse_binding(&raw).expect(json)
}

#[test]
fn every_argument_survives_bind_list_export_and_apply() {
    let source = ExchangeName::new("x").expect("a name");
    let queue = Destination::Queue(QueueName::new("q").expect("a name"));
    for seed in 0..2000 {
        let random = &mut Rng::with_seed(seed);
        let mut binding = Binding::new(source.clone(), queue.clone(), "");
        binding.arguments.0.extend([
            ("amqp".to_owned(), Argument::of_field(field(random))),
            (text(random), argument_of_text(&text(random))),
        ]);
        let request = serde_json::to_string(&binding_to_raw(&binding)).expect("JSON");
        assert_eq!(received(&request), binding, "seed {seed}");
        let listed = serde_json::to_string(&BindingRule::of(&binding)).expect("JSON");
        assert_eq!(received(&listed), binding, "seed {seed}");

        let mut exported = Topology::default();
        exported.bindings.insert(binding);
        let json = Value::Object(topology::tables(&exported).collect());
        for file in [writing::topology(&exported), json.to_string()] {
            let applied = reading::definitions(&file, None).expect(&file);
            assert_eq!(applied.topology, exported, "seed {seed}");
        }
    }
}
