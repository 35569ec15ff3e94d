//! Translates the parameters of one MQSC command into oncue attributes and options, with a report
//! for each parameter. This module sends no requests.

use oncue_terminal::render::values::plain;

use super::attributes::{self, Choice, Translation};
use super::events::Switch;
use super::parse::{MqscCommand, Object, Verb};
use super::{AttributeReport, Outcome, channels};
use crate::commands::definitions::{AttributeEntry, HostDefinition};

/// The parameters of an MQSC command, translated into oncue attributes and options.
#[derive(Default)]
pub(super) struct Translated {
    pub(super) pairs: Vec<(String, String)>,
    pub(super) switches: Vec<(&'static Switch, bool)>,
    pub(super) replace: bool,
    pub(super) like: Option<String>,
    pub(super) purge: bool,
    pub(super) told: Vec<AttributeReport>,
    /// The number of keywords that were not recognized.
    pub(super) unknown: usize,
}

impl Translated {
    pub(super) fn is_refused(&self) -> bool {
        self.told
            .iter()
            .any(|told| told.outcome == Outcome::Refused)
    }

    /// Adds a warning to this MQSC command's report if the queue may trigger differently than in
    /// IBM MQ.
    ///
    /// `kept` is the queue's existing definition, which supplies the attributes that the command
    /// does not set.
    pub(super) fn report_fifo_trigger(&mut self, kept: Option<&HostDefinition>) {
        // A message fires the trigger only if its priority is at least the trigger priority. On a
        // FIFO queue, IBM MQ compares the queue's default priority, but oncue compares each
        // message's own.
        let effective = |name: &str| {
            let own = self.pairs.iter().rfind(|(known, _)| known == name);
            own.map(|(_, value)| value.clone()).or_else(|| {
                let ((_, value), _) = kept?.effective.iter().find(|(it, _)| it.0 == name)?;
                Some(plain(value))
            })
        };
        if effective("delivery").as_deref() != Some("fifo")
            || effective("trigger-priority").is_none_or(|it| it == "0")
        {
            return;
        }
        let keywords = ["MSGDLVSQ(", "TRIGMPRI(", "DEFPRTY(", "LIKE("];
        let cause = self.told.iter_mut().find(|told| {
            told.outcome == Outcome::Accepted
                && keywords.iter().any(|it| told.attribute.starts_with(it))
        });
        if let Some(told) = cause {
            told.text.push_str(
                ": triggering differs from IBM MQ. On a FIFO queue, TRIGMPRI is compared with \
                 each message's priority, not with DEFPRTY. Set TRIGMPRI(0) to let every message \
                 fire the trigger, or NOTRIGGER to let none",
            );
        }
    }

    /// Reports the threshold of each alarm that this MQSC command enables.
    fn report_thresholds(&mut self) {
        // Disabling an alarm erases its threshold, so a re-enabled alarm may not have the threshold
        // that the user expects.
        for (switch, _) in self.switches.iter().filter(|it| it.1) {
            let pair = self.pairs.iter().find(|it| it.0 == switch.attribute);
            let told = self
                .told
                .iter_mut()
                .find(|it| it.attribute.starts_with(switch.keyword));
            let (Some((_, threshold)), Some(told)) = (pair, told) else {
                continue;
            };
            if threshold == "0ms" {
                told.outcome = Outcome::Ignored;
                told.text = format!(
                    "{0}(0) keeps this alarm off; set {0} to at least 1 (millisecond)",
                    switch.level
                );
            } else {
                told.text += &format!(" with the threshold {threshold}");
            }
        }
    }

