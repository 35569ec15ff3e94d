//! Channels to other queue managers: define, watch, stop, start, reset, ping.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, Json};
use oncue_core::code::Code;
use oncue_core::definition::{ChannelPatch, Fault, Raw};
use oncue_core::names::ManagerName;
use oncue_manager::contract::channel::{ChannelsView, PingView, ResetChoice};
use serde_json::Value;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::queues::defined;
use super::{RouteResult, json};
use crate::app::App;
use crate::asked::AuditDetail;
use crate::auth::{Who, sight};
use crate::content::off_the_loop;
use crate::error::Problem;
use crate::extract::{ChannelPath, Fields, NoBody, Query, SenderPath};
use crate::openapi::{Absent, Common, Conflict, Unprocessable, WithBody};
use crate::wire::fields::text;
use crate::wire::schema::ChannelAttributesSchema;
use crate::wire::schema::channels::{
    ChannelSchema, ChannelsSchema, PingSchema, ResetSchema, SenderSchema,
};

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(list_channels))
        .routes(routes!(
            define_channel,
            show_channel,
            alter_channel,
            delete_channel
        ))
        .routes(routes!(stop_channel))
        .routes(routes!(start_channel))
        .routes(routes!(reset_channel))
        .routes(routes!(ping_channel))
        .routes(routes!(release_sender))
}

fn patch(raw: Raw) -> RouteResult<ChannelPatch> {
    ChannelPatch::parse(&raw)
        .map_err(|faults| Problem::with_faults(Code::InvalidDefinition, faults))
}

/// Both directions. Their ages are read from the store.
pub(crate) async fn all(app: &App) -> RouteResult<ChannelsView> {
    let handle = app.handle.clone();
    Ok(off_the_loop(move || handle.channels()).await??)
}

/// The channels of this queue manager, and the managers that send to it; up to 1 000 of each.
#[utoipa::path(
    get, path = "/v1/channels", tag = "channels",
    responses((status = 200, description = "Both, by name", body = ChannelsSchema), Common)
)]
async fn list_channels(State(app): State<App>, query: Query) -> RouteResult<Json<Value>> {
    query.nothing()?;
    json(&all(&app).await?)
}

/// Makes a channel with its transmission queue, or lays attributes over one that is there.
#[utoipa::path(
    put, path = "/v1/channels/{channel}", tag = "channels",
    params(("channel" = String, Path, description = "The queue manager that it reaches")),
    request_body(content = Option<ChannelAttributesSchema>, description = "A new one needs `url`"),
    responses(
        (status = 200, description = "The channel was there", body = ChannelSchema),
        (status = 201, description = "The channel was made", body = ChannelSchema,
            headers(("location" = String, description = "The channel's path"))),
        Common, WithBody, Conflict, Unprocessable
    )
)]
async fn define_channel(
    State(app): State<App>,
    ChannelPath(name): ChannelPath,
    query: Query,
    fields: Fields,
) -> RouteResult<Response> {
    query.nothing()?;
    let location = format!("/v1/channels/{name}");
    let patch = fields.parse(patch).await?;
    let (view, made) = app.handle.define_channel(name, patch).await?;
    defined(json(&view)?, made, &location)
}

/// One channel: its state, what waits, what is in doubt.
#[utoipa::path(
    get, path = "/v1/channels/{channel}", tag = "channels",
    params(("channel" = String, Path, description = "The queue manager that it reaches")),
    responses((status = 200, description = "The channel", body = ChannelSchema), Common, Absent)
)]
async fn show_channel(
    State(app): State<App>,
    ChannelPath(name): ChannelPath,
    query: Query,
) -> RouteResult<Json<Value>> {
    query.nothing()?;
    json(&off_the_loop(move || app.handle.channel(&name)).await??)
}

/// Alters a channel; null gives an attribute its default.
#[utoipa::path(
    patch, path = "/v1/channels/{channel}", tag = "channels",
    params(("channel" = String, Path, description = "The queue manager that it reaches")),
    request_body(content = Option<ChannelAttributesSchema>, description = "Empty changes nothing"),
    responses(
        (status = 200, description = "The channel now", body = ChannelSchema),
        Common, Absent, WithBody, Conflict, Unprocessable
    )
)]
async fn alter_channel(
    State(app): State<App>,
    ChannelPath(name): ChannelPath,
    query: Query,
    fields: Fields,
) -> RouteResult<Json<Value>> {
    query.nothing()?;
    let patch = fields.parse(patch).await?;
    json(&app.handle.alter_channel(name, patch).await?)
}

