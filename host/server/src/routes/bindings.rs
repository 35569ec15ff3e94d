//! Routes that list, add and remove bindings. A binding has no name, so the body identifies it.

use axum::Json;
use oncue_api_types::{BindingChanged, BindingRequest, BindingsPage, parse_binding};
use oncue_core::cursor;
use oncue_core::exchange::{Destination, ExchangeName};
use oncue_core::names::QueueName;
use oncue_manager::contract::routing::BindingFilter;
use oncue_service::{Operation, Session};
use utoipa_axum::routes;

use crate::extract::{Fields, Query};
use crate::openapi::{Absent, Common, Conflict, Unprocessable, WithBody};
use crate::reply::RouteResult;
use crate::routing::Routes;
use crate::wire::fields::text;
use crate::wire::page::Paging;

pub(super) fn routes() -> Routes {
    Routes::default()
        .api(Operation::ListBindings, routes!(list_bindings))
        .api(Operation::AddBinding, routes!(add_binding))
        .api(Operation::RemoveBinding, routes!(remove_binding))
}

/// Lists bindings.
#[utoipa::path(
    get, path = "/v1/bindings", tag = "exchanges",
    params(
        ("exchange" = Option<String>, Query, description = "Only the bindings from this exchange"),
        ("queue" = Option<String>, Query, description = "Only the bindings to this queue"),
        ("cursor" = Option<String>, Query, description = "The previous page's `next` cursor"),
        ("max" = Option<u32>, Query, description = "Page size, 1 to 1000; default 100")
    ),
    responses((status = 200, description = "A page", body = BindingsPage), Common, Absent)
)]
async fn list_bindings(session: Session, query: Query) -> RouteResult<Json<BindingsPage>> {
    let (mut page, mut source, mut queue) = (Paging::default(), None, None);
    query.read(&["exchange", "queue", "cursor", "max"], |name, value| {
        match name {
            "exchange" => {
                let name = ExchangeName::new(text(value)?);
                source = Some(name.map_err(|_too_long| "is too long; use at most 255 bytes")?);
            }
            "queue" => queue = Some(QueueName::new(text(value)?).map_err(|it| it.fact())?),
            _ => page.read(name, value)?,
        }
        Ok(())
    })?;
    if let Some(name) = &source {
        // Without this, a misspelt name would look like an exchange without bindings.
        session.exchanges().show(name)?;
    }
    let filter = BindingFilter {
        source,
        destination: queue.map(Destination::Queue),
    };
    let list = ["bindings", &format!("{filter:?}")];
    let skip: usize = page.after(&list, |it| it.parse().ok())?.unwrap_or(0);
    let mut bindings = session.exchanges().bindings(&filter, skip, page.max + 1)?;
    let has_more = bindings.len() > page.max;
    bindings.truncate(page.max);
    let next = has_more.then(|| cursor::seal(&list, &(skip + page.max).to_string()));
    Ok(Json(BindingsPage { bindings, next }))
}

/// Adds a binding, unless it exists.
///
/// The token also needs the right `put` on the queue, or `publish` on the destination exchange.
#[utoipa::path(
    post, path = "/v1/bindings", tag = "exchanges",
    request_body = BindingRequest,
    responses(
        (status = 200, description = "The binding exists", body = BindingChanged),
        Common, Absent, WithBody, Conflict, Unprocessable
    )
)]
async fn add_binding(
    session: Session,
    query: Query,
    fields: Fields,
) -> RouteResult<Json<BindingChanged>> {
    query.nothing()?;
    let binding = fields.definition(parse_binding).await?;
    let changed = session.exchanges().bind(binding.clone()).await?;
    let warning = session.exchanges().binding_warning(&binding);
    Ok(Json(BindingChanged { changed, warning }))
}

/// Removes a binding, if it exists.
///
/// Give the same key and arguments as when the binding was added. The token needs the same rights
/// as for adding the binding.
#[utoipa::path(
    post, path = "/v1/bindings/remove", tag = "exchanges",
    request_body = BindingRequest,
    responses(
        (status = 200, description = "The binding was removed", body = BindingChanged),
        Common, WithBody, Conflict, Unprocessable
    )
)]
async fn remove_binding(
    session: Session,
    query: Query,
    fields: Fields,
) -> RouteResult<Json<BindingChanged>> {
    query.nothing()?;
    let binding = fields.definition(parse_binding).await?;
    let changed = session.exchanges().unbind(binding).await?;
    Ok(Json(BindingChanged {
        changed,
        warning: None,
    }))
}
