//! Executes MQSC commands. `DEFINE`, `ALTER` and `DELETE` are translated into `/v1` requests here.

use std::collections::{BTreeMap, BTreeSet};

use oncue_api_types::client::{ChannelView, QueueView, StatusView};
use oncue_core::code::Code;
use oncue_core::definition::Fault;
use oncue_core::names::RESERVED_PREFIX;
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::values::at;

use super::parse::{MqscCommand, Object, Verb};
use super::patch::{keeps, layer, merge_entries, resets};
use super::translate::translate;
use super::{
    AttributeReport, Outcome, Report, attributes, channels, differences, display, trigger,
};
use crate::client::Request;
use crate::commands::definitions::{
    AttributeEntry, HostDefinition, ObjectKind, nested, warn_of_queues,
};
use crate::commands::{Context, bulk};

/// Executes the commands of an MQSC script in order.
pub(super) struct Executor<'a> {
    pub(super) context: &'a Context,
    dry_run: bool,
    /// The simulated state of the objects that a dry run has created or deleted so far. The value
    /// is whether the object would now exist.
    made: BTreeMap<(ObjectKind, String), bool>,
    /// The queues whose messages earlier commands of a dry run would have removed.
    purged: BTreeSet<String>,
    /// The kind and name of each object that the script has defined or altered.
    changed: BTreeSet<(String, String)>,
    channel_names: channels::UsedNames,
}

impl<'a> Executor<'a> {
    pub(super) fn new(context: &'a Context, dry_run: bool) -> Self {
        Self {
            context,
            dry_run,
            made: BTreeMap::new(),
            purged: BTreeSet::new(),
            changed: BTreeSet::new(),
            channel_names: channels::UsedNames::default(),
        }
    }

    /// Prints the configuration warnings for the queues that the script changed. Call this at the
    /// end of the script, because a queue's process may be defined after the queue.
    pub(super) fn warn(&self) {
        if !self.changed.is_empty() {
            warn_of_queues(self.context, &self.changed);
        }
    }

    /// Executes one MQSC command and returns its report.
    ///
    /// # Errors
    /// Fails only if the host is unreachable or the command's outcome is unknown. All other errors
    /// are recorded in the report.
    pub(super) fn run(&mut self, command: &MqscCommand) -> Result<Report, Failure> {
        let checked = self.check_scope(command);
        let checked = checked.and_then(|()| self.channel_names.check(command));
        let done = checked.and_then(|()| match command.verb {
            Verb::Display => display::run(self.context, command),
            Verb::Define | Verb::Alter => self.define(command),
            Verb::Delete => self.delete(command),
            Verb::Start | Verb::Stop | Verb::Ping => self.operate(command),
        });
        match done {
            Err(failure) if failure.exit == Exit::Unreachable => Err(failure),
            Err(failure) if failure.code == Some(Code::CommitUnknown) => Err(failure),
            // A proxy's status 500, or an unreadable response, also leaves the outcome unknown.
            Err(failure) if failure.exit == Exit::Failed && failure.code.is_none() => Err(failure),
            Err(failure) => {
                let mut report = Report::refused(failure.message);
                report
                    .attributes
                    .extend(failure.faults.into_iter().map(|fault| AttributeReport {
                        outcome: Outcome::Refused,
                        attribute: String::new(),
                        text: fault,
                    }));
                Ok(report)
            }
            done => done,
        }
    }

    /// Fails if `CMDSCOPE` addresses the command to another queue manager.
    fn check_scope(&self, command: &MqscCommand) -> Result<(), Failure> {
        let scope = (command.parameters.iter()).find(|it| it.keyword == "CMDSCOPE");
        let scope = scope.map_or("", |it| it.text().trim());
        if matches!(scope, "" | "*") {
            return Ok(());
        }
        let status: StatusView = self.context.client.read(Request::get(&["status"]))?;
        if status.name.eq_ignore_ascii_case(scope) {
            return Ok(());
        }
        let message = format!(
            "CMDSCOPE names another queue manager, \"{scope}\"; run the command there, or remove \
             CMDSCOPE to run it here"
        );
        Err(Failure::new(Exit::Refused, message))
    }

    fn operate(&self, command: &MqscCommand) -> Result<Report, Failure> {
        let name = &command.name;
        if self.dry_run && self.find(ObjectKind::Channel, name)?.is_none() {
            return Ok(Report::refused(format!(
                "channel \"{name}\" does not exist"
            )));
        }
        channels::operate(self.context, command, self.dry_run)
    }

