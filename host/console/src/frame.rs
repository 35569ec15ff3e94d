//! The layout shared by all pages: the navigation bar, the host's status and host-wide warnings.

use oncue_access::identity::{Identity, Right};
use oncue_core::names::QueueName;
use oncue_manager::contract::status::StatusView;
use oncue_service::{Operation, Session};

use super::notes::Note;
use super::page::PageError;
use super::params::Params;
use super::viewer::Viewer;
use super::{assets, format};

/// The query parameter that holds the id of the notice to show.
pub(super) const NOTE: &str = "note";

/// The entries of the navigation bar, as (URL path, label, operation). An entry is shown only to
/// callers who may perform its operation.
const SECTIONS: &[(&str, &str, Operation)] = &[
    ("/", "Overview", Operation::ListQueues),
    ("/queues", "Queues", Operation::ListQueues),
    ("/exchanges", "Exchanges", Operation::ListExchanges),
    ("/clients", "Clients", Operation::ListConnections),
    ("/tasks", "Tasks", Operation::ListTasks),
    ("/plugins", "Plugins", Operation::ListPlugins),
    (
        "/dead-letters",
        "Dead letters",
        Operation::BrowseDeadLetters,
    ),
    ("/schedules", "Schedules", Operation::ListSchedules),
    ("/channels", "Channels", Operation::ListChannels),
    ("/databases", "Databases", Operation::ListDatabases),
    ("/ledger", "Ledger", Operation::ShowLedger),
    ("/workers", "Workers", Operation::ListWorkers),
    ("/hosts", "Hosts", Operation::ListHosts),
    ("/tokens", "Tokens", Operation::ListTokens),
    ("/audit", "Audit", Operation::ReadAudit),
];

/// The default queue manager name, which the page header does not show.
const USUAL_NAME: &str = "oncue";

/// The data for the layout shared by all pages.
#[derive(Debug)]
pub(super) struct Frame {
    /// The URL path of the navigation entry that this page belongs to.
    pub(super) section: &'static str,
    /// The navigation entries that the caller may open, as (URL path, label).
    sections: Vec<(&'static str, &'static str)>,
    /// The caller's identity. A queue's name is rendered as a link only if the caller has
    /// permission to open its page.
    identity: Option<Identity>,
    /// The host's status. `None` on error pages and for callers who may not observe the host.
    pub(super) host: Option<Host>,
    /// Whether the page refreshes itself when the host reports a change.
    pub(super) is_live: bool,
    /// The notice that reports the result of the user's last action.
    pub(super) note: Option<Note>,
    /// The CSRF token to include in forms.
    pub(super) csrf: String,
    /// Whether the caller has a login session, in which case the page shows a logout button.
    pub(super) in_session: bool,
}

/// The summary of the host's status shown in the page header.
#[derive(Debug)]
pub(super) struct Host {
    /// The queue manager's name, or `None` if it has the default name.
    pub(super) name: Option<String>,
    pub(super) version: &'static str,
    pub(super) up: String,
    pub(super) dead_letters: u64,
    failing_queues: u64,
    pub(super) warnings: Vec<Warning>,
    /// A sentence that gives the number of active alarms, if there are any.
    pub(super) alarms: Option<String>,
}

/// A host-wide warning shown at the top of every page.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Warning {
    /// Whether the condition is severe, in which case it is shown in red.
    pub(super) bad: bool,
    pub(super) text: String,
}

impl Host {
    fn of(status: &StatusView) -> Self {
        Self {
            name: Some(status.name.clone()).filter(|name| name != USUAL_NAME),
            version: status.version,
            up: format::duration(status.now.since(status.started)),
            dead_letters: status.dead_letters + status.backout_dead_letters,
            failing_queues: status.failing_queues,
            warnings: warnings(status),
            alarms: match status.alarms {
                0 => None,
                1 => Some("1 alarm is raised.".to_owned()),
                alarms => Some(format!("{} alarms are raised.", format::number(alarms))),
            },
        }
    }
}

impl Frame {
    /// Creates the layout for a page in `section`, fetching the host's status if the caller may see
    /// it.
    pub(super) async fn new(
        viewer: &Viewer,
        section: &'static str,
        params: &Params,
    ) -> Result<Self, PageError> {
        let status = if viewer.may(Right::Observe) {
            Some(viewer.host().status().await?)
        } else {
            None
        };
        Ok(Self::with(viewer, section, params, status.as_ref()))
    }

    /// Creates the layout shared by all console pages. If `status` is given, the page header shows
    /// that host status.
    pub(super) fn with(
        viewer: &Viewer,
        section: &'static str,
        params: &Params,
        status: Option<&StatusView>,
    ) -> Self {
        let note = params.number(NOTE);
        let note = note.and_then(|number| viewer.console.notes.take(number));
        let token = viewer.csrf().unwrap_or(viewer.console.csrf.token());
        Self {
            host: status.map(Host::of),
            is_live: true,
            note: note.map(|note| Note {
                done: note.is_ok(),
                text: note.unwrap_or_else(|error| error.text().to_owned()),
            }),
            csrf: token.to_owned(),
            ..Self::bare(section, viewer)
        }
    }

