//! The handlers for the buttons that redrive or discard dead letters.

use std::str::FromStr;

use axum::Extension;
use axum::response::Response;
use oncue_access::identity::Right;
use oncue_core::code::Code;
use oncue_core::message::MessageId;
use oncue_core::time::Timestamp;
use oncue_manager::api::{DeadLetterFilter, DeadLettersDone, MAX_REDRIVE};
use oncue_server::web::{Client, Problem};
use oncue_service::Operation;

use super::dead_letters::{DeadLetterQuery, PATH};
use super::form::{Form, back, confirmed};
use super::format;
use super::page::PageError;
use super::viewer::Viewer;

/// Returns the dead letters that a form selects: the checked rows, or all that match the filter.
fn selection(
    viewer: &Viewer,
    form: &Form,
) -> Result<(DeadLetterQuery, DeadLetterFilter), PageError> {
    let asked = DeadLetterQuery::of(form)?;
    viewer.name_object(asked.queue.as_str());
    let mut filter = asked.filter();
    let scope = form.text("scope");
    if scope != "picked" && scope != "all" {
        let detail = "nothing was done: the form's \"scope\" must be \"picked\" or \"all\"; reload \
                      the page and use one of its buttons";
        return Err(Problem::new(Code::InvalidParameter, detail).into());
    }
    if scope == "picked" {
        let ids: Result<Vec<MessageId>, _> = form.all("id").map(str::parse).collect();
        filter.ids = ids.map_err(|error| Problem::new(Code::InvalidParameter, error))?;
        if filter.ids.is_empty() {
            let detail = "nothing was done: no dead letter is selected";
            return Err(Problem::new(Code::InvalidParameter, detail).into());
        }
    }
    Ok((asked, filter))
}

/// Moves the selected dead letters back to their source queues.
pub(super) async fn redrive(
    viewer: Viewer,
    client: Option<Extension<Client>>,
    form: Form,
) -> Response {
    let after = page_after(&viewer, &form);
    let mark = if after.contains('?') { '&' } else { '?' };
    let after = format!("{after}{mark}redriven={}", viewer.now().0);
    let done = async {
        let (asked, filter) = selection(&viewer, &form)?;
        let client = client.map(|Extension(client)| client.0);
        let done = viewer
            .dead_letters()
            .redrive(&asked.queue, &filter, client)
            .await?;
        Ok(result_notice(done, "went back to the source queue"))
    };
    back(&viewer, &after, done.await)
}

/// Permanently deletes the selected dead letters, if the user typed `discard` to confirm.
pub(super) async fn discard(viewer: Viewer, form: Form) -> Response {
    let done = async {
        let (asked, mut filter) = selection(&viewer, &form)?;
        confirmed(&form, "discard")?;
        if filter.ids.is_empty() {
            filter.failed_before = safeguard(&form, "failed-before")?.map(Timestamp);
            filter.listing = safeguard(&form, "listing")?;
        }
        let done = viewer.dead_letters().discard(&asked.queue, &filter).await?;
        let mut notice = result_notice(done, "permanently discarded");
        if filter.failed_before.is_some() {
            notice.push_str(" Any messages that failed after the page's last update were kept.");
        }
        Ok(notice)
    };
    back(&viewer, &page_after(&viewer, &form), done.await)
}

/// Parses the hidden numeric field `name` of the form for discarding dead letters. These fields
/// limit the deletion to the messages that the page showed.
///
/// An invalid value is an error, because ignoring it could delete messages that the user has not
/// seen.
fn safeguard<T: FromStr>(form: &Form, name: &str) -> Result<Option<T>, PageError> {
    let value = form.number::<T>(name);
    if value.is_none() && form.is_on(name) {
        let detail = format!(
            "nothing was done, because the page sent an invalid hidden field (\"{name}\"); reload \
             the page and try again"
        );
        return Err(Problem::new(Code::InvalidParameter, detail).into());
    }
    Ok(value)
}

/// Returns the notice that reports the result of a redrive or discard.
fn result_notice(done: DeadLettersDone, what: &str) -> String {
    let stayed = match done.stayed.saturating_sub(done.held_back) {
        0 => String::new(),
        count if done.skips.is_empty() => format!(
            " {} stayed, because a task or consumer is using the message.",
            format::number(count)
        ),
        _ => {
            let reasons = done.skips_by_reason().into_iter().map(|(reason, count)| {
                let (count, why) = (format::number(count), reason.explanation());
                format!(" {count} stayed: {why}.")
            });
            reasons.collect::<String>()
        }
    };
    let held_back = match done.held_back {
        0 => String::new(),
        count => format!(
            " {} stayed, because an older dead letter of the same message group is on another \
             queue, was skipped, or has failed again. Redrive the older dead letter first, or run \
             \"oncue dlq redrive\", which covers all queues.",
            format::number(count)
        ),
    };
    let compiling = done.compiling.iter().map(|plugin| {
        format!(
            " The next version of plugin \"{plugin}\" is still being compiled, so the previous \
             version handles the redriven messages meanwhile."
        )
    });
    let quarantined = done.quarantined.iter().map(|plugin| {
        format!(
            " The host refused to load the latest version of plugin \"{plugin}\", so the previous \
             version handles the redriven messages."
        )
    });
    let skipped = [(done.expired, "expired"), (done.resent, "already resent")];
    let skipped = skipped.into_iter().filter(|(count, _)| *count > 0);
    let skipped = skipped.map(|(count, why)| {
        let count = format::number(count);
        format!(
            " {count} skipped as {why}; to deliver a skipped message anyway, open it and \
            use \"Edit and send again\"."
        )
    });
    let skipped: String = skipped.collect();
    let plugins: String = compiling.chain(quarantined).collect();
    let letters = format::of(done.done, "dead letter");
    let limit = if done.done + done.stayed >= MAX_REDRIVE as u64 {
        let max = format::number(MAX_REDRIVE as u64);
        format!(" One request covers at most {max} dead letters, so more may remain.")
    } else {
        String::new()
    };
    format!("{letters} {what}.{limit}{stayed}{held_back}{skipped}{plugins}")
}

/// Returns the URL to redirect to after a redrive or discard.
///
/// This is normally the dead letters page, with the form's filter. A caller may be allowed to
/// redrive but not to view that page. Such a caller is sent to the queue's page or to the overview.
fn page_after(viewer: &Viewer, form: &Form) -> String {
    let may_list = viewer.may_open(Operation::BrowseDeadLetters);
    match DeadLetterQuery::of(form) {
        Ok(asked) if may_list && viewer.may_on(Right::Browse, &asked.queue) => asked.here(PATH, ""),
        Ok(asked) if viewer.may_on(Right::Operate, &asked.queue) => {
            format!("/queues/{}", asked.queue)
        }
        Err(_) if may_list => PATH.to_owned(),
        _ => "/".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_reports_that_the_limit_was_reached() {
        for (stayed, is_limited) in [(0, false), (1, true)] {
            let done = DeadLettersDone {
                done: MAX_REDRIVE as u64 - 1,
                stayed,
                ..DeadLettersDone::default()
            };
            let notice = result_notice(done, "discarded");
            assert_eq!(notice.contains("more may remain"), is_limited, "{notice}");
        }
    }
}