    /// Applies this MQSC command's alarm switches, such as `QDPHIEV(ENABLED)`. `kept` is the
    /// queue's existing definition.
    ///
    /// Turning an alarm off removes its threshold. Turning it on sets IBM MQ's default threshold if
    /// the alarm has none.
    pub(super) fn settle(&mut self, kept: Option<&HostDefinition>) {
        for (switch, is_on) in &self.switches {
            switch.settle(*is_on, &mut self.pairs, |name| {
                let of = |((known, value), _): &(AttributeEntry, String)| {
                    (*known == name).then(|| plain(value))
                };
                kept?.effective.iter().find_map(of)
            });
        }
        self.report_thresholds();
        let off = self.switches.iter().filter(|(_, is_on)| !is_on);
        for (switch, _) in off {
            let level = format!("{}(", switch.level);
            let told = self.told.iter_mut();
            let is_level = |told: &&mut AttributeReport| {
                told.outcome == Outcome::Accepted && told.attribute.starts_with(&level)
            };
            for told in told.filter(is_level) {
                let keyword = switch.keyword;
                told.outcome = Outcome::Ignored;
                told.text = format!("{keyword}({}) turns the alarm off", switch.off);
            }
        }
    }
}

pub(super) fn translate(command: &MqscCommand) -> Translated {
    let mut translated = Translated::default();
    let meaning = |parameter| attributes::meaning(command.object, parameter);
    let mut meanings = command.parameters.iter().map(meaning);
    let is_closed = meanings.any(|meaning| matches!(meaning, Translation::Nearest("put", ..)));
    let is_transmission = command
        .parameters
        .iter()
        .any(|it| it.keyword == "USAGE" && it.text() == "XMITQ");
    for parameter in &command.parameters {
        let (outcome, text) = match meaning(parameter) {
            Translation::Sets(name, _)
                if is_transmission
                    && parameter.keyword != "TRIGGER"
                    && (name.starts_with("trigger") || name == "process") =>
            {
                (
                    Outcome::Ignored,
                    "a channel starts automatically when a message arrives".to_owned(),
                )
            }
            Translation::Sets("put", _) if is_closed => {
                (Outcome::Ignored, "MAXDEPTH(0) refuses every put".to_owned())
            }
            Translation::Nearest(name, value, why) => {
                let text = format!("{name} = {value}: {why}");
                translated.pairs.push((name.to_owned(), value));
                (Outcome::Accepted, text)
            }
            Translation::Unknown(why) => {
                translated.unknown += 1;
                (Outcome::Refused, why)
            }
            Translation::Sets(name, value) => {
                let text = format!("{name} = {value}");
                translated.pairs.push((name.to_owned(), value));
                (Outcome::Accepted, text)
            }
            Translation::Switches(switch, is_on) => {
                translated.switches.push((switch, is_on));
                let (name, none) = (switch.attribute, switch.none);
                let text = if is_on {
                    format!("the alarm {name} is enabled")
                } else {
                    format!("{name} = {none}")
                };
                (Outcome::Accepted, text)
            }
            Translation::Ignored(why) => (Outcome::Ignored, why),
            Translation::Refused(why) => (Outcome::Refused, why),
            Translation::Option(choice) => {
                let (outcome, text) = choose(&mut translated, command, choice);
                (outcome, text.to_owned())
            }
        };
        translated.told.push(AttributeReport {
            outcome,
            attribute: parameter.shown(),
            text,
        });
    }
    if !is_transmission {
        assume(&mut translated, command);
    }
    translated
}

/// Adds to `translated` the settings that an MQSC `DEFINE` command leaves implicit. For example, a
/// queue gets IBM MQ's default of `NOTRIGGER` unless the command says otherwise.
fn assume(translated: &mut Translated, command: &MqscCommand) {
    if command.verb == Verb::Define && command.object == Object::Channel {
        translated.told.push(channels::assumed(&command.name));
    }
    let says = |name: &str| translated.pairs.iter().any(|(known, _)| known == name);
    let assumes = command.verb == Verb::Define && command.object == Object::Queue;
    if assumes && !says("trigger-control") && translated.like.is_none() {
        translated
            .pairs
            .push(("trigger-control".to_owned(), "off".to_owned()));
        translated.told.push(AttributeReport {
            outcome: Outcome::Assumed,
            attribute: "NOTRIGGER".to_owned(),
            text: "trigger-control = off is assumed, because triggering is off by default in IBM \
                MQ; the queue starts no tasks until you set TRIGGER"
                .to_owned(),
        });
    }
}

fn choose(
    translated: &mut Translated,
    command: &MqscCommand,
    choice: Choice,
) -> (Outcome, &'static str) {
    let (verb, object) = (command.verb, command.object);
    let fits = match choice {
        Choice::Replace | Choice::NoReplace | Choice::Like(_) => verb == Verb::Define,
        Choice::Purge | Choice::NoPurge => verb == Verb::Delete && object == Object::Queue,
    };
    if !fits {
        return (
            Outcome::Refused,
            "this keyword is not valid for this command; remove it",
        );
    }
    match choice {
        Choice::Replace => translated.replace = true,
        Choice::Like(name) if object == Object::Channel => {
            translated.like = Some(channels::split_name(&name).1);
        }
        Choice::Like(name) => translated.like = Some(name),
        Choice::Purge => translated.purge = true,
        Choice::NoReplace | Choice::NoPurge => {}
    }
    (Outcome::Accepted, "")
}
