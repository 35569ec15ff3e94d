//! Executes MQSC commands. `DEFINE`, `ALTER` and `DELETE` are translated into `/v1` requests here.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::definition::{ChannelPatch, Fault, ProcessPatch, QueuePatch};
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::values::{at, plain};
use serde_json::Value;

use super::attributes::{self, Choice, Meaning};
use super::events::Switch;
use super::parse::{MqscCommand, Object, Verb};
use super::{AttributeReport, Fate, Report, channels, display};
use crate::client::Request;
use crate::commands::definitions::{AttributeEntry, Defined, What, nested, warn_of_queues};
use crate::commands::{Context, bulk};

/// Executes the commands of an MQSC script in order.
pub(super) struct Doer<'a> {
    pub(super) context: &'a Context,
    dry_run: bool,
    /// The objects that earlier commands of a dry run would have created (`true`) or deleted
    /// (`false`).
    made: BTreeMap<(What, String), bool>,
    /// The kind and name of each object that the script has defined or altered.
    changed: BTreeSet<(String, String)>,
}

/// The parameters of an MQSC command, translated into oncue attributes and options.
#[derive(Default)]
struct Understood {
    pairs: Vec<(String, String)>,
    switches: Vec<(&'static Switch, bool)>,
    replace: bool,
    like: Option<String>,
    purge: bool,
    told: Vec<AttributeReport>,
    /// The number of keywords that were not recognized.
    unknown: usize,
}

impl Understood {
    fn is_refused(&self) -> bool {
        self.told.iter().any(|told| told.fate == Fate::Refused)
    }

    /// Applies the command's event switches to its alarm thresholds. `kept` supplies the values
    /// that are in effect without this command.
    fn settle(&mut self, kept: Option<&Defined>) {
        for (switch, is_on) in &self.switches {
            switch.settle(*is_on, &mut self.pairs, |name| {
                let of = |((known, value), _): &(AttributeEntry, String)| {
                    (*known == name).then(|| plain(value))
                };
                kept?.holds.iter().find_map(of)
            });
        }
        let off = self.switches.iter().filter(|(_, is_on)| !is_on);
        for (switch, _) in off {
            let level = format!("{}(", switch.level);
            let told = self.told.iter_mut();
            let is_level = |told: &&mut AttributeReport| {
                told.fate == Fate::Accepted && told.attribute.starts_with(&level)
            };
            for told in told.filter(is_level) {
                let keyword = switch.keyword;
                told.fate = Fate::Ignored;
                told.text = format!("{keyword}({}) turns the alarm off", switch.off);
            }
        }
    }
}

impl<'a> Doer<'a> {
    pub(super) fn new(context: &'a Context, dry_run: bool) -> Self {
        Self {
            context,
            dry_run,
            made: BTreeMap::new(),
            changed: BTreeSet::new(),
        }
    }

    /// Prints the warnings of the changed queues. Call this at the end of the script, because a
    /// queue's process may be defined after the queue.
    pub(super) fn warn(&self) {
        if !self.changed.is_empty() {
            warn_of_queues(self.context, &self.changed);
        }
    }

    /// Executes one MQSC command and returns its report.
    ///
    /// # Errors
    /// Fails only if the host is unreachable. All other errors are recorded in the report.
    pub(super) fn run(&mut self, command: &MqscCommand) -> Result<Report, Failure> {
        let done = match command.verb {
            Verb::Display => display::run(self.context, command),
            Verb::Define | Verb::Alter => self.define(command),
            Verb::Delete => self.delete(command),
            Verb::Start | Verb::Stop | Verb::Ping => {
                channels::operate(self.context, command, self.dry_run)
            }
        };
        match done {
            Err(failure) if failure.exit == Exit::Unreachable => Err(failure),
            Err(failure) => {
                let mut report = Report::refused(failure.message);
                report
                    .attributes
                    .extend(failure.faults.into_iter().map(|fault| AttributeReport {
                        fate: Fate::Refused,
                        attribute: String::new(),
                        text: fault,
                    }));
                Ok(report)
            }
            done => done,
        }
    }

