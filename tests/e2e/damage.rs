//! Damages each file of a data directory in several ways. The host must then either have all its
//! data or report the loss. `verify` must agree, and `repair` must leave a working store.
//!
//! A normal run tries a sample. `ONCUE_DAMAGES=9999 cargo test --test e2e damage::` tries all
//! cases.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::chance::{chance, number_from};
use crate::host::{Dirs, Host};
use crate::mount::contents;
use crate::wait::until;
use crate::work::sample;

const FLAGS: &[&str] = &[
    "--plugin-settle",
    "1ms",
    "--store-ballast",
    "0",
    "--store-log",
    "256 KiB",
];

/// Messages of each of two runs of the host.
const MESSAGES: usize = 12;

#[derive(Clone, Copy, Debug)]
enum Damage {
    Cut,
    Zeroed,
    Flipped,
    Missing,
    Swapped,
    Earlier,
}

type Files = BTreeMap<PathBuf, Vec<u8>>;

/// A data directory after a kill, the same at an earlier time, and what was put.
struct Original {
    home: Dirs,
    files: Files,
    earlier: Files,
    bodies: BTreeMap<String, Vec<u8>>,
}

impl Original {
    fn new() -> Self {
        let home = Dirs::new();
        home.drop_sample(sample("running-total"));
        let mut bodies = BTreeMap::new();
        let [earlier, files] = [0, MESSAGES].map(|first| {
            let host = home.start_with(FLAGS, &[]);
            host.define(
                "kept",
                json!({"trigger": "none", "idempotency-window": "1d"}),
            );
            host.define_plain("totals");
            host.wait_for_plugin("running-total", "ready");
            host.put("running-total", br#"{"kind": "all", "amount": 21}"#);
            host.wait_for_depth("running-total", 0);
            for number in first..first + MESSAGES {
                let key = number.to_string();
                let body = format!("{number:04}")
                    .repeat([10, 1000, 12_000][number % 3])
                    .into_bytes();
                let option = [
                    ("oncue-delay", "12h"),
                    ("oncue-group", "g"),
                    ("oncue-expiry", "1d"),
                    ("oncue-correlation-id", "c"),
                ][number % 4];
                bodies.insert(
                    host.put_with("kept", &[("idempotency-key", &key), option], &body),
                    body,
                );
            }
            until("a fold", || {
                !home.data().join("store/0000000000000001.wal").exists()
            });
            host.kill();
            // With this file, each layout would start as a copy that was put back.
            fs::remove_file(home.data().join("store-place")).unwrap();
            contents(&home.data()).into_iter().collect()
        });
        Self {
            home,
            files,
            earlier,
            bodies,
        }
    }

    fn damaged(&self, path: &Path, damage: Damage, chance: &mut fastrand::Rng) -> Files {
        let mut files = self.files.clone();
        let mut bytes = files.remove(path).unwrap();
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        let at = chance.usize(..=used);
        match damage {
            Damage::Cut => bytes.truncate(at),
            Damage::Zeroed => bytes
                .iter_mut()
                .skip(at / 4096 * 4096)
                .take(4096)
                .for_each(|byte| *byte = 0),
            Damage::Flipped => bytes
                .iter_mut()
                .skip(at)
                .take(1)
                .for_each(|byte| *byte ^= 4),
            Damage::Missing => return files,
            Damage::Swapped => {
                // With one of its kind, which is the harder to notice.
                let kind =
                    |path: &Path| (path.iter().count(), path.extension().map(ToOwned::to_owned));
                let alike: Vec<_> = files
                    .iter_mut()
                    .filter(|(other, _)| kind(other) == kind(path))
                    .collect();
                if let Some((_, other)) = chance.choice(alike) {
                    std::mem::swap(other, &mut bytes);
                }
            }
            Damage::Earlier => bytes = self.earlier.get(path).cloned().unwrap_or(bytes),
        }
        files.insert(path.to_owned(), bytes);
        files
    }

    fn lay_out(&self, files: &Files) {
        fs::remove_dir_all(self.home.data()).unwrap();
        for (path, bytes) in files {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
    }

    /// Panics at what is missing or wrong without a word. `None` when the host has said so.
    fn check_all_is_there(&self, host: &Host) -> Option<()> {
        let ask = |method, path: &str, headers: &[_], body: &[u8]| {
            let answer = host.request(method, path, headers, body).unwrap();
            let is_said = String::from_utf8_lossy(&answer.body).contains("store-corrupt");
            (!is_said).then_some(answer)
        };
        assert_eq!(host.depth("kept"), self.bodies.len() as u64);
        for (id, body) in &self.bodies {
            let path = format!("/v1/queues/kept/messages/{id}");
            assert!(ask("GET", &path, &[], &[])?.expect(200).body == *body);
        }
        let first = self
            .bodies
            .iter()
            .find(|(_, body)| body.starts_with(b"0000"))
            .unwrap();
        let again = ask(
            "POST",
            "/v1/queues/kept/messages",
            &[("idempotency-key", "0")],
            first.1,
        )?;
        assert_eq!(again.json()["id"], **first.0);
        host.put("running-total", br#"{"kind": "all", "amount": 100}"#);
        host.wait_for_depth("totals", 3);
        let totals = ask("GET", "/v1/queues/totals/messages", &[], &[])?.json();
        let last = format!(
            "/v1/queues/totals/messages/{}",
            totals["messages"][2]["id"].as_str().unwrap()
        );
        assert_eq!(ask("GET", &last, &[], &[])?.json()["total"], 142);
        Some(())
    }

    /// Answers how the damage has ended.
    fn judge(&self, files: &Files) -> &'static str {
        let home = &self.home;
        self.lay_out(files);
        match home.try_start(FLAGS, &[]) {
            Ok(host) if self.check_all_is_there(&host).is_some() => return "whole",
            Ok(_) => {}
            Err(log) => assert!(
                log.contains("[store-corrupt]") || log.contains("[store-version]"),
                "{log}"
            ),
        }
        let (code, text) = home.offline(&["verify"]);
        assert_eq!(code, 1, "{text}");
        let (code, text) = home.offline(&["repair", "--accept-loss"]);
        if code != 0 {
            // The file "format" holds no data, and the refusal says how to replace it.
            assert!(text.contains("[store-version]"), "{text}");
            return "refused";
        }
        let state = match text.contains("pauses may have been lost") {
            true => "was repaired, but data may have been lost",
            false => "is sound",
        };
        assert!(text.contains("damaged-1") && text.contains(state), "{text}");
        let host = home.start_with(FLAGS, &[]);
        host.define("after", json!({"trigger": "none"}));
        assert!(!self.bodies.contains_key(&host.put("after", b"new")));
        "repaired"
    }
}

#[test]
fn no_damage_to_any_file_is_a_silent_loss() {
    use Damage::*;
    let mut chance = chance("damage");
    let original = Original::new();
    assert_eq!(original.judge(&original.files), "whole");
    let mut cases: Vec<_> = original
        .files
        .keys()
        .flat_map(|path| {
            [Cut, Zeroed, Flipped, Missing, Swapped, Earlier].map(|damage| (path, damage))
        })
        .collect();
    chance.shuffle(&mut cases);
    let mut ends = BTreeMap::<_, u32>::new();
    for (path, damage) in cases
        .into_iter()
        .take(number_from("ONCUE_DAMAGES", 12) as usize)
    {
        let files = original.damaged(path, damage, &mut chance);
        if files != original.files {
            eprint!(
                "damage: {damage:?} {}: ",
                path.strip_prefix(original.home.data()).unwrap().display()
            );
            let end = original.judge(&files);
            eprintln!("{end}");
            *ends.entry(end).or_default() += 1;
        }
    }
    eprintln!("damage: {} files, {ends:?}", original.files.len());
}

#[test]
fn verify_and_repair_say_what_they_find_and_give_nothing_up_unasked() {
    let home = Dirs::new();
    assert_eq!(home.offline(&["verify"]).0, 3);
    let host = home.start();
    host.define_plain("q");
    for body in ["first body", "other body", "third body"] {
        host.put("q", body.as_bytes());
    }
    assert!(
        home.offline(&["repair", "--accept-loss"])
            .1
            .contains("[store-in-use]")
    );
    assert_eq!(host.stop(), 0);
    let sound: Value = serde_json::from_str(&home.offline(&["verify", "-o", "json"]).1).unwrap();
    assert_eq!(
        (&sound["messages"], &sound["faults"]),
        (&json!(3), &json!([]))
    );

    let log = home.data().join("store/0000000000000001.wal");
    let mut bytes = fs::read(&log).unwrap();
    let at = bytes
        .windows(10)
        .position(|it| it == b"other body")
        .unwrap();
    bytes[at] ^= 1;
    fs::write(&log, &bytes).unwrap();
    for command in ["verify", "repair"] {
        let (code, text) = home.offline(&[command]);
        assert!(
            code == 1 && text.contains("\"q\" has a recorded depth of 3, but contains 2"),
            "{text}"
        );
        assert!(fs::read(&log).unwrap() == bytes);
    }
    let (code, text) = home.offline(&["repair", "--accept-loss"]);
    let state = "data may have been lost; it now holds 2 messages";
    assert!(code == 0 && text.contains(state), "{text}");
    let (_, again) = home.offline(&["repair", "--accept-loss"]);
    assert!(
        again.contains("found that the store was damaged"),
        "{again}"
    );
    assert_eq!(home.start().bodies("q"), ["first body", "third body"]);
}
