//! Tells open pages when to ask for themselves again: one stream for each page, at most one event
//! in a second.
//!
//! The stream says only *that* something is different. What, the page finds out by asking, so a
//! page that was asleep misses nothing.

use std::convert::Infallible;
use std::time::Duration;

use axum::response::Response;
use axum::response::sse::Event;
use oncue_service::operations::Events;
use tokio::sync::mpsc;

use super::page::PageError;
use super::viewer::Viewer;

/// The shortest time between two events.
const PACE: Duration = Duration::from_secs(1);

/// After so many looks without a change the page is told all the same: ages grow.
const LOOKS: u32 = 5;

/// The stream of a page.
pub(super) async fn watch(viewer: Viewer) -> Result<Response, PageError> {
    let (events, waiter) = viewer.host().events()?;
    // One event may wait: it says the same as any that would follow.
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        tokio::select! {
            () = emit_changes(&viewer, events, &sender) => {}
            _ = waiter.interrupted() => {}

            () = sender.closed() => {}

        }
    });
    Ok(oncue_server::web::events(receiver))
}

/// Looks once in a while, and tells the page when something is different that it may show. That
/// something was committed somewhere is for those who see the whole host.
async fn emit_changes(
    viewer: &Viewer,
    mut events: Events,
    sender: &mpsc::Sender<Result<Event, Infallible>>,
) {
    let mut commits = viewer.host().commits();
    let mut quiet = 0;
    let mut clock = tokio::time::interval(PACE);
    clock.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        clock.tick().await;
        let committed = viewer.host().commits();
        let changed = events.skip_pending() | (committed != commits);
        commits = committed;
        quiet = if changed { 0 } else { quiet + 1 };
        let due = changed || quiet % LOOKS == 0;
        if due
            && sender
                .send(Ok(Event::default().event("changed").data("1")))
                .await
                .is_err()
        {
            return;
        }
    }
}
