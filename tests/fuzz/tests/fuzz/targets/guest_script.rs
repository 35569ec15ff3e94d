//! A guest that makes the host calls listed in its message. It passes raw canonical ABI arguments,
//! without generated bindings.
//!
//! A script has one call per line. A number is one argument. Any other word becomes two arguments,
//! the address and length of that text. `[ ... ]` is the address of an array of such values, as
//! 32-bit words. Missing arguments are zero, which is also a valid address for a result.

use std::os::unix::fs::symlink;
use std::path::Path;

use oncue_runtime::plugin::{World, componentize};

const TYPES: &str = "oncue:handler/types@0.1.0";
const QUEUES: &str = "oncue:handler/queues@0.1.0";
const STORE: &str = "wasi:keyvalue/store@0.2.0-draft2";
const ATOMICS: &str = "wasi:keyvalue/atomics@0.2.0-draft2";
const HTTP: &str = "wasi:http/types@0.2.12";
const STREAMS: &str = "wasi:io/streams@0.2.12";

const WORLD: &str = "package oncue:handler@0.1.0;
    world scripted { include owned-message-handler; import wasi:http/outgoing-handler@0.2.12; }";

/// The available calls: the name in a script, the imported interface and function, and each
/// parameter's width in bytes. `>` marks a result, which is dropped. Scripts can predict handles,
/// because they count from 1 and the most recently freed handle is reused first.
const CALLS: &[(&str, &str, &str, &str)] = &[
    ("body", TYPES, "[method]message.body", "44"),
    ("metadata", TYPES, "[method]message.metadata", "44"),
    ("text", TYPES, "[method]message.text", "44"),
    ("read", TYPES, "[method]message.read", "4844"),
    ("drop", TYPES, "[resource-drop]message", "4"),
    ("get", QUEUES, "get", "444484444444"),
    ("browse", QUEUES, "browse", "4444444"),
    ("put", QUEUES, "put", "44"),
    ("request", QUEUES, "request", "44"),
    ("forward", QUEUES, "forward", "4444"),
    ("depth", QUEUES, "depth", "444"),
    ("open", STORE, "open", "444"),
    ("value", STORE, "[method]bucket.get", "4444"),
    ("set", STORE, "[method]bucket.set", "444444"),
    ("delete", STORE, "[method]bucket.delete", "4444"),
    ("exists", STORE, "[method]bucket.exists", "4444"),
    ("keys", STORE, "[method]bucket.list-keys", "44444"),
    ("close", STORE, "[resource-drop]bucket", "4"),
    ("increment", ATOMICS, "increment", "44484"),
    ("cas", ATOMICS, "[static]cas.new", "4444"),
    ("current", ATOMICS, "[method]cas.current", "44"),
    ("swap", ATOMICS, "swap", "4444"),
    ("log", "wasi:logging/logging@0.1.0-draft", "log", "44444"),
    ("config", "wasi:config/store@0.2.0-rc.1", "get", "444"),
    ("fields", HTTP, "[static]fields.from-list", "444"),
    ("append", HTTP, "[method]fields.append", "444444"),
    ("entries", HTTP, "[method]fields.entries", "44"),
    ("outgoing", HTTP, "[constructor]outgoing-request", "4>"),
    (
        "method",
        HTTP,
        "[method]outgoing-request.set-method",
        "4444>",
    ),
    (
        "scheme",
        HTTP,
        "[method]outgoing-request.set-scheme",
        "44444>",
    ),
    (
        "authority",
        HTTP,
        "[method]outgoing-request.set-authority",
        "4444>",
    ),
    (
        "path",
        HTTP,
        "[method]outgoing-request.set-path-with-query",
        "4444>",
    ),
    ("upload", HTTP, "[method]outgoing-request.body", "44"),
    ("writer", HTTP, "[method]outgoing-body.write", "44"),
    ("finish", HTTP, "[static]outgoing-body.finish", "4444"),
    ("options", HTTP, "[constructor]request-options", ">"),
    (
        "timeout",
        HTTP,
        "[method]request-options.set-first-byte-timeout",
        "448>",
    ),
    (
        "subscribe",
        HTTP,
        "[method]future-incoming-response.subscribe",
        "4>",
    ),
    (
        "response",
        HTTP,
        "[method]future-incoming-response.get",
        "44",
    ),
    ("headers", HTTP, "[method]incoming-response.headers", "4>"),
    ("download", HTTP, "[method]incoming-response.consume", "44"),
    ("reader", HTTP, "[method]incoming-body.stream", "44"),
    (
        "send",
        "wasi:http/outgoing-handler@0.2.12",
        "handle",
        "4444",
    ),
    (
        "block",
        "wasi:io/poll@0.2.12",
        "[method]pollable.block",
        "4",
    ),
    (
        "receive",
        STREAMS,
        "[method]input-stream.blocking-read",
        "484",
    ),
    (
        "write",
        STREAMS,
        "[method]output-stream.blocking-write-and-flush",
        "4444",
    ),
    ("written", STREAMS, "[resource-drop]output-stream", "4"),
];