    fn define(&mut self, command: &MqscCommand) -> Result<Report, Failure> {
        let what = what(command.object);
        let whom = subject(what, &command.name);
        if let Err(why) = attributes::name(&command.name) {
            return Ok(Report::refused(why));
        }
        let mut translated = translate(command);
        let there = self.find(what, &command.name)?;
        let like = match &translated.like {
            Some(like) => self.find_template(what, like)?,
            None => None,
        };
        // The base values come from the altered object, or from the `LIKE` object for a new one.
        let kept = match command.verb {
            Verb::Alter => &there,
            _ => &like,
        };
        let kept = kept.as_ref().and_then(Option::as_ref);
        translated.settle(kept);
        translated.report_fifo_trigger(kept);
        let notes = differences::notes(command, &translated, kept);
        let layer = match layer(what, &translated.pairs) {
            Ok(layer) => layer,
            Err(faults) => {
                translated.told.extend(faults.iter().map(refused));
                Vec::new()
            }
        };
        if translated.is_refused() {
            return Ok(Report {
                attributes: translated.told,
                unknown: translated.unknown,
                ..Report::refused(format!("{whom} was not changed"))
            });
        }
        let is_there = there.is_some();
        let report = |sentence: String, refused: bool| Report {
            sentence,
            refused,
            attributes: translated.told.clone(),
            ..Report::default()
        };
        if command.verb == Verb::Alter && !is_there {
            return Ok(report(format!("{whom} does not exist; use DEFINE"), true));
        }
        if command.verb == Verb::Define && is_there && !translated.replace {
            let sentence = format!("{whom} already exists; add REPLACE, or use ALTER. {NOT_SET}");
            return Ok(report(sentence, true));
        }
        let replaced = there.flatten().filter(|_| command.verb == Verb::Define);
        let (mut entries, spared) = resets(command.object, replaced.as_ref());
        if let Some(name) = &translated.like {
            let Some(like) = like else {
                let sentence = format!("the LIKE object \"{name}\" does not exist. {NOT_SET}");
                return Ok(report(sentence, true));
            };
            let copied = like.map(|one| one.operator_values()).unwrap_or_default();
            merge_entries(&mut entries, copied);
        }
        merge_entries(&mut entries, layer);
        self.put(what, &command.name, &entries)?;
        if is_there && !self.dry_run {
            self.switch_trigger(&command.name, &entries)?;
        }
        let how = how(command.verb, is_there, self.dry_run);
        let keeps = keeps(spared, &entries);
        Ok(report(format!("{whom} {how}{keeps}{notes}"), false))
    }

    /// Turns the trigger of queue `name` on or off, if the MQSC command included `TRIGGER` or
    /// `NOTRIGGER`.
    ///
    /// Setting the `trigger-control` attribute is not enough, because the trigger's runtime state
    /// can differ from it. For example, `oncue trigger` switches the trigger without changing the
    /// attribute.
    fn switch_trigger(&self, name: &str, entries: &[AttributeEntry]) -> Result<(), Failure> {
        if !entries
            .iter()
            .any(|it| it.0 == trigger::CONTROL && !it.1.is_null())
        {
            return Ok(());
        }
        trigger::synchronize(self.context, name).map_err(|mut failure| {
            failure.message = format!(
                "the command was only partly applied. The attributes of queue \"{name}\" are set, \
                 but its trigger could not be switched: {cause}",
                cause = failure.message
            );
            failure
        })
    }

    fn put(
        &mut self,
        what: ObjectKind,
        name: &str,
        entries: &[AttributeEntry],
    ) -> Result<(), Failure> {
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
        let whom = subject(what, &command.name);
        let translated = translate(command);
        let report = |sentence: String, refused: bool| Report {
            sentence,
            refused,
            attributes: translated.told.clone(),
            unknown: translated.unknown,
            ..Report::default()
        };
        if translated.is_refused()
            || !translated.pairs.is_empty()
            || !translated.switches.is_empty()
        {
            let sentence =
                "nothing was deleted, because DELETE takes no attributes (except PURGE for a queue)"
                    .to_owned();
            return Ok(report(sentence, true));
        }
        let Some(found) = self.find(what, &command.name)? else {
            return Ok(report(format!("{whom} does not exist"), true));
        };
        let mut also = String::new();
        if what == ObjectKind::Queue {
            self.check_unused(&command.name)?;
        } else if what == ObjectKind::Channel && found.is_some() {
            let request = Request::get(&["channels", &command.name]);
            let view: ChannelView = self.context.client.read(request)?;
            also = format!(
                " with its transmission queue \"{}\"",
                view.transmission_queue
            );
        }
        if self.dry_run {
            if what == ObjectKind::Queue {
                self.rehearse_deletion(&command.name, translated.purge)?;
            }
            self.made.insert((what, command.name.clone()), false);
            return Ok(report(format!("{whom} would be deleted{also}"), false));
        }
        let request = Request::delete(&[what.path(), &command.name])
            .query("force", translated.purge.then_some(true));
        if translated.purge && what == ObjectKind::Queue {
            bulk::ask(self.context, request, "deleting", &command.name)?;
        } else {
            self.context.client.send(request)?;
        }
        Ok(report(format!("{whom} is deleted{also}"), false))
    }

