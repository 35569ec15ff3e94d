//! The handlers for the action buttons on a queue's page.

use std::sync::Arc;

use axum::extract::{FromRequest, FromRequestParts as _, Request};
use axum::response::Response;
use oncue_core::code::Code;
use oncue_core::definition::{QueuePatch, Raw, TriggerType};
use oncue_core::names::{ManagerName, QueueName};
use oncue_manager::contract::home::MoveOrder;
use oncue_server::web::{App, IdPath, Payload, Problem, QueuePath};

use super::form::{Form, back, confirmed, return_path};
use super::format;
use super::page::{PageError, PageResult};
use super::viewer::Viewer;

/// An extractor for POST requests from the buttons on a queue's page. It provides the user, the
/// queue named in the URL path, and the submitted form.
pub(super) struct OnQueue {
    pub(super) viewer: Viewer,
    pub(super) queue: QueueName,
    pub(super) form: Arc<Form>,
    /// The raw request body. Holding it keeps the form's size counted against the server's memory
    /// limit for request bodies.
    pub(super) payload: Payload,
}

impl FromRequest<App> for OnQueue {
    type Rejection = PageError;

    async fn from_request(request: Request, server: &App) -> Result<Self, PageError> {
        let (mut parts, body) = request.into_parts();
        let QueuePath(queue) = QueuePath::from_request_parts(&mut parts, server).await?;
        let viewer = Viewer::from_request_parts(&mut parts, server).await?;
        let (form, payload) = Form::read(Request::from_parts(parts, body), server).await?;
        Ok(Self {
            viewer,
            queue,
            form: Arc::new(form),
            payload,
        })
    }
}

impl OnQueue {
    /// Returns whether a boolean form field was submitted as `true`. The `state` argument is the
    /// field's name.
    fn asks_for(&self, state: &str) -> bool {
        self.form.text(state) == "true"
    }

    /// Redirects to the queue's page, which shows the action's result.
    pub(super) fn back<E: Into<PageError>>(&self, done: Result<String, E>) -> Response {
        let path = format!("/queues/{}", self.queue);
        back(&self.viewer, &path, done.map_err(Into::into))
    }
}

/// Handles the button that turns a queue's trigger on or off.
pub(super) async fn trigger(it: OnQueue) -> Response {
    let queue = &it.queue;
    let on = it.asks_for("on");
    let done = it.viewer.queues().trigger(queue, on).await;
    it.back(done.map(|view| trigger_notice(queue.as_str(), on, view.attributes.trigger)))
}

/// Returns the success message shown after a queue's trigger control is turned on or off. The
/// setting can be changed even if the queue has no trigger, in which case the message points that
/// out.
fn trigger_notice(queue: &str, on: bool, trigger: TriggerType) -> String {
    let word = if on { "on" } else { "off" };
    if trigger == TriggerType::None {
        format!(
            "The trigger-control attribute of \"{queue}\" is now {word}. This setting has no \
             effect, because the queue has no trigger."
        )
    } else {
        format!("The trigger of \"{queue}\" is {word}.")
    }
}

/// Pauses or resumes the queue.
pub(super) async fn pause(it: OnQueue) -> Response {
    let queue = &it.queue;
    let paused = it.asks_for("paused");
    let done = it.viewer.queues().pause(queue, paused).await;
    let notice = match done {
        Ok(_) if paused => Ok(format!(
            "Queue \"{queue}\" is paused. No tasks start for it, and AMQP clients receive none of \
             its messages."
        )),
        Ok(_) => Ok(resume_notice(&it.viewer, queue).await),
        Err(problem) => Err(problem),
    };
    it.back(notice)
}

/// Returns the success message shown after a queue is resumed. If another pause still applies, such
/// as a pause of the whole host, the message says so.
async fn resume_notice(viewer: &Viewer, queue: &QueueName) -> String {
    // The queue's status reports only the first reason why the queue is blocked, so it could miss a
    // pause. The `not-paused` trigger condition is checked instead.
    let resumed_itself = format!("Queue \"{queue}\" is no longer paused itself");
    let Ok((explained, _)) = viewer.queues().explain(queue, true, false).await else {
        return format!("{resumed_itself}.");
    };
    let mut conditions = explained.conditions.iter();
    match conditions.find(|it| it.name == "not-paused" && !it.holds) {
        Some(pause) => format!("{resumed_itself}, but {}.", pause.value),
        None => format!("Queue \"{queue}\" is resumed."),
    }
}

