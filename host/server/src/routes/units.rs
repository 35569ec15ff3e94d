//! Units of work: puts to many queues, all or none.

use std::collections::BTreeSet;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use oncue_access::identity::Right;
use oncue_core::code::Code;
use oncue_manager::api::Repeatable;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::RouteResult;
use crate::app::App;
use crate::auth::Who;
use crate::error::Problem;
use crate::extract::{Fields, Query, refuse_headers};
use crate::openapi::{Absent, Common, Conflict, Full, WithBody};
use crate::wire::unit::{self, PutAnswerJson, UnitAnswerJson, UnitSchema};

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default().routes(routes!(put_unit))
}

/// Puts messages to many queues, all or none. Answered when they are durable. A put under an
/// idempotency key that was used before is not made again: it answers with the first one's id.
#[utoipa::path(
    post, path = "/v1/units", tag = "messages",
    params(("idempotency-key" = Option<String>, Header,
        description = "Makes a repeat of the same puts in the same order harmless")),
    request_body = UnitSchema,
    responses(
        (status = 201, description = "Every message is durable", body = UnitAnswerJson),
        Common, Absent, Conflict, Full, WithBody
    )
)]
async fn put_unit(
    State(app): State<App>,
    who: Who,
    query: Query,
    headers: HeaderMap,
    repeatable: Option<Extension<Repeatable>>,
    fields: Fields,
) -> RouteResult<(StatusCode, Json<UnitAnswerJson>)> {
    query.nothing()?;
    refuse_headers(&headers, |_| true, "give it as a field of each put")?;
    let puts = fields.parse(move |raw| {
        unit::read(&raw)
            .and_then(|puts| unit::with_key(puts, &headers))
            .map_err(|faults| Problem::with_faults(Code::InvalidMessage, faults))
    });
    let puts = puts.await?;
    for put in &puts {
        who.must(Right::Put, &put.queue)?;
    }
    let mut transmitted = Vec::new();
    if app.handle.has_homes() {
        let queues = Vec::from_iter(BTreeSet::from_iter(
            puts.iter().map(|put| put.queue.clone()),
        ));
        app.handle.wait_for_switch(&queues).await;
        let at_home = |queue| Some(format!("{queue}@{}", app.handle.home_elsewhere(queue)?));
        transmitted.extend(queues.iter().filter_map(at_home));
    }
    let answers = match repeatable {
        Some(Extension(request)) => {
            app.handle
                .put_repeatable(puts, who.putter(), request)
                .await?
        }
        None => app.handle.put(puts, who.putter()).await?,
    };
    let puts = answers
        .into_iter()
        .map(|put| PutAnswerJson {
            id: put.id.to_string(),
            repeated: put.repeated,
        })
        .collect();
    Ok((
        StatusCode::CREATED,
        Json(UnitAnswerJson { puts, transmitted }),
    ))
}