    /// Creates a minimal page layout that has no host status, no flash message and no live updates.
    pub(super) fn bare(section: &'static str, session: &Session) -> Self {
        // Only the login page and error pages are shown to a caller without a name.
        let identity = Some(session.identity()).filter(|it| !it.name.is_empty());
        // A grant on all queues does not cover the built-in dead-letter queue.
        let holder = QueueName::dead_letter();
        let may_browse = identity.is_some_and(|it| it.may_on(Right::Browse, &holder));
        let sections = SECTIONS
            .iter()
            .filter(|(address, _, _)| may_browse || *address != "/dead-letters")
            .filter(|(_, _, operation)| identity.is_some_and(|it| operation.is_open_to(it)));
        Self {
            section,
            sections: sections
                .map(|(address, name, _)| (*address, *name))
                .collect(),
            identity: identity.cloned(),
            host: None,
            is_live: false,
            note: None,
            csrf: session.csrf().unwrap_or_default().to_owned(),
            in_session: session.csrf().is_some(),
        }
    }

    /// Turns off live updates, so that the page does not change while it is being used.
    pub(super) fn without_refresh(self) -> Self {
        Self {
            is_live: false,
            ..self
        }
    }

    /// Returns whether the caller may open the navigation entry with this URL path.
    pub(super) fn may_open(&self, path: &str) -> bool {
        self.sections.iter().any(|(address, _)| *address == path)
    }

    /// Returns whether the caller may open the pages of a queue and of its tasks.
    pub(super) fn sees(&self, queue: &str) -> bool {
        let identity = self.identity.as_ref();
        QueueName::new(queue).is_ok_and(|queue| identity.is_some_and(|it| it.sees(&queue)))
    }

    /// Returns whether the navigation bar has no entries.
    pub(super) fn is_empty(&self) -> bool {
        self.sections.is_empty()
    }

    /// Returns the entries of the navigation bar. Each has a URL path, a label, a flag that marks
    /// the current page, and an optional count to show as a badge.
    pub(super) fn sections(&self) -> Vec<(&'static str, &'static str, bool, Option<String>)> {
        let badge = |address| {
            let count = match address {
                "/dead-letters" => self.host.as_ref()?.dead_letters,
                "/queues" => self.host.as_ref()?.failing_queues,
                _ => 0,
            };
            (count > 0).then(|| format::number(count))
        };
        let sections = self.sections.iter();
        sections
            .map(|(address, name)| (*address, *name, *address == self.section, badge(*address)))
            .collect()
    }

    /// Returns the URL path of a static file.
    #[expect(
        clippy::unused_self,
        reason = "templates reach functions through the frame"
    )]
    pub(super) fn asset(&self, name: &str) -> &'static str {
        assets::address(name)
    }
}

fn warnings(status: &StatusView) -> Vec<Warning> {
    let mut warnings = Vec::new();
    let mut warn = |bad, text: &str| {
        let text = text.to_owned();
        warnings.push(Warning { bad, text });
    };
    match status.store {
        "ok" => {}
        "full" => warn(
            true,
            "The disk is full, so puts are rejected and no tasks start. Free some space, and the \
             store resumes automatically.",
        ),
        "unconfirmed" => warn(
            true,
            "The database is not responding, so puts wait and no tasks start. The store resumes \
             automatically, on this host or another.",
        ),
        "moved" => warn(
            true,
            "This host no longer owns the store. Another host will take over.",
        ),
        "missing" => warn(
            true,
            "The store's directory or its files were deleted, moved or replaced, so puts fail. \
             The running host may still be able to read the data, so try \"oncue backup\" before \
             you stop the host. Then put the store's files back or restore a backup, and restart \
             the host. If the host's log says that the commits were saved, just restart it.",
        ),
        "damaged" => warn(
            true,
            "The store is damaged, so some data cannot be read. See the alarm store-damaged.",
        ),
        "closed" => warn(
            true,
            "The host has shut down its message store, so puts fail until the \
            host restarts.",
        ),
        other => warn(
            true,
            &format!(
                "The store has stopped writing to disk ({other}), so puts fail. Check the disk, \
                 then restart the host."
            ),
        ),
    }
    if status.phase != "running" {
        warn(true, "The host is stopping, so no tasks start.");
    }
    if status.paused {
        warn(
            false,
            "The host is paused, so no tasks start and AMQP clients receive no messages. Puts, \
             and gets over HTTP, still work.",
        );
    }
    warnings
}
