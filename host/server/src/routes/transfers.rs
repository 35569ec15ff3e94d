//! Where the channels of other queue managers deliver.

use std::sync::Arc;
use std::time::Duration;

use axum::body::BodyDataStream;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{Method, header};
use axum::response::{IntoResponse as _, Response};
use oncue_access::identity::Right;
use oncue_access::quota::{Holder, Pool};
use oncue_core::code::Code;
use oncue_manager::contract::channel::{MAX_REQUEST_BYTES, SenderRights};
use oncue_manager::contract::link::MEDIA_TYPE;
use oncue_manager::contract::status::VisibleQueues;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::RouteResult;
use crate::app::{App, ServerOptions};
use crate::auth::Who;
use crate::error::Problem;
use crate::extract::{Payload, Query, named_length};
use crate::openapi::{Common, Conflict, Unprocessable, WithBody};
use crate::wire::cloud_event::is_type;

pub(crate) const PATH: &str = oncue_net::client::TRANSFERS_PATH;

/// Bytes a second at which a large batch must arrive.
const MIN_PACE: u64 = 256 << 10;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default().routes(routes!(receive_batch))
}

/// Takes a numbered batch from another queue manager's channel. Only hosts call it.
///
/// Body and answer are binary and of the same media type. A repeat is harmless. Messages for a
/// queue that the token does not cover become dead letters.
#[utoipa::path(
    post, path = "/v1/transfers", tag = "channels",
    responses(
        (status = 200, description = "Where the receiver stands", body = Vec<u8>,
            content_type = MEDIA_TYPE),
        Common, Conflict, Unprocessable, WithBody
    )
)]
async fn receive_batch(
    State(app): State<App>,
    who: Who,
    query: Query,
    request: Request,
) -> RouteResult<Response> {
    query.nothing()?;
    let (parts, body) = request.into_parts();
    let content_type = parts.headers.get(header::CONTENT_TYPE);
    if !content_type.is_some_and(|given| is_type(given.as_bytes(), MEDIA_TYPE)) {
        let detail = format!(
            "content-type is not {MEDIA_TYPE}; only channels post here, and applications put to \
             QUEUE@MANAGER"
        );
        return Err(Problem::new(Code::UnsupportedMediaType, detail));
    }
    let payload = if LargeBatches::takes(&app.options, &parts) {
        let (holder, mut body) = (Holder::of(&who.0), body.into_data_stream());
        app.large_batches
            .read(&app.options, holder, &parts, &mut body)
            .await?
    } else {
        Payload::read(&app, &parts, body).await?
    };
    let (sender, of_clients) = (Arc::clone(&who.0), [Right::Put, Right::Get, Right::Browse]);
    let rights = SenderRights {
        identity: who.putter(),
        manager: who.0.grants.sends_as.clone(),
        forwards: VisibleQueues::by(move |queue| {
            of_clients.iter().all(|right| sender.may_on(*right, queue))
        }),
        queues: VisibleQueues::by(move |queue| who.0.may_on(Right::Transfer, queue)),
    };
    let answer = app
        .handle
        .receive_batch(rights, payload.bytes.clone())
        .await?;
    Ok(([(header::CONTENT_TYPE, MEDIA_TYPE)], answer).into_response())
}

/// Memory for batches above `body-limit`. The sender has accepted their messages, so a refusal
/// would block its channel for good. They take nothing of the memory that puts need.
pub(crate) struct LargeBatches(Arc<Pool>);

impl LargeBatches {
    pub(crate) fn new(options: &ServerOptions) -> Self {
        Self(Pool::new(
            options.body_memory,
            "bytes for large batches",
            Some("body-limit"),
        ))
    }

    /// Whether the request is such a batch, from somebody who may send one.
    pub(crate) fn takes(options: &ServerOptions, parts: &Parts) -> bool {
        let is_large = |length| length > options.body_limit as u64 && length <= MAX_REQUEST_BYTES;
        let sender = || {
            options
                .security
                .access
                .peek(crate::credentials::bearer(&parts.headers))
        };
        parts.uri.path() == PATH
            && parts.method == Method::POST
            && named_length(&parts.headers).is_some_and(is_large)
            && sender().is_some_and(|sender| sender.may_somewhere(Right::Transfer))
    }

    pub(crate) async fn read(
        &self,
        options: &ServerOptions,
        holder: Holder,
        parts: &Parts,
        body: &mut BodyDataStream,
    ) -> Result<Payload, Problem> {
        let length = named_length(&parts.headers).unwrap_or_default();
        let wider = ServerOptions {
            body_limit: usize::try_from(length).unwrap_or(options.body_limit),
            body_time: options.body_time + Duration::from_secs(length / MIN_PACE),
            ..options.clone()
        };
        Payload::buffer(&wider, self.0.share(holder), parts, body).await
    }
}
