//! The `config show` command.

use oncue_core::printable::mask_url;
use oncue_daemon::config::{Config, Resolved};
use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::{Cell, Table};
use serde_json::{Map, Value, json};

use super::Context;
use crate::args::Cli;
use crate::args::serve::ConfigCommand;

/// Prints the local settings and the origin of each value.
pub(super) fn run(context: &Context, cli: &Cli, command: &ConfigCommand) -> Result<(), Failure> {
    let ConfigCommand::Show(args) = command;
    let mut flags = cli.globals.flags();
    flags.extend(args.flags());
    let config = Config::load(flags, cli.globals.config.as_deref())?;
    if context.screen.is_json() {
        let entries = config.all().iter().map(|resolved| {
            let entry = json!({ "value": shown(resolved), "from": resolved.origin.to_string() });
            (resolved.setting.name.to_owned(), entry)
        });
        return context
            .screen
            .json(&Value::Object(entries.collect::<Map<_, _>>()));
    }
    let mut table = Table::new(&["SETTING", "VALUE", "FROM", "MEANING"]);
    for resolved in config.all() {
        table.row(vec![
            Cell::new(resolved.setting.name),
            Cell::new(shown(resolved)),
            Cell::new(resolved.origin.to_string()),
            Cell::new(resolved.setting.meaning),
        ]);
    }
    context.screen.table(&table, "")?;
    let note = "note: a host started now would use these values; a running host may have others";
    context.screen.say(note);
    Ok(())
}

/// Returns a setting's value with any credentials masked.
fn shown(resolved: &Resolved) -> String {
    let is_url = matches!(
        resolved.setting.name,
        "url" | "otlp-endpoint" | "handler-proxy"
    );
    let scheme = resolved.text.split_once("://").map(|(scheme, _)| scheme);
    let is_list = !resolved.text.is_empty() && scheme.is_none_or(|it| it.contains('='));
    if resolved.setting.name == "store" && is_list {
        // A key-value connection string, such as "host=db password=...".
        "***".to_owned()
    } else if is_url || scheme.is_some() {
        mask_url(&resolved.text)
    } else {
        resolved.text.clone()
    }
}
