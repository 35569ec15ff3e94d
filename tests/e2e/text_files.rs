//! Text files in the encodings that editors save, and files of the wrong kind for a command.

use serde_json::json;

use crate::auth::{run, token};
use crate::host::Dirs;
use crate::work::sample;

/// A text as Notepad saves it, and as the `>` of Windows PowerShell does.
pub fn as_windows_saves(text: &str) -> [Vec<u8>; 2] {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let wide = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    [text.into_bytes(), wide]
}

#[test]
fn settings_tokens_and_definitions_saved_on_windows_are_read() {
    let home = Dirs::new();
    let admin = token(&home, &["ops", "--role", "admin"]);
    let host = home.start();
    for form in 0..2 {
        let save = |name: &str, text: String| {
            std::fs::write(home.path().join(name), &as_windows_saves(&text)[form]).unwrap();
        };
        save("oncue.toml", "token-file = 'token'\n".to_owned());
        save("token", format!("{admin}\n"));
        save(
            "a.toml",
            format!("[queue.a{form}]\ndescription = 'Größe'\n"),
        );
        let queues = json!({ format!("b{form}"): { "description": "Größe" } });
        save("b.json", json!({ "queue": queues }).to_string());
        for file in ["a.toml", "b.json"] {
            let (code, out, talk) = run(&home, &["apply", "-f", file, "--url", &host.url], &[]);
            assert!(code == 0 && out.contains("Größe"), "{file}: {out}{talk}");
        }
    }
}

#[test]
fn manifests_and_golden_cases_saved_on_windows_are_read() {
    let home = Dirs::new();
    std::fs::create_dir(home.path().join("case")).unwrap();
    std::fs::copy(sample("traps").component, home.path().join("p.wasm")).unwrap();
    for (name, text) in [
        ("p.toml", "[queue.inbox]\n"),
        (
            "case/input.json",
            r#"{"queue": "inbox", "messages": [{"text": "x"}]}"#,
        ),
    ] {
        std::fs::write(home.path().join(name), &as_windows_saves(text)[1]).unwrap();
    }
    let (code, out, talk) = run(&home, &["test", "p.wasm", "--case", "case", "--bless"], &[]);
    assert_eq!(code, 0, "{out}{talk}");
    assert!(home.path().join("case/expected.json").is_file());
}

#[test]
fn a_byte_order_mark_is_no_part_of_the_first_line_that_is_put() {
    let home = Dirs::new();
    let host = home.start();
    host.define_plain("q");
    let codes = as_windows_saves("one\ntwo\n").map(|bytes| {
        std::fs::write(home.path().join("lines"), bytes).unwrap();
        let put = ["put", "q", "--lines", "--file", "lines", "--url", &host.url];
        run(&home, &put, &[]).0
    });
    assert_eq!(codes, [0, 2]);
    assert_eq!(host.bodies("q"), ["one", "two"]);
}

#[test]
fn a_wrong_file_gets_a_short_answer() {
    let home = Dirs::new();
    let host = home.start();
    let check = |arguments: &[&str], wanted: &str| {
        let (code, _, talk) = run(&home, arguments, &[("ONCUE_URL", &host.url)]);
        assert!(talk.len() < 20_000, "{arguments:?}: {} bytes", talk.len());
        assert!(code == 2 && talk.contains(wanted), "{arguments:?}: {talk}");
    };
    let word = "w".repeat(100_000);
    std::fs::write(home.path().join("line"), &word).unwrap();
    check(&["apply", "-f", "line"], "line 1, column");
    std::fs::write(home.path().join("key"), format!("{word} = 1")).unwrap();
    check(&["status", "--config", "key"], "is not a setting");
    let keys: Vec<_> = (0..1_000).map(|number| format!("k{number} = 1")).collect();
    std::fs::write(home.path().join("keys"), keys.join("\n")).unwrap();
    check(&["status", "--config", "keys"], "and 800 more");
    let large = std::fs::File::create(home.path().join("large")).unwrap();
    large.set_len(65 << 20).unwrap();
    check(&["apply", "-f", "large"], "longer than 64 MiB");
    check(&["status", "--config", "large"], "longer than 1 MiB");
}
