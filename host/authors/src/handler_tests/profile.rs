//! Prints the result of `oncue run --profile`.

use oncue_runtime::profile::Profile;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::Screen;
use oncue_terminal::render::table::{Cell, Table};
use oncue_terminal::render::time::format_number;
use serde_json::{Value, json};

/// The number of functions in the table. JSON output has all of them.
const MAX_ROWS: usize = 30;

/// Prints the functions that used the most fuel.
pub(super) fn print(screen: &Screen, profile: &Profile) -> Result<(), Failure> {
    let percent = |fuel: u64| Cell::new(format!("{:.1}%", 100.0 * share(profile, fuel)));
    let mut table = Table::new(&[">OWN", ">OWN%", ">TOTAL", ">TOTAL%", "FUNCTION"]);
    for function in profile.functions.iter().take(MAX_ROWS) {
        table.row(vec![
            Cell::new(format_number(function.own)),
            percent(function.own),
            Cell::new(format_number(function.total)),
            percent(function.total),
            Cell::new(&function.name),
        ]);
    }
    screen.headline("fuel by function")?;
    screen.table(
        &table,
        "there is no profile, because the handler used too little fuel (it \
        ran too briefly) to be measured",
    )?;
    let count = profile.functions.len();
    if count > MAX_ROWS {
        screen.line(&format!(
            "showing {MAX_ROWS} of {count} functions; -o json lists all"
        ))?;
    }
    for note in notes(profile) {
        screen.line(&format!("note: {note}"))?;
    }
    Ok(())
}

/// Returns the `profile` member of the JSON output.
pub(super) fn to_json(profile: &Profile) -> Value {
    let functions = profile.functions.iter().map(|function| {
        json!({
            "name": function.name,
            "own-fuel": function.own,
            "own-share": share(profile, function.own),
            "total-fuel": function.total,
            "total-share": share(profile, function.total),
        })
    });
    json!({
        "fuel": profile.fuel,
        "truncated-fuel": profile.truncated_fuel,
        "samples": profile.samples,
        "functions": functions.collect::<Vec<_>>(),
        "notes": notes(profile),
    })
}

fn share(profile: &Profile, fuel: u64) -> f64 {
    fuel as f64 / profile.fuel.max(1) as f64
}

/// Returns the limitations that apply to this profile.
fn notes(profile: &Profile) -> Vec<String> {
    let mut notes = Vec::new();
    let unnamed = profile.functions.iter().filter(|it| !it.is_named);
    let unnamed = share(profile, unnamed.map(|it| it.own).sum());
    // Generated adapters have no names even in a component that was not stripped.
    if unnamed > 0.5 {
        notes.push(format!(
            "functions that used {percent:.0}% of the fuel have no function names, so their \
             indexes are shown; build the component without stripping the name section (in Rust, \
             strip = \"debuginfo\")",
            percent = 100.0 * unnamed
        ));
    }
    if profile.truncated_fuel > 0 {
        notes.push(format!(
            "{percent:.1}% of the fuel was used at a depth of {depth} calls or more, so the totals \
             that include called functions may be too low; each function's own fuel is still \
             correct",
            percent = 100.0 * share(profile, profile.truncated_fuel),
            depth = Profile::MAX_FRAMES
        ));
    }
    notes
}
