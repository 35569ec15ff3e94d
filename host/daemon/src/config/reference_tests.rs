//! The manual's references of settings and attributes, held to the lists in the code.
//! `ONCUE_BLESS=1` rewrites each page's table, along with the help, and keeps the text above it.

use std::fs;
use std::path::Path;

use oncue_core::definition::{AttributeInfo, PROCESS_ATTRIBUTES, QUEUE_ATTRIBUTES};

use super::settings::{SETTINGS, SettingKind};

/// Separates a page's introduction from its table.
const MARKER: &str = "<!-- Generated below this line: ONCUE_BLESS=1 cargo test --lib the_help -->";

fn row(name: &str, default: &str, texts: &[&str]) -> String {
    let default = match default {
        "" => "(not set)".to_owned(),
        value => format!("`{value}`"),
    };
    let escape = |text: &&str| text.replace('|', "\\|").replace('*', "\\*");
    let texts: Vec<String> = texts.iter().map(escape).collect();
    format!("| `{name}` | {default} | {} |\n", texts.join(" | "))
}

fn settings_table() -> String {
    let mut table = "| Setting | Default | Meaning |\n|---|---|---|\n".to_owned();
    for setting in SETTINGS {
        let meaning = match setting.kind {
            SettingKind::Word(words) => {
                format!("{} One of `{}`.", setting.meaning, words.join("`, `"))
            }
            _ => setting.meaning.to_owned(),
        };
        table += &row(setting.name, setting.default, &[&meaning]);
    }
    table
}

fn attributes_table(attributes: &[AttributeInfo]) -> String {
    let mut table = "| Attribute | Default | Meaning | Accepts |\n|---|---|---|---|\n".to_owned();
    for info in attributes {
        table += &row(info.name, info.default, &[info.meaning, &(info.accepts)()]);
    }
    table
}

fn check(page: &str, table: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../docs/operate")
        .join(page);
    let text = fs::read_to_string(&path).expect("the page");
    let (introduction, _) = text.split_once(MARKER).expect("the marker above the table");
    let expected = format!("{introduction}{MARKER}\n\n{table}");
    if std::env::var_os("ONCUE_BLESS").is_some() {
        fs::write(&path, expected).expect("written");
        return;
    }
    assert!(
        text == expected,
        "the table in {} differs from the code; run this test with ONCUE_BLESS=1 and look at the \
         difference",
        path.display()
    );
}

#[test]
fn the_help_page_of_settings_matches_the_code() {
    check("settings.md", &settings_table());
}

#[test]
fn the_help_page_of_queue_attributes_matches_the_code() {
    check("queue-attributes.md", &attributes_table(QUEUE_ATTRIBUTES));
}

#[test]
fn the_help_page_of_process_attributes_matches_the_code() {
    check(
        "process-attributes.md",
        &attributes_table(PROCESS_ATTRIBUTES),
    );
}
