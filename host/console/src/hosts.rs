//! The hosts page, which lists the hosts of a shared store and the history of failovers.

use askama::Template;
use oncue_manager::contract::hosts::{HostRole, HostView, HostsView, TakeoverView};

use super::format;
use super::frame::Frame;
use super::page::{PageResult, page};
use super::params::Params;
use super::viewer::Viewer;

#[derive(Template)]
#[template(path = "hosts.html")]
struct HostsPage {
    frame: Frame,
    view: HostsView,
}

impl HostsPage {
    fn tone(host: &HostView) -> &'static str {
        match host.role {
            HostRole::Owner => "live",
            HostRole::Follower if host.can_take_over => "good",
            HostRole::Follower => "warn",
            HostRole::Silent => "bad",
        }
    }

    fn state(host: &HostView) -> String {
        match (host.role, &host.trouble) {
            (HostRole::Owner, _) => "serves the queues".to_owned(),
            (HostRole::Follower, None) => "can take over".to_owned(),
            (HostRole::Follower, Some(why)) => format!("cannot take over: {why}"),
            (HostRole::Silent, _) => format!("no contact for {}", format::age(host.heard_age)),
        }
    }

    fn lag(host: &HostView) -> String {
        host.lag.map(format::duration).unwrap_or_default()
    }

    fn clock(host: &HostView) -> String {
        let sign = if host.clock_offset < 0 { '−' } else { '+' };
        format!(
            "{sign}{}",
            format::duration(host.clock_offset.unsigned_abs())
        )
    }

    fn time(takeover: &TakeoverView) -> String {
        format::moment(takeover.time)
    }
}

pub(super) async fn show(viewer: Viewer, params: Params) -> PageResult {
    page(&HostsPage {
        frame: Frame::new(&viewer, "/hosts", &params).await?,
        view: viewer.host().hosts(false).await?,
    })
}
