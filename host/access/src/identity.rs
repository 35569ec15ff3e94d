//! Who asks, and what that one may do.

use std::fmt;
use std::str::FromStr;

use oncue_core::definition::Pattern;
use oncue_core::definition::nearest;
use oncue_core::names::{ManagerName, QueueName};
use serde::{Deserialize, Serialize};

/// The name of whoever asks a host that has no tokens.
pub const LOCAL: &str = "local";

/// In the audit log, the host itself.
pub const HOST: &str = "host";

/// In the audit log, whoever changed a file of the plugins directory.
pub const PLUGINS_DIRECTORY: &str = "plugins-directory";

/// Something that an identity may do. All but the last two are given for all queues by a role, or
/// for some queues by a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Right {
    /// Put messages.
    Put,
    /// Get messages under leases, and settle them.
    Get,
    /// See messages: fields, bodies, dead-letter records, logs of tasks.
    Browse,
    /// Define, alter and delete queues.
    Define,
    /// Pause, trigger, clear, remove, release, discard, redrive. On all queues: also pause the host
    /// and processes, and roll plugins back.
    Operate,
    /// Say which process serves a queue, and define processes: what runs, and what it may reach.
    Bind,
    /// Run the queue's tasks as a worker: it is sent the messages, the plugin and its state.
    Work,
    /// Deliver messages to the queue over a channel, as another manager.
    Transfer,
    /// See the host: status, ledger, definitions, plugins, tasks, metrics; no message.
    Observe,
    /// Everything else: the audit log, tokens.
    Admin,
}

impl Right {
    /// Every right.
    pub const ALL: [Self; 10] = [
        Self::Put,
        Self::Get,
        Self::Browse,
        Self::Define,
        Self::Operate,
        Self::Bind,
        Self::Work,
        Self::Transfer,
        Self::Observe,
        Self::Admin,
    ];

    /// The right as it is written.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Browse => "browse",
            Self::Define => "define",
            Self::Operate => "operate",
            Self::Bind => "bind",
            Self::Work => "work",
            Self::Transfer => "transfer",
            Self::Observe => "observe",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for Right {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

/// What an identity may do on every queue and on the host, before any grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Every right. No role gives a secret.
    Admin,
    /// Observe, browse, define, operate.
    Operator,
    /// Nothing but its grants.
    Application,
    /// Observe.
    Observer,
}

impl Role {
    /// Every role.
    pub const ALL: [Self; 4] = [
        Self::Admin,
        Self::Operator,
        Self::Application,
        Self::Observer,
    ];

    /// The role as it is written.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Admin => "admin",
            Self::Operator => "operator",
            Self::Application => "application",
            Self::Observer => "observer",
        }
    }

    /// Whether the role gives the right everywhere.
    #[must_use]
    pub const fn gives(self, right: Right) -> bool {
        match self {
            Self::Admin => true,
            Self::Operator => matches!(
                right,
                Right::Observe | Right::Browse | Right::Define | Right::Operate
            ),
            Self::Application => false,
            Self::Observer => matches!(right, Right::Observe),
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|role| role.as_str() == text);
        found.ok_or_else(|| {
            let words = Self::ALL.map(Self::as_str);
            let meant = nearest(text, words)
                .map(|word| format!("; did you mean \"{word}\"?"))
                .unwrap_or_default();
            format!("is {text:?}; use one of {}{meant}", words.join(", "))
        })
    }
}

/// Rights on some queues: patterns as in a manifest's grants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants {
    /// Queues it may put to.
    pub put: Vec<Pattern>,
    /// Queues it may get from.
    pub get: Vec<Pattern>,
    /// Queues it may browse.
    pub browse: Vec<Pattern>,
    /// Queues it may define, alter and delete.
    pub define: Vec<Pattern>,
    /// Queues it may operate.
    pub operate: Vec<Pattern>,
    /// Queues it may bind a process to.
    pub bind: Vec<Pattern>,
    /// Queues whose tasks it may run as a worker.
    pub work: Vec<Pattern>,
    /// Queues it may deliver to over a channel.
    pub transfer: Vec<Pattern>,
    /// Secrets whose values it may be sent as a worker.
    pub secrets: Vec<Pattern>,
    /// The only queue manager name under which it may deliver over a channel.
    pub sends_as: Option<ManagerName>,
}

impl Grants {
    pub fn of(&self, right: Right) -> &[Pattern] {
        match right {
            Right::Put => &self.put,
            Right::Get => &self.get,
            Right::Browse => &self.browse,
            Right::Define => &self.define,
            Right::Operate => &self.operate,
            Right::Bind => &self.bind,
            Right::Work => &self.work,
            Right::Transfer => &self.transfer,
            Right::Observe | Right::Admin => &[],
        }
    }