    fn define(&mut self, command: &MqscCommand) -> Result<Report, Failure> {
        let what = what(command.object);
        let whom = format!("{} \"{}\"", what.word(), command.name);
        if let Err(why) = attributes::name(&command.name) {
            return Ok(Report::refused(why));
        }
        let mut understood = understand(command);
        let there = self.find(what, &command.name)?;
        let like = match &understood.like {
            Some(like) => self.find(what, like)?,
            None => None,
        };
        // The base values come from the altered object, or from the `LIKE` object for a new one.
        let kept = if command.verb == Verb::Alter {
            &there
        } else {
            &like
        };
        understood.settle(kept.as_ref().and_then(Option::as_ref));
        let layer = match layer(what, &understood.pairs) {
            Ok(layer) => layer,
            Err(faults) => {
                understood.told.extend(faults.iter().map(refused));
                Vec::new()
            }
        };
        if understood.is_refused() {
            return Ok(Report {
                attributes: understood.told,
                unknown: understood.unknown,
                ..Report::refused(format!("{whom} is left as it is"))
            });
        }
        let is_there = there.is_some();
        let report = |sentence: String, refused: bool| Report {
            sentence,
            refused,
            attributes: understood.told.clone(),
            ..Report::default()
        };
        if command.verb == Verb::Alter && !is_there {
            return Ok(report(format!("{whom} is not there; use DEFINE"), true));
        }
        if command.verb == Verb::Define && is_there && !understood.replace {
            let sentence = format!("{whom} is there already; add REPLACE, or use ALTER");
            return Ok(report(sentence, true));
        }
        let replaced = there.flatten().filter(|_| command.verb == Verb::Define);
        let (mut entries, spared) = resets(command.object, replaced.as_ref());
        if let Some(name) = &understood.like {
            match like {
                None => {
                    let sentence = format!("{} \"{name}\", of LIKE, is not there", what.word());
                    return Ok(report(sentence, true));
                }
                Some(like) => lay(
                    &mut entries,
                    like.map(|one| one.overlay()).unwrap_or_default(),
                ),
            }
        }
        lay(&mut entries, layer);
        self.put(what, &command.name, &entries)?;
        let how = how(command.verb, is_there, self.dry_run);
        let keeps = keeps(spared, &entries);
        Ok(report(format!("{whom} {how}{keeps}"), false))
    }

    fn put(&mut self, what: What, name: &str, entries: &[AttributeEntry]) -> Result<(), Failure> {
        if self.dry_run {
            self.made.insert((what, name.to_owned()), true);
            return Ok(());
        }
        let patch = nested(entries.iter());
        let request = Request::put(&[what.path(), name], &patch);
        self.context.client.send(request)?;
        self.changed
            .insert((what.word().to_owned(), name.to_owned()));
        Ok(())
    }

    fn delete(&mut self, command: &MqscCommand) -> Result<Report, Failure> {
        let what = what(command.object);
        let whom = format!("{} \"{}\"", what.word(), command.name);
        let understood = understand(command);
        let report = |sentence: String, refused: bool| Report {
            sentence,
            refused,
            attributes: understood.told.clone(),
            unknown: understood.unknown,
            ..Report::default()
        };
        if understood.is_refused() || !understood.pairs.is_empty() {
            let sentence = "DELETE takes PURGE or NOPURGE, and no attributes".to_owned();
            return Ok(report(sentence, true));
        }
        if self.find(what, &command.name)?.is_none() {
            return Ok(report(format!("{whom} is not there"), true));
        }
        if self.dry_run {
            self.made.insert((what, command.name.clone()), false);
            return Ok(report(format!("{whom} would be deleted"), false));
        }
        let request = Request::delete(&[what.path(), &command.name])
            .query("force", understood.purge.then_some(true));
        if understood.purge && what == What::Queue {
            bulk::ask(self.context, request, "deleting", &command.name)?;
        } else {
            self.context.client.send(request)?;
        }
        Ok(report(format!("{whom} is deleted"), false))
    }

    /// Looks up a definition. Returns `None` if it does not exist, and `Some(None)` if it would
    /// exist only because of an earlier command in a dry run.
    fn find(&self, what: What, name: &str) -> Result<Option<Option<Defined>>, Failure> {
        match self.made.get(&(what, name.to_owned())) {
            Some(true) => return Ok(Some(None)),
            Some(false) => return Ok(None),
            None => {}
        }
        match self.context.client.ask(Request::get(&[what.path(), name])) {
            Ok(view) => Ok(Some(Some(Defined::of(what, &view)))),
            Err(failure) if failure.exit == Exit::NotFound => Ok(None),
            Err(failure) => Err(failure),
        }
    }
}

/// Splits the operator-set attributes of a replaced definition into those that `REPLACE` resets and
/// those that it keeps. It keeps the attributes that MQSC cannot set, such as a schedule.
fn resets(object: Object, replaced: Option<&Defined>) -> (Vec<AttributeEntry>, Vec<&'static str>) {
    let set = replaced.into_iter().flat_map(Defined::overlay);
    let (gone, spared): (Vec<_>, Vec<_>) = set
        .map(|(name, _)| name)
        .partition(|name| attributes::has_keyword(object, name));
    let resets = gone.into_iter().map(|name| (name, Value::Null));
    (resets.collect(), spared)
}

/// Returns a sentence suffix that lists the attributes that `REPLACE` kept and `LIKE` did not
/// overwrite.
fn keeps(mut spared: Vec<&str>, set: &[AttributeEntry]) -> String {
    spared.retain(|name| set.iter().all(|(known, _)| known != name));
    if spared.is_empty() {
        return String::new();
    }
    format!("; it keeps what MQSC cannot set: {}", spared.join(", "))
}

/// Returns the phrase that reports what happened to a definition, or would happen in a dry run.
fn how(verb: Verb, is_there: bool, dry_run: bool) -> &'static str {
    match (verb, is_there, dry_run) {
        (Verb::Alter, _, false) => "is altered",
        (Verb::Alter, _, true) => "would be altered",
        (_, true, false) => "is replaced",
        (_, true, true) => "would be replaced",
        (_, false, false) => "is defined",
        (_, false, true) => "would be defined",
    }
}