/// Deletes a channel and its transmission queue, which must be empty.
#[utoipa::path(
    delete, path = "/v1/channels/{channel}", tag = "channels",
    params(("channel" = String, Path, description = "The queue manager that it reaches")),
    responses((status = 204, description = "Deleted"), Common, Absent, Conflict)
)]
async fn delete_channel(
    State(app): State<App>,
    ChannelPath(name): ChannelPath,
    query: Query,
) -> RouteResult<StatusCode> {
    query.nothing()?;
    app.handle.delete_channel(name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Stops a channel until it is started, over restarts too. Puts go on, and wait.
#[utoipa::path(
    post, path = "/v1/channels/{channel}/stop", tag = "channels",
    params(("channel" = String, Path, description = "The queue manager that it reaches")),
    responses((status = 200, description = "The channel now", body = ChannelSchema), Common, Absent)
)]
async fn stop_channel(
    State(app): State<App>,
    ChannelPath(name): ChannelPath,
    Who(identity): Who,
    query: Query,
) -> RouteResult<Json<Value>> {
    query.nothing()?;
    json(&sight::channel(
        &identity,
        app.handle.stop_channel(name).await?,
    ))
}

/// Has a stopped or retrying channel try now. It stops again if the two ends still disagree.
#[utoipa::path(
    post, path = "/v1/channels/{channel}/start", tag = "channels",
    params(("channel" = String, Path, description = "The queue manager that it reaches")),
    responses((status = 200, description = "The channel now", body = ChannelSchema), Common, Absent)
)]
async fn start_channel(
    State(app): State<App>,
    ChannelPath(name): ChannelPath,
    Who(identity): Who,
    query: Query,
) -> RouteResult<Json<Value>> {
    query.nothing()?;
    json(&sight::channel(
        &identity,
        app.handle.start_channel(name).await?,
    ))
}

/// Has a stopped channel go on from where the receiver stands. Read its `detail` first: that says
/// what may be lost or doubled.
#[utoipa::path(
    post, path = "/v1/channels/{channel}/reset", tag = "channels",
    params(
        ("channel" = String, Path, description = "The queue manager that it reaches"),
        ("choice" = String, Query,
            description = "For messages that may have been delivered: `resend` risks doubles, \
                           `set-aside` moves them to the dead-letter queue")
    ),
    responses(
        (status = 200, description = "It goes on", body = ResetSchema),
        Common, Absent, Conflict, WithBody
    )
)]
async fn reset_channel(
    State(app): State<App>,
    ChannelPath(name): ChannelPath,
    Who(identity): Who,
    query: Query,
    _body: NoBody,
) -> RouteResult<(Extension<AuditDetail>, Json<Value>)> {
    let mut choice = None;
    query.read(&["choice"], |_, value| {
        choice = match text(value)? {
            "resend" => Some(ResetChoice::Resend),
            "set-aside" => Some(ResetChoice::SetAside),
            _ => None,
        };
        Ok(())
    })?;
    let Some(choice) = choice else {
        let fault = Fault::new("choice", "must be \"resend\" or \"set-aside\"");
        return Err(Problem::with_faults(Code::InvalidParameter, vec![fault]));
    };
    let mut view = app.handle.reset_channel(name, choice).await?;
    view.channel = sight::channel(&identity, view.channel);
    let audit_detail = match choice {
        ResetChoice::SetAside => AuditDetail::messages(view.set_aside),
        ResetChoice::Resend => AuditDetail::default(),
    };
    Ok((Extension(audit_detail), json(&view)?))
}

/// Tries address, certificate, token, name and numbers. It sends no message. Numbers that disagree
/// stop the channel.
#[utoipa::path(
    post, path = "/v1/channels/{channel}/ping", tag = "channels",
    params(("channel" = String, Path, description = "The queue manager that it reaches")),
    responses(
        (status = 200, description = "It has answered", body = PingSchema),
        Common, Absent, Conflict
    )
)]
async fn ping_channel(
    State(app): State<App>,
    ChannelPath(name): ChannelPath,
    query: Query,
) -> RouteResult<Json<Value>> {
    query.nothing()?;
    json(&ping(&app, name).await?)
}

/// A ping may wait long, and must not hold up a stop or a handover.
pub(crate) async fn ping(app: &App, name: ManagerName) -> RouteResult<PingView> {
    tokio::select! {
        view = app.handle.ping_channel(name) => Ok(view?),
        () = app.stopped() => Err(Problem::new(Code::Draining, "this host is stopping; ask again")),
    }
}

/// Frees a sending manager's name from the token that it is bound to. Its numbers stay.
#[utoipa::path(
    post, path = "/v1/senders/{sender}/release", tag = "channels",
    params(("sender" = String, Path, description = "A queue manager that sends to this one")),
    responses(
        (status = 200, description = "Its next batch binds the name again", body = SenderSchema),
        Common, Absent, Conflict
    )
)]
async fn release_sender(
    State(app): State<App>,
    SenderPath(name): SenderPath,
    query: Query,
) -> RouteResult<Json<Value>> {
    query.nothing()?;
    json(&app.handle.release_sender(&name).await?)
}