/// The address of the guest's first allocation, which is the message body.
const BODY_ADDRESS: usize = 4096;
/// The address of zeroed memory, which encodes a successful result.
const SUCCESS_ADDRESS: u64 = 2048;
/// The number of 64-bit words in one step of a script: the call's index and its arguments.
const STEP_NUMBERS: usize = 13;

pub(super) fn component() -> Vec<u8> {
    let (mut imports, mut cases) = (String::new(), String::new());
    for (number, (word, interface, function, widths)) in CALLS.iter().enumerate() {
        let (mut types, mut loads) = (String::new(), String::new());
        for (width, offset) in widths.trim_end_matches('>').chars().zip((8..).step_by(8)) {
            let kind = if width == '8' { "i64" } else { "i32" };
            types += &format!(" {kind}");
            loads += &format!("({kind}.load offset={offset} (local.get $step))");
        }
        let result = if widths.ends_with('>') { "i32" } else { "" };
        let signature = format!("(param{types}) (result {result})");
        imports += &format!(r#"(import "{interface}" "{function}" (func ${word} {signature}))"#);
        cases += &format!(
            "(if (i32.eq (i32.load (local.get $step)) (i32.const {number})) (then
               (call ${word} {loads})
               (local.set $step (i32.add (local.get $step) (i32.const {})))
               (br $next)))",
            STEP_NUMBERS * 8
        );
    }
    let module = format!(
        r#"(module {imports}
          (memory (export "memory") 32)
          (global $free (mut i32) (i32.const {BODY_ADDRESS}))
          (func (export "cabi_realloc") (param i32 i32 i32) (param $size i32) (result i32)
            (global.get $free)
            (global.set $free (i32.add (global.get $free)
              (i32.and (i32.add (local.get $size) (i32.const 7)) (i32.const -8)))))
          (func (export "oncue:handler/on-owned-message@0.1.0#handle")
            (param $message i32) (result i32) (local $step i32)
            (call $body (local.get $message) (i32.const 0))
            (local.set $step (i32.load (i32.const {BODY_ADDRESS})))
            (loop $next {cases})
            (i32.load offset=8 (local.get $step))))"#
    );
    let wit = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../wit");
    let folder = tempfile::tempdir().expect("a folder");
    for entry in wit.read_dir().expect("the packages").flatten() {
        symlink(entry.path(), folder.path().join(entry.file_name())).expect("a link");
    }
    std::fs::write(folder.path().join("scripted.wit"), WORLD).expect("it is written");
    let world = World {
        wit: folder.path(),
        name: "scripted",
    };
    componentize(module.as_bytes(), "guest.wat", Some(world))
        .expect("a component")
        .bytes
}

/// Compiles a script into a message body, which contains the address of the steps, the data and the
/// steps. A line that names no known call makes the guest return its first argument.
pub(super) fn assemble(script: &[u8]) -> Vec<u8> {
    let (mut body, mut steps) = (vec![0; 8], Vec::new());
    for line in script.split(|byte| *byte == b'\n') {
        let mut words = line
            .split(|byte| *byte == b' ')
            .filter(|word| !word.is_empty());
        let Some(first) = words.next() else { continue };
        let call = CALLS.iter().position(|(word, ..)| word.as_bytes() == first);
        let mut step = vec![call.map_or(u64::MAX, |call| call as u64)];
        step.extend(arguments(words, &mut body));
        step.resize(STEP_NUMBERS, 0);
        steps.extend(step);
    }
    steps.extend([u64::MAX, SUCCESS_ADDRESS]);
    let address = place(&mut body, steps.into_iter().flat_map(u64::to_le_bytes));
    body[..8].copy_from_slice(&address.to_le_bytes());
    body
}

fn arguments<'a>(words: impl Iterator<Item = &'a [u8]>, body: &mut Vec<u8>) -> Vec<u64> {
    let (mut values, mut brackets) = (Vec::new(), Vec::new());
    for word in words {
        match (word, String::from_utf8_lossy(word).parse::<u64>()) {
            (b"[", _) => brackets.push(values.len()),
            (b"]", _) => {
                let inner = values.split_off(brackets.pop().unwrap_or_default());
                let bytes = inner
                    .into_iter()
                    .flat_map(|value: u64| (value as u32).to_le_bytes());
                values.push(place(body, bytes));
            }
            (_, Ok(number)) => values.push(number),
            _ => values.extend([place(body, word.iter().copied()), word.len() as u64]),
        }
    }
    values
}

/// Appends `bytes` to `body`, and returns the address that they will have in the guest's memory.
fn place(body: &mut Vec<u8>, bytes: impl Iterator<Item = u8>) -> u64 {
    body.resize(body.len().next_multiple_of(8), 0);
    let address = BODY_ADDRESS + body.len();
    body.extend(bytes);
    address as u64
}