    /// Fails if queue `name` has consumers, running tasks or messages in flight. IBM MQ's `DELETE`
    /// also refuses to delete a queue that is in use.
    ///
    /// A consumer can still subscribe between this check and the deletion. The deletion then
    /// cancels that consumer.
    fn check_unused(&self, name: &str) -> Result<(), Failure> {
        let view: QueueView = match self.context.client.read(Request::get(&["queues", name])) {
            // An earlier command of a dry run would have created the queue.
            Err(failure) if failure.exit == Exit::NotFound => return Ok(()),
            view => view?,
        };
        let readers = view.running + view.waiting_inputs;
        let in_flight = view.counts.in_unit + view.counts.leased;
        if readers == 0 && in_flight == 0 {
            return Ok(());
        }
        let message = format!(
            "queue \"{name}\" is in use (consumers and tasks: {readers}, messages in flight: \
             {in_flight}); stop its consumers, and wait for its tasks and leases to end"
        );
        Err(Failure::new(Exit::Refused, message))
    }

    /// Fails if the host would refuse to delete queue `name` because it is reserved or not empty.
    fn rehearse_deletion(&mut self, name: &str, purge: bool) -> Result<(), Failure> {
        if name.starts_with(RESERVED_PREFIX) {
            let fact = format!("queue \"{name}\" is reserved for the queue manager");
            return Err(Failure::new(Exit::Refused, fact));
        }
        if purge {
            self.purged.insert(name.to_owned());
        }
        if self.purged.contains(name) {
            return Ok(());
        }
        let depth = match self.context.client.read(Request::get(&["queues", name])) {
            Ok(QueueView { depth, .. }) => depth,
            // An earlier command of the dry run would have created the queue.
            Err(failure) if failure.exit == Exit::NotFound => 0,
            Err(failure) => return Err(failure),
        };
        if depth > 0 {
            let fact = format!(
                "queue \"{name}\" is not empty; drain it first, including any delayed messages. To \
                 discard the messages instead, clear it or add PURGE"
            );
            return Err(Failure::new(Exit::Refused, fact));
        }
        Ok(())
    }

    /// Looks up the definition that an MQSC `LIKE(name)` clause copies.
    ///
    /// Returns `None` if the definition does not exist. Returns `Some(None)` in a dry run if an
    /// earlier command would have created the definition.
    ///
    /// Fails for a queue declared with `x-message-ttl`. The copy would inherit the time to live but
    /// not the dead-letter exchange, so its expired messages would be lost.
    fn find_template(
        &self,
        what: ObjectKind,
        name: &str,
    ) -> Result<Option<Option<HostDefinition>>, Failure> {
        let mut found = self.find(what, name)?;
        if what == ObjectKind::Queue
            && let Some(Some(template)) = &mut found
        {
            let view = self.context.client.ask(Request::get(&["queues", name]))?;
            if !at(&view, "declaration.arguments.x-message-ttl").is_null() {
                let fact = format!(
                    "LIKE cannot copy the AMQP arguments of queue \"{name}\", such as \
                     x-message-ttl; declare the new queue over AMQP or with \"oncue apply\""
                );
                return Err(Failure::new(Exit::Refused, fact));
            }
            // The copy gets the trigger state that `DISPLAY` shows for the template.
            let state = trigger::state(&view);
            for ((attribute, value), origin) in &mut template.effective {
                if *attribute == trigger::CONTROL && value.as_str() != Some(state.as_str()) {
                    *value = state.as_str().into();
                    *origin = "operator".to_owned();
                }
            }
        }
        Ok(found)
    }

    /// Looks up a definition on the host, and returns `None` if it does not exist.
    ///
    /// Returns `Some(None)` if an earlier command of a dry run simulated creating the definition.
    /// It then counts as existing, but its attributes are unavailable.
    fn find(
        &self,
        what: ObjectKind,
        name: &str,
    ) -> Result<Option<Option<HostDefinition>>, Failure> {
        match self.made.get(&(what, name.to_owned())) {
            Some(true) => return Ok(Some(None)),
            Some(false) => return Ok(None),
            None => {}
        }
        match self.context.client.ask(Request::get(&[what.path(), name])) {
            Ok(view) => Ok(Some(Some(HostDefinition::of(what, &view)))),
            Err(failure) if failure.exit == Exit::NotFound => Ok(None),
            Err(failure) => Err(failure),
        }
    }
}

/// The last sentence of the error for a rejected MQSC command. It is needed because the report
/// still lists the command's valid attributes as accepted.
const NOT_SET: &str = "No attribute was applied";

/// Returns the phrase for an object in the report on an MQSC script, such as `queue "orders"`.
fn subject(what: ObjectKind, name: &str) -> String {
    // oncue names a channel after its destination, so the MQSC channel `TO.PARIS` becomes `PARIS`.
    if what == ObjectKind::Channel {
        return format!("the channel to \"{name}\"");
    }
    format!("{} \"{name}\"", what.word())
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

pub(super) fn what(object: Object) -> ObjectKind {
    match object {
        Object::Channel => ObjectKind::Channel,
        Object::Process => ObjectKind::Process,
        Object::Queue | Object::QueueStatus => ObjectKind::Queue,
    }
}

fn refused(fault: &Fault) -> AttributeReport {
    AttributeReport {
        outcome: Outcome::Refused,
        attribute: fault.path.join("."),
        text: fault.message.clone(),
    }
}
