//! The `alarms` command.

use oncue_api_types::client::AlarmsView;
use oncue_terminal::cells;
use oncue_terminal::exit::Failure;
use oncue_terminal::render::table::{Cell, Table, Tone};
use oncue_terminal::render::time::{format_number, format_timestamp};

use super::Context;
use crate::client::Request;

/// Lists the active alarms.
pub(super) fn run(context: &Context) -> Result<(), Failure> {
    let screen = &context.screen;
    context.show(Request::get(&["alarms"]), |view: AlarmsView| {
        screen.table(&table(&view), "no alarm is raised")?;
        match view.active.saturating_sub(view.alarms.len() as u64) {
            0 => Ok(()),
            more => screen.line(&format!(
                "\n{} more alarms are not listed",
                format_number(more)
            )),
        }
    })
}

fn table(view: &AlarmsView) -> Table {
    let mut table = Table::new(&["SINCE", "ALARM", "WHAT", "FIX"]);
    for alarm in &view.alarms {
        let tone = match alarm.needs_a_person {
            true => Tone::Bad,
            false => Tone::Warn,
        };
        let since = format_timestamp(alarm.since);
        let name = Cell::new(&alarm.alarm).tone(tone);
        table.row(cells![since, name, alarm.detail, alarm.cure]);
    }
    table
}

#[cfg(test)]
mod tests {
    use crate::client::sample;

    use serde_json::json;

    use super::*;

    #[test]
    fn each_alarm_stands_with_its_cure() {
        let answer = json!({ "active": 1, "alarms": [{
            "alarm": "queue-full", "queue": "q", "plugin": null, "since": 1_000,
            "detail": "queue \"q\" is full", "cure": "drain it", "needs-a-person": false,
        }]});
        let text = table(&sample(answer)).render(None, false);
        assert!(
            text.contains("queue-full  queue \"q\" is full  drain it"),
            "{text}"
        );
    }
}