/// Handles the buttons that enable or disable getting messages from a queue, or putting messages on
/// it.
pub(super) async fn enable(it: OnQueue) -> Response {
    let done = alter(&it.viewer, &it.queue, &it.form).await;
    it.back(done)
}

async fn alter(viewer: &Viewer, queue: &QueueName, form: &Form) -> Result<String, PageError> {
    let named = ["get", "put"]
        .into_iter()
        .find_map(|what| Some((what, form.get(what)?)));
    let Some((what, on)) = named else {
        let detail = "nothing was done: the submitted form does not say whether to enable or \
            disable gets or puts on the queue; reload the page and try again";
        return Err(Problem::new(Code::InvalidParameter, detail).into());
    };
    let word = if on == "true" { "enabled" } else { "disabled" };
    let raw = Raw::Table(vec![(what.to_owned(), Raw::Text(word.to_owned()))]);
    let patch = QueuePatch::parse(&raw)
        .map_err(|faults| Problem::with_faults(Code::InvalidDefinition, faults))?;
    viewer.definitions().alter_queue(queue, patch).await?;
    let scope = match viewer.queues().home(queue).await {
        Ok(home) if !home.is_here => {
            " at this queue manager only. The setting is unchanged on the \
            queue manager that stores the queue"
        }
        _ => "",
    };
    Ok(format!("{what} is {word} for \"{queue}\"{scope}."))
}

/// Starts moving the queue to another queue manager, or cancels a move.
pub(super) async fn move_home(it: OnQueue) -> Response {
    let to = match ManagerName::new(it.form.text("to")) {
        Ok(to) => to,
        Err(error) => return it.back(Err(Problem::from(error))),
    };

    let order = MoveOrder {
        to,
        leave_state: it.asks_for("leave-state"),
        reuse_state: it.asks_for("reuse-state"),
        allow_reorder: false,
        force: false,
    };
    let done = it.viewer.queues().move_home(&it.queue, order).await;
    it.back(done.map(|view| format!("Queue \"{}\": {}.", view.queue, view.sentence)))
}

/// Removes all messages from the queue, if the user typed its name to confirm.
pub(super) async fn clear(it: OnQueue) -> Response {
    let queue = &it.queue;
    if let Err(error) = confirmed(&it.form, queue.as_str()) {
        return it.back(Err(error));
    }
    let done = it.viewer.queues().clear(queue).await;

    let notice = |count| format!("{} removed from \"{queue}\".", format::of(count, "message"));
    it.back(done.map(notice))
}

/// Makes a message available for delivery immediately. The message may be delayed, or parked (set
/// aside after failing).
pub(super) async fn release(id: Result<IdPath, Problem>, it: OnQueue) -> PageResult {
    let IdPath(id) = id?;
    let done = it.viewer.messages().release(&it.queue, id).await;
    let note = "It can be delivered now, unless it must wait for earlier messages of its message \
        group.";
    let done = done.map(|()| format!("Message {id} is released. {note}"));
    let list = format!("/queues/{}/messages", it.queue);
    let path = return_path(&it.form, &list);
    Ok(back(&it.viewer, path, done.map_err(Into::into)))
}

/// Permanently deletes a message, if the user typed `remove` to confirm.
pub(super) async fn remove(id: Result<IdPath, Problem>, it: OnQueue) -> PageResult {
    let IdPath(id) = id?;
    let list = format!("/queues/{}/messages", it.queue);
    if let Err(error) = confirmed(&it.form, "remove") {
        return Ok(back(&it.viewer, &format!("{list}/{id}"), Err(error)));
    }
    let done = it.viewer.messages().remove(&it.queue, id).await;
    let done = done.map(|()| format!("Message {id} is removed."));
    Ok(back(&it.viewer, &list, done.map_err(Into::into)))
}

/// Pauses or resumes the host.
pub(super) async fn pause_host(viewer: Viewer, form: Form) -> Response {
    let paused = form.text("paused") == "true";
    let done = viewer.host().pause(paused).await;
    let word = if paused {
        "paused. No tasks start, and AMQP clients receive no messages."
    } else {
        "resumed. Any queue or process that was paused separately stays paused."
    };
    let done = done.map(|_| format!("The host is {word}"));
    back(&viewer, return_path(&form, "/"), done.map_err(Into::into))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_without_a_trigger_is_not_reported_as_triggered() {
        let notice = trigger_notice("q", true, TriggerType::None);
        assert!(notice.ends_with("the queue has no trigger."), "{notice}");
    }
}