pub(super) fn what(object: Object) -> What {
    match object {
        Object::Channel => What::Channel,
        Object::Process => What::Process,
        Object::Queue | Object::QueueStatus => What::Queue,
    }
}

/// Merges `over` into `under`, replacing entries that have the same name.
fn lay(under: &mut Vec<AttributeEntry>, over: Vec<AttributeEntry>) {
    for (name, value) in over {
        under.retain(|(known, _)| *known != name);
        under.push((name, value));
    }
}

fn refused(fault: &Fault) -> AttributeReport {
    AttributeReport {
        fate: Fate::Refused,
        attribute: fault.path.join("."),
        text: fault.message.clone(),
    }
}

/// Validates name-value pairs and converts them to attribute entries in the host's canonical
/// format.
fn layer(what: What, pairs: &[(String, String)]) -> Result<Vec<AttributeEntry>, Vec<Fault>> {
    let raw = match what {
        What::Queue => QueuePatch::parse_flags(pairs)?.to_raw(),
        What::Channel => ChannelPatch::parse_flags(pairs)?.to_raw(),
        What::Process => ProcessPatch::parse_flags(pairs)?.to_raw(),
    };
    let value = serde_json::to_value(&raw).expect("a patch is plain data");
    let entries = what.attributes().iter().filter_map(|info| {
        let value = at(&value, info.name);
        (!value.is_null()).then(|| (info.name, value.clone()))
    });
    Ok(entries.collect())
}

fn understand(command: &MqscCommand) -> Understood {
    let mut understood = Understood::default();
    let meaning = |parameter| attributes::meaning(command.object, parameter);
    let mut meanings = command.parameters.iter().map(meaning);
    let is_closed = meanings.any(|meaning| matches!(meaning, Meaning::Nearest("put", ..)));
    let is_transmission = command
        .parameters
        .iter()
        .any(|it| it.keyword == "USAGE" && it.text() == "XMITQ");
    for parameter in &command.parameters {
        let (fate, text) = match meaning(parameter) {
            Meaning::Sets(name, _)
                if is_transmission && (name.starts_with("trigger") || name == "process") =>
            {
                (
                    Fate::Ignored,
                    "a message always starts the channel".to_owned(),
                )
            }
            Meaning::Sets("put", _) if is_closed => {
                (Fate::Ignored, "MAXDEPTH(0) refuses every put".to_owned())
            }
            Meaning::Nearest(name, value, why) => {
                let text = format!("{name} = {value}: {why}");
                understood.pairs.push((name.to_owned(), value));
                (Fate::Accepted, text)
            }
            Meaning::Unknown(why) => {
                understood.unknown += 1;
                (Fate::Refused, why)
            }
            Meaning::Sets(name, value) => {
                let text = format!("{name} = {value}");
                understood.pairs.push((name.to_owned(), value));
                (Fate::Accepted, text)
            }
            Meaning::Switches(switch, is_on) => {
                understood.switches.push((switch, is_on));
                let (name, none) = (switch.attribute, switch.none);
                let text = if is_on {
                    format!("{name} has a level")
                } else {
                    format!("{name} = {none}")
                };
                (Fate::Accepted, text)
            }
            Meaning::Ignored(why) => (Fate::Ignored, why),
            Meaning::Refused(why) => (Fate::Refused, why),
            Meaning::Option(choice) => {
                let (fate, text) = choose(&mut understood, command.verb, choice);
                (fate, text.to_owned())
            }
        };
        understood.told.push(AttributeReport {
            fate,
            attribute: parameter.shown(),
            text,
        });
    }
    if !is_transmission {
        assume(&mut understood, command);
    }
    understood
}

/// Adds the MQ defaults that a script relies on without stating them, such as `NOTRIGGER`.
fn assume(understood: &mut Understood, command: &MqscCommand) {
    if command.verb == Verb::Define && command.object == Object::Channel {
        understood.told.push(channels::assumed(&command.name));
    }
    let says = |name: &str| understood.pairs.iter().any(|(known, _)| known == name);
    let assumes = command.verb == Verb::Define && command.object == Object::Queue;
    if assumes && !says("trigger-control") && understood.like.is_none() {
        understood
            .pairs
            .push(("trigger-control".to_owned(), "off".to_owned()));
        understood.told.push(AttributeReport {
            fate: Fate::Assumed,
            attribute: "NOTRIGGER".to_owned(),
            text: "trigger-control = off, the default of MQ".to_owned(),
        });
    }
}

fn choose(understood: &mut Understood, verb: Verb, choice: Choice) -> (Fate, &'static str) {
    let fits = match choice {
        Choice::Replace | Choice::NoReplace | Choice::Like(_) => verb == Verb::Define,
        Choice::Purge | Choice::NoPurge => verb == Verb::Delete,
    };
    if !fits {
        return (Fate::Refused, "it does not go with this verb; leave it out");
    }
    match choice {
        Choice::Replace => understood.replace = true,
        Choice::Like(name) => understood.like = Some(name),
        Choice::Purge => understood.purge = true,
        Choice::NoReplace | Choice::NoPurge => {}
    }
    (Fate::Accepted, "")
}
