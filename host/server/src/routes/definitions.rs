//! Many definitions in one request: all of them or none.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::State;
use oncue_access::audit::Entry;
use oncue_access::identity::{Identity, Right};
use oncue_api_types::Changes;
use oncue_core::code::Code;
use oncue_core::definition::limits::MAX_FAULTS;
use oncue_core::definition::{ChannelPatch, Fault, ProcessPatch, QueuePatch, Raw};
use oncue_core::names::{ManagerName, ProcessName, QueueName};
use oncue_manager::contract::definition_set::{
    Defined, DefinitionChange, DefinitionSet, MAX_DEFINITIONS,
};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::RouteResult;
use crate::app::App;
use crate::auth::Who;
use crate::error::Problem;
use crate::extract::{Fields, Query};
use crate::openapi::{Common, Conflict, Unprocessable, WithBody};
use crate::wire::fields::{MAX_PATH, cut, shown};
use crate::wire::schema::{
    ChannelAttributesSchema, ProcessAttributesSchema, QueueAttributesSchema,
};

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(apply_definitions))
        .routes(routes!(look_at_definitions))
}

/// The operator's values that definitions shall have, by name: exactly these.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Definitions)]
#[expect(dead_code, reason = "only describes; the reader works on Raw")]
pub(super) struct DefinitionsSchema {
    /// Process definitions.
    process: Option<BTreeMap<String, ProcessAttributesSchema>>,
    /// Queues.
    queue: Option<BTreeMap<String, QueueAttributesSchema>>,
    /// Channels. They need the right `admin`.
    channel: Option<BTreeMap<String, ChannelAttributesSchema>>,
}

/// Gives each definition that is named exactly these values of the operator's: others of theirs
/// are taken away, so that the manifest's or the default shows again. What is not named stays. All
/// of it is checked first and made durable at once, or none of it. The form is that of
/// `oncue export -o json`; up to 10 000 definitions.
#[utoipa::path(
    post, path = "/v1/definitions", tag = "queues",
    request_body(content = Option<DefinitionsSchema>, description = "Empty changes nothing"),
    responses(
        (status = 200, description = "All of it is in force", body = Changes),
        Common, WithBody, Conflict, Unprocessable
    )
)]
async fn apply_definitions(
    State(app): State<App>,
    who: Who,
    query: Query,
    fields: Fields,
) -> RouteResult<Json<Changes>> {
    query.nothing()?;
    let set = fields.parse(|raw| definitions(&raw)).await?;
    let agreed = looked_at(&app, &who, set.clone()).await?;
    let changes = app.handle.apply_definitions(set, agreed).await?;
    note(&app, &who.0, &changes);
    Ok(Json(Changes { changes }))
}

/// What `POST /v1/definitions` would change now, or why it would be refused. Nothing is changed.
#[utoipa::path(
    post, path = "/v1/definitions/changes", tag = "queues",
    request_body(content = Option<DefinitionsSchema>, description = "Empty changes nothing"),
    responses(
        (status = 200, description = "What would change", body = Changes),
        Common, WithBody, Conflict, Unprocessable
    )
)]
async fn look_at_definitions(
    State(app): State<App>,
    who: Who,
    query: Query,
    fields: Fields,
) -> RouteResult<Json<Changes>> {
    query.nothing()?;
    let set = fields.parse(|raw| definitions(&raw)).await?;
    let changes = looked_at(&app, &who, set).await?;
    Ok(Json(Changes { changes }))
}

/// Looks what would change, and holds the identity to the rights that it takes. What is done later
/// is what was looked at, so that nothing slips in between.
pub(crate) async fn looked_at(
    app: &App,
    who: &Who,
    set: DefinitionSet,
) -> RouteResult<Vec<DefinitionChange>> {
    for (queue, _) in &set.queues {
        who.must(Right::Define, queue)?;
    }
    if !set.processes.is_empty() {
        who.must_everywhere(Right::Bind)?;
    }
    if !set.channels.is_empty() {
        who.must_everywhere(Right::Admin)?;
    }
    let changes = app.handle.look_at_definitions(set).await?;
    for change in changes
        .iter()
        .filter(|change| change.what == Defined::Queue)
    {
        if let Some(attribute) = change.attribute {
            let value = change.to.as_ref().unwrap_or(&Raw::Null);
            who.must_set(&QueueName::new(&change.name)?, attribute, value)?;
        }
    }
    Ok(changes)
}

