//! Channels to other queue managers, and the managers that send to this one.

use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::{get, post};
use oncue_access::identity::Right;
use oncue_core::code::Code;
use oncue_core::names::QueueName;
use oncue_manager::contract::channel::{ChannelView, ChannelsView, SenderView};

use super::form::{Form, back};
use super::format;
use super::frame::Frame;
use super::page::{PageResult, page};
use super::params::Params;
use super::viewer::Viewer;
use crate::app::App;
use crate::error::Problem;
use crate::extract::ChannelPath;
use crate::routes::channels;

const PATH: &str = "/channels";

type Named = Result<ChannelPath, Problem>;

pub(super) fn routes() -> Router<App> {
    Router::new()
        .route(PATH, get(list))
        .route("/channels/{channel}/stop", post(stop))
        .route("/channels/{channel}/start", post(start))
        .route("/channels/{channel}/ping", post(ping))
}

#[derive(Template)]
#[template(path = "channels.html")]
struct ChannelsPage {
    frame: Frame,
    view: ChannelsView,
    operates: bool,
}

impl ChannelsPage {
    fn tone(channel: &ChannelView) -> &'static str {
        match channel.state {
            "running" => "live",
            "retrying" => "warn",
            "stopped" => "bad",
            _ => "calm",
        }
    }

    /// The last step of each action's path, and its button.
    fn actions(channel: &ChannelView) -> [(&'static str, &'static str); 2] {
        match channel.state {
            "stopped" => [("ping", "Ping"), ("start", "Start")],
            "retrying" => [("start", "Try now"), ("stop", "Stop")],
            _ => [("ping", "Ping"), ("stop", "Stop")],
        }
    }

    fn figures(channel: &ChannelView) -> [(&'static str, String); 3] {
        let in_doubt = channel.in_doubt.map(|batch| batch.messages);
        [
            ("Lag", channel.lag.map(format::duration).unwrap_or_default()),
            ("In doubt", in_doubt.map(format::number).unwrap_or_default()),
            ("Last batch", format::number(channel.last_batch)),
        ]
    }

    fn received(sender: &SenderView) -> String {
        format::moment(sender.last_received)
    }
}

async fn list(State(app): State<App>, viewer: Viewer, params: Params) -> PageResult {
    let mut view = channels::all(&app).await?;
    view.channels.sort_by_key(|it| it.detail.is_none());
    page(&ChannelsPage {
        frame: Frame::new(&app, PATH, &params, &viewer).await?,
        view,
        operates: viewer.may(Right::Operate),
    })
}

/// A link to another manager's queue leads to the channel.
pub(super) fn instead_of(queue: &QueueName, viewer: &Viewer) -> Option<Response> {
    let manager = queue.manager().filter(|_| viewer.may_open(PATH))?;
    Some(Redirect::to(&format!("{PATH}#c-{manager}")).into_response())
}

/// The name of the channel whose transmission queue this is.
pub(super) fn emptying(
    app: &App,
    queue: &QueueName,
    viewer: &Viewer,
) -> Result<Option<String>, Problem> {
    let mut channels = app.handle.channels()?.channels.into_iter();
    let found = channels.find(|it| it.transmission_queue == *queue && viewer.may_open(PATH));
    Ok(found.map(|it| it.name.to_string()))
}

async fn stop(State(app): State<App>, name: Named, _form: Form) -> PageResult {
    let done = app.handle.stop_channel(name?.0).await;
    let said = done.map(|it| format!("Channel \"{}\" is stopped; its messages wait.", it.name));
    Ok(back(&app, PATH, said.map_err(Into::into)))
}

async fn start(State(app): State<App>, name: Named, _form: Form) -> PageResult {
    let done = app.handle.start_channel(name?.0).await;
    let said = done.map(|it| format!("Channel \"{}\" is started.", it.name));
    Ok(back(&app, PATH, said.map_err(Into::into)))
}

async fn ping(State(app): State<App>, name: Named, _form: Form) -> PageResult {
    let said = channels::ping(&app, name?.0).await.and_then(|view| {
        let answered = format!("\"{}\" answered in {} ms", view.name, view.round_trip);
        match view.mismatch.as_ref().or(view.failing.first()) {
            None => Ok(answered + "."),
            Some(why) => Err(Problem::new(
                Code::ChannelFailed,
                format!("{answered}, but {why}"),
            )),
        }
    });
    Ok(back(&app, PATH, said.map_err(Into::into)))
}
