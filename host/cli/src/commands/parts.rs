//! Changes to one part of a compound attribute, such as `schedule.cron=...` or `config.KEY=...`.
//!
//! The host takes such an attribute as a whole, so the command reads the present value and sends it
//! back with the part changed. A precondition keeps it from undoing a concurrent change.

use std::collections::BTreeMap;

use oncue_core::code::Code;
use oncue_core::definition::{
    Fault, Precondition, Raw, dropped_parts_prefix, split_part, with_part,
};
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::values::at;
use serde_json::{Value, json};

use super::Context;
use crate::args::attributes::{AttributeOwner, Attributes};
use crate::client::{HttpResponse, Request};

/// The maximum number of attempts to change a part. An attempt fails only if another client's
/// change succeeded, so this many commands can run at once.
const ATTEMPTS: u32 = 100;

/// The body of a `define` or `alter` request.
pub(super) struct DefinitionPatch {
    pub(super) body: Value,
    /// The names of the attributes that the user changed only in part. For example,
    /// `schedule.cron=...` changes part of `schedule`.
    by_parts: Vec<&'static str>,
    /// The values from which those attributes were built.
    precondition: Precondition,
}

impl DefinitionPatch {
    /// Changes a queue or process definition, and returns the change and the host's response.
    /// `path` is the definition's API path, and `whom` describes it in error messages, such as
    /// `queue "orders"`.
    ///
    /// `resets` is `None` for `define`, which does not need the definition to exist.
    pub(super) fn send<O: AttributeOwner>(
        context: &Context,
        path: &[&str],
        whom: &str,
        attributes: &Attributes<O>,
        resets: Option<&[String]>,
    ) -> Result<(Self, HttpResponse), Failure> {
        let mut attempts = 1;
        loop {
            let patch = Self::new(context, path, whom, attributes, resets)?;
            let mut request = match resets {
                Some(_) => Request::patch(path, &patch.body),
                None => Request::put(path, &patch.body),
            };
            if !patch.precondition.is_empty() {
                request = request.header(Precondition::HEADER, &patch.precondition.to_string());
            }
            match context.client.send(request) {
                Err(it) if it.code == Some(Code::DefinitionsChanged) && attempts < ATTEMPTS => {
                    attempts += 1;
                }
                answer => return Ok((patch, answer?)),
            }
        }
    }

    fn new<O: AttributeOwner>(
        context: &Context,
        path: &[&str],
        whom: &str,
        attributes: &Attributes<O>,
        resets: Option<&[String]>,
    ) -> Result<Self, Failure> {
        let (must_exist, resets) = (resets.is_some(), resets.unwrap_or_default());
        let is_whole = |name: &str| part_of::<O>(name).is_none();
        let whole_resets = Vec::from_iter(resets.iter().filter(|name| is_whole(name)).cloned());
        let mut body = attributes.only(is_whole).patch(whom, &whole_resets)?;
        let sets = attributes.pairs.iter();
        let sets = sets.map(|(name, text)| (name, Some(text.as_str())));
        let changes = sets.chain(resets.iter().map(|name| (name, None)));
        let parts = changes.clone();
        let parts =
            Vec::from_iter(parts.filter_map(|(name, text)| Some((part_of::<O>(name)?, text))));
        let mut values: BTreeMap<&'static str, Raw> = BTreeMap::new();
        let mut precondition = Precondition::default();
        let view = if parts.is_empty() {
            Value::Null
        } else {
            present(context, path, must_exist)?
        };
        let refuse = |fault: Fault| {
            let message = format!("the definition of {whom} is invalid");
            Failure::coded(Code::InvalidDefinition, message).with_faults(vec![fault.to_string()])
        };
        let mut set_names = attributes.pairs.iter().map(|(name, _)| name);
        if let Some(name) = set_names.find(|name| resets.iter().any(|it| removes(it, name))) {
            return Err(refuse(Fault::new(
                name,
                "is both set and reset; choose one",
            )));
        }
        for ((attribute, part), text) in parts {
            if changes.clone().any(|(name, _)| name == attribute) {
                let fact = "is set both as a whole (NAME=VALUE) and field by field \
                    (NAME.FIELD=VALUE); use only one form";
                let is_reset = resets.iter().any(|it| it == attribute);
                let hint = match attribute == "schedule" && !is_reset {
                    true => ". Write schedule.cron=EXPRESSION instead of schedule=EXPRESSION",
                    false => "",
                };
                return Err(refuse(Fault::new(attribute, format!("{fact}{hint}"))));
            }
            let value = values.entry(attribute).or_insert_with(|| {
                let value = at(at(&view, "attributes"), attribute);
                let value = serde_json::from_value(value.clone()).unwrap_or_default();
                precondition.expect(attribute, &value);
                value
            });
            *value = with_part(attribute, value, part, text).map_err(refuse)?;
        }
        let by_parts = values.keys().copied().collect();
        for (attribute, value) in values {
            body[attribute] = json!(value);
        }
        Ok(Self {
            body,
            by_parts,
            precondition,
        })
    }

    /// Returns the phrase to print after the object's name when `alter` succeeds. It is "is
    /// altered", unless the request names no attribute.
    pub(super) fn outcome(&self) -> &'static str {
        match self.body.as_object().is_some_and(|body| body.is_empty()) {
            true => "is unchanged, because no attribute was given; pass NAME=VALUE or --reset NAME",
            false => "is altered",
        }
    }

    /// Prints the host's warnings about a changed definition.
    ///
    /// The host warns if the new value of a structured attribute, such as `schedule`, omits fields
    /// that the old value had. That warning is suppressed if the user edited the fields
    /// individually, because the removal was then deliberate.
    pub(super) fn warn(&self, context: &Context, warnings: &[String]) {
        for warning in warnings {
            let is_about = |name: &&str| host_text_reports_dropped_parts(warning, name);
            if !self.by_parts.iter().any(is_about) {
                context.screen.say(&format!("warning: {warning}"));
            }
        }
    }
}

/// Returns whether `warning` says that a change removed fields from a multi-field `attribute`, such
/// as `schedule`. This compares text, because the API's warnings have no codes.
fn host_text_reports_dropped_parts(warning: &str, attribute: &str) -> bool {
    warning.starts_with(&dropped_parts_prefix(attribute))
}

/// Returns whether clearing the attribute named `reset` also clears the attribute `name`.
///
/// Every attribute clears itself. In addition, `schedule.properties` clears each of its properties.
fn removes(reset: &str, name: &str) -> bool {
    // Only a schedule has a nested table. Elsewhere, a dot is an ordinary character of a key.
    reset == name || (reset == "schedule.properties" && name.starts_with("schedule.properties."))
}

fn part_of<O: AttributeOwner>(name: &str) -> Option<(&'static str, &str)> {
    split_part(name).filter(|(attribute, _)| O::TABLE.iter().any(|info| info.name == *attribute))
}

/// Fetches the definition at `path` as JSON. Returns `null` if the definition does not exist yet,
/// unless `must_exist` is set.
fn present(context: &Context, path: &[&str], must_exist: bool) -> Result<Value, Failure> {
    match context.client.ask(Request::get(path)) {
        Err(failure) if failure.exit == Exit::NotFound && !must_exist => Ok(Value::Null),
        answer => answer,
    }
}