/// Writes each definition that changed into the audit log, beside the entry of the request.
fn note(app: &App, identity: &Identity, changes: &[DefinitionChange]) {
    let Some(audit) = &app.options.security.audit else {
        return;
    };
    let changed: BTreeSet<(&str, &str)> = changes
        .iter()
        .map(|change| (change.what.as_str(), change.name.as_str()))
        .collect();
    for (what, name) in changed {
        let action = format!("{what}-define");
        audit.note(&Entry::new(&action, name, "done").by(Some(&identity.name), None));
    }
}

/// Reads all definitions, and names all their faults at once.
fn definitions(raw: &Raw) -> RouteResult<DefinitionSet> {
    let mut set = DefinitionSet::default();
    let mut faults = Vec::new();
    let Raw::Table(tables) = raw else {
        let fault = Fault::new("body", format!("is {}; use an object", shown(raw)));
        return Err(refused(vec![fault]));
    };
    check_count(tables)?;
    for (kind, table) in tables {
        if faults.len() > MAX_FAULTS {
            break;
        }
        match kind.as_str() {
            "process" => {
                let name = |text: &str| ProcessName::new(text);
                read(
                    kind,
                    table,
                    name,
                    ProcessPatch::parse,
                    &mut set.processes,
                    &mut faults,
                );
            }
            "queue" => {
                let name = |text: &str| QueueName::new(text);
                read(
                    kind,
                    table,
                    name,
                    QueuePatch::parse,
                    &mut set.queues,
                    &mut faults,
                );
            }
            "channel" => read(
                kind,
                table,
                ManagerName::new,
                ChannelPatch::parse,
                &mut set.channels,
                &mut faults,
            ),
            other => faults.push(Fault::new(
                &cut(other),
                "is no kind of definition; use \"process\", \"queue\" or \"channel\"",
            )),
        }
    }
    if faults.len() > MAX_FAULTS {
        faults.truncate(MAX_FAULTS);
        faults.push(Fault::new("body", "has more faults; correct these first"));
    }
    if faults.is_empty() {
        Ok(set)
    } else {
        Err(refused(faults))
    }
}

/// Refuses too many definitions before any of them is read.
fn check_count(tables: &[(String, Raw)]) -> RouteResult<()> {
    let sizes = tables.iter().map(|(_, table)| match table {
        Raw::Table(definitions) => definitions.len(),
        _ => 0,
    });
    let count: usize = sizes.sum();
    if count <= MAX_DEFINITIONS {
        return Ok(());
    }
    let message = format!("has {count} definitions of {MAX_DEFINITIONS}; send them in parts");
    Err(refused(vec![Fault::new("body", message)]))
}

fn refused(faults: Vec<Fault>) -> Problem {
    Problem::with_faults(Code::InvalidDefinition, faults)
}

fn read<N: PartialEq, P, E: std::fmt::Display>(
    kind: &str,
    table: &Raw,
    name_of: impl Fn(&str) -> Result<N, E>,
    parse: impl Fn(&Raw) -> Result<P, Vec<Fault>>,
    into: &mut Vec<(N, P)>,
    faults: &mut Vec<Fault>,
) {
    let Raw::Table(definitions) = table else {
        let message = format!("is {}; use an object of names", shown(table));
        faults.push(Fault::new(kind, message));
        return;
    };
    let whole = |message: String| Fault {
        path: Vec::new(),
        message,
    };
    let mut known = BTreeSet::new();
    for (text, attributes) in definitions {
        if faults.len() > MAX_FAULTS {
            return;
        }
        let name = &text[..text.floor_char_boundary(MAX_PATH)];
        let under = |fault: Fault| fault.under(&[kind, name]);
        if !known.insert(text) {
            faults.push(under(whole("is given twice; remove one".to_owned())));
            continue;
        }
        match (name_of(text), parse(attributes)) {
            (Ok(name), Ok(patch)) => into.push((name, patch)),
            (name, patch) => {
                let bad_name = name.err().map(|error| whole(error.to_string()));
                let bad = bad_name.into_iter().chain(patch.err().unwrap_or_default());
                faults.extend(bad.map(under));
            }
        }
    }
}