    /// The lists that are not empty, each with its key in the tokens file.
    pub fn lists(&self) -> impl Iterator<Item = (&'static str, &[Pattern])> {
        let rights = Right::ALL.map(|right| (right.as_str(), self.of(right)));
        let lists = rights.into_iter().chain([("secrets", &*self.secrets)]);
        lists.filter(|(_, patterns)| !patterns.is_empty())
    }

    /// Whether nothing is granted.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.lists().next().is_none()
    }
}

/// Who asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The token's name, or [`LOCAL`].
    pub name: String,
    /// What it may do everywhere.
    pub role: Role,
    /// What it may do on some queues.
    pub grants: Grants,
}

impl Identity {
    /// Whoever asks a host that has no tokens.
    #[must_use]
    pub fn local() -> Self {
        Self {
            name: LOCAL.to_owned(),
            role: Role::Admin,
            grants: Grants::default(),
        }
    }

    /// Whether it has the right everywhere: by its role, or by a grant of `*`.
    #[must_use]
    pub fn may(&self, right: Right) -> bool {
        let all = |pattern: &Pattern| pattern.as_str() == "*";
        self.role.gives(right) || self.grants.of(right).iter().any(all)
    }

    /// Whether it has the right on the queue.
    #[must_use]
    pub fn may_on(&self, right: Right, queue: &QueueName) -> bool {
        let covers = |pattern: &Pattern| pattern.matches(queue);
        self.role.gives(right) || self.grants.of(right).iter().any(covers)
    }

    /// Whether it has the right on any queue at all.
    #[must_use]
    pub fn may_somewhere(&self, right: Right) -> bool {
        self.role.gives(right) || !self.grants.of(right).is_empty()
    }

    /// Patterns that match the queues on which it has the right, for the manager to check.
    #[must_use]
    pub fn queues(&self, right: Right) -> Vec<Pattern> {
        if !self.role.gives(right) {
            return self.grants.of(right).to_vec();
        }
        let all = ["*", "oncue.*"].map(Pattern::new);
        all.into_iter().flatten().collect()
    }

    /// Whether it may know that the queue is there, and how it is: with any right on it.
    #[must_use]
    pub fn sees(&self, queue: &QueueName) -> bool {
        Right::ALL.iter().any(|right| self.may_on(*right, queue))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(name: &str) -> QueueName {
        QueueName::new(name).expect("a name")
    }

    fn identity(role: Role, put: &[&str]) -> Identity {
        let put = put.iter().map(|it| Pattern::new(it).expect("a pattern"));
        Identity {
            name: "it".to_owned(),
            role,
            grants: Grants {
                put: put.collect(),
                ..Grants::default()
            },
        }
    }

    #[test]
    fn roles_give_what_they_say() {
        let check = |role: Role, rights: &[Right]| {
            for right in Right::ALL {
                assert_eq!(role.gives(right), rights.contains(&right), "{role} {right}");
            }
        };
        check(Role::Admin, &Right::ALL);
        check(
            Role::Operator,
            &[Right::Observe, Right::Browse, Right::Define, Right::Operate],
        );
        check(Role::Application, &[]);
        check(Role::Observer, &[Right::Observe]);
    }

    #[test]
    fn a_grant_reaches_its_queues_only() {
        let it = identity(Role::Application, &["orders", "audit.*"]);
        assert!(it.may_on(Right::Put, &queue("orders")));
        assert!(it.may_on(Right::Put, &queue("audit.x")));
        assert!(!it.may_on(Right::Put, &queue("invoices")));
        assert!(!it.may_on(Right::Get, &queue("orders")));
        assert!(it.sees(&queue("orders")) && !it.sees(&queue("invoices")));
        assert!(it.may_somewhere(Right::Put) && !it.may_somewhere(Right::Get));
        assert!(!it.may(Right::Put));
    }

    #[test]
    fn a_grant_of_all_does_not_reach_the_managers_own_queues() {
        let it = identity(Role::Application, &["*"]);
        assert!(it.may(Right::Put) && it.may_on(Right::Put, &queue("orders")));
        assert!(!it.may_on(Right::Put, &queue("oncue.dead-letter")));
        assert!(!it.sees(&queue("oncue.dead-letter")));
        let admin = Identity::local();
        assert!(admin.may_on(Right::Put, &queue("oncue.dead-letter")));
    }

    #[test]
    fn roles_are_read_as_they_are_written() {
        for role in Role::ALL {
            assert_eq!(role.as_str().parse(), Ok(role));
        }
        let error = "operater".parse::<Role>().expect_err("no role");
        assert!(error.ends_with("did you mean \"operator\"?"), "{error}");
    }
}
