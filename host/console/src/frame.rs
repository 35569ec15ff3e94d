//! What stands around every page: the navigation, the state of the host, what needs a person now.

use oncue_access::identity::Right;
use oncue_manager::contract::status::StatusView;
use oncue_service::{Operation, Session};

use super::notes::Note;
use super::page::PageError;
use super::params::Params;
use super::viewer::Viewer;
use super::{assets, format};

/// The parameter that names a notice.
pub(super) const NOTE: &str = "note";

/// The sections of the navigation: address, name and operation.
const SECTIONS: &[(&str, &str, Operation)] = &[
    ("/", "Overview", Operation::ListQueues),
    ("/queues", "Queues", Operation::ListQueues),
    ("/tasks", "Tasks", Operation::ListTasks),
    ("/plugins", "Plugins", Operation::ListPlugins),
    (
        "/dead-letters",
        "Dead letters",
        Operation::BrowseDeadLetters,
    ),
    ("/schedules", "Schedules", Operation::ListSchedules),
    ("/channels", "Channels", Operation::ListChannels),
    ("/ledger", "Ledger", Operation::ShowLedger),
    ("/workers", "Workers", Operation::ListWorkers),
    ("/hosts", "Hosts", Operation::ListHosts),
    ("/tokens", "Tokens", Operation::ListTokens),
    ("/audit", "Audit", Operation::ReadAudit),
];

/// The name of a queue manager that was given none.
const USUAL_NAME: &str = "oncue";

/// What stands around a page.
#[derive(Debug)]
pub(super) struct Frame {
    /// The section that the page belongs to, by its address.
    pub(super) section: &'static str,
    /// The sections that whoever looks may open.
    sections: Vec<(&'static str, &'static str)>,
    /// The state of the host, for those who may see it; nothing on a page of errors.
    pub(super) host: Option<Host>,
    /// The page asks for itself again when something has changed.
    pub(super) is_live: bool,
    /// What the last action has to say.
    pub(super) note: Option<Note>,
    /// The token of forms.
    pub(super) csrf: String,
    /// The page is seen within a session, which can be ended.
    pub(super) in_session: bool,
}

/// The host in a line.
#[derive(Debug)]
pub(super) struct Host {
    /// The queue manager's name, unless it has the usual one.
    pub(super) name: Option<String>,
    pub(super) version: &'static str,
    pub(super) up: String,
    pub(super) dead_letters: u64,
    failing_queues: u64,
    pub(super) warnings: Vec<Warning>,
    /// Alarms that are raised, in words.
    pub(super) alarms: Option<String>,
}

/// Something that a person should know on every page.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Warning {
    /// It stops work.
    pub(super) bad: bool,
    pub(super) text: String,
}

impl Host {
    fn of(status: &StatusView) -> Self {
        Self {
            name: Some(status.name.clone()).filter(|name| name != USUAL_NAME),
            version: status.version,
            up: format::duration(status.now.since(status.started)),
            dead_letters: status.dead_letters,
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
    /// The frame of a page of that section.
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

    /// The same where the status is known already, or not for whoever looks.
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

    /// A frame with nothing of the host in it.
    pub(super) fn bare(section: &'static str, session: &Session) -> Self {
        // Only the login page and error pages are shown to a caller without a name.
        let identity = Some(session.identity()).filter(|it| !it.name.is_empty());
        let sections = SECTIONS
            .iter()
            .filter(|(_, _, operation)| identity.is_some_and(|it| operation.is_open_to(it)));
        Self {
            section,
            sections: sections
                .map(|(address, name, _)| (*address, *name))
                .collect(),
            host: None,
            is_live: false,
            note: None,
            csrf: session.csrf().unwrap_or_default().to_owned(),
            in_session: session.csrf().is_some(),
        }
    }

    /// The same page, left as it is while somebody is at it.
    pub(super) fn still(self) -> Self {
        Self {
            is_live: false,
            ..self
        }
    }

    /// Whether there is nowhere to go.
    pub(super) fn is_empty(&self) -> bool {
        self.sections.is_empty()
    }

    /// Address, name, whether it is this page's, and a number to show beside the name.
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

    /// The address of a file of the console.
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
            "The disk is full: puts are refused and no task starts. Make room; the store goes on \
             by itself.",
        ),
        "unconfirmed" => warn(
            true,
            "The database does not answer: puts wait and no task starts. The store goes on by \
             itself, here or on another host.",
        ),
        "moved" => warn(
            true,
            "This host has lost the store; the next owner goes on.",
        ),
        other => warn(
            true,
            &format!(
                "The store does not write ({other}): restart the host after a look at the disk."
            ),
        ),
    }
    if status.phase != "running" {
        warn(true, "The host is stopping: no task starts.");
    }
    if status.paused {
        warn(
            false,
            "The host is paused: no task starts. Puts and gets go on.",
        );
    }
    warnings
}
