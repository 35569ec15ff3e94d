//! Validated names of queues, processes, plugins and other objects. They are cheap to clone and
//! compare.
//!
//! A name is validated once, when it is constructed. Reserved names are valid, because the
//! manager's own queues have them; they are refused only when an object is defined.

use std::borrow::{Borrow, Cow};
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smol_str::SmolStr;

use crate::amqp::names as amqp;
use crate::code::Code;

/// The longest name, in bytes (every allowed character is one byte).
pub const MAX_NAME_LENGTH: usize = 128;

/// The prefix of names that are reserved for the manager.
pub const RESERVED_PREFIX: &str = "oncue.";

/// The maximum number of characters of an invalid name that an error message repeats.
const SHOWN_LENGTH: usize = 64;

/// The error for a string that is not a valid name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind} name \"{text}\" {fact} [{code}]", fact = self.fact(), code = Code::InvalidName)]
pub struct NameError {
    kind: &'static str,
    text: String,
    reason: Reason,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Reason {
    Empty,
    TooLong(usize),
    Dots,
    Character(char, usize),
}

impl NameError {
    /// Returns the error code, which is always `invalid-name`.
    #[must_use]
    pub fn code(&self) -> Code {
        Code::InvalidName
    }

    /// Returns only the description of the problem and its fix, without the invalid name or the
    /// error code, for use inside a longer message.
    #[must_use]
    pub fn fact(&self) -> String {
        let cure = format!("use 1 to {MAX_NAME_LENGTH} of A-Z a-z 0-9 . _ -");
        match &self.reason {
            Reason::Empty => format!("is empty; {cure}"),
            Reason::TooLong(length) => format!("has {length} bytes; {cure}"),
            Reason::Dots => {
                format!("is not allowed, because . and .. name directories; {cure}")
            }
            Reason::Character(character, position) => {
                format!("has {character:?} at position {position}; {cure}")
            }
        }
    }
}

fn check_name(kind: &'static str, text: &str) -> Result<(), NameError> {
    if is_plain_name(text) {
        return Ok(());
    }
    check_queue_name(kind, text)
}

/// Returns whether `text` is valid for every kind of name.
#[inline]
pub(crate) fn is_plain_name(text: &str) -> bool {
    let is_short = (1..=MAX_NAME_LENGTH).contains(&text.len());
    is_short && text != "." && text != ".." && text.bytes().all(is_name_byte)
}

/// Validates a name that contains special characters. `kind` is the type of object being named.
///
/// - A queue may have a remote name, such as `orders@paris`.
/// - A queue or a target (an external service) may have an escaped AMQP name, such as
///   `celery~40host`.
#[cold]
fn check_queue_name(kind: &'static str, text: &str) -> Result<(), NameError> {
    // A target (an external service) takes its queue's name by default, so it must accept escaped
    // names too.
    if matches!(kind, "queue" | "target") && amqp::is_encoded(text) {
        return Ok(());
    }
    match text.split_once('@') {
        Some((queue, manager)) if kind == "queue" && !queue.is_empty() && !manager.is_empty() => {
            check_name(kind, queue).and_then(|()| check_name("queue manager", manager))
        }
        _ => Err(name_error(kind, text)),
    }
}

/// Builds the error that explains why `text` is not a valid name.
#[cold]
fn name_error(kind: &'static str, text: &str) -> NameError {
    let reason = if text.is_empty() {
        Reason::Empty
    } else if text.len() > MAX_NAME_LENGTH {
        Reason::TooLong(text.len())
    } else if text == "." || text == ".." {
        Reason::Dots
    } else {
        let mut characters = text.chars().enumerate();
        let (index, character) = characters
            .find(|(_, character)| !is_name_character(*character))
            .unwrap_or_default();
        Reason::Character(character, index + 1)
    };
    let text = text
        .chars()
        .take(SHOWN_LENGTH)
        .flat_map(char::escape_debug)
        .collect();
    NameError { kind, text, reason }
}

/// Returns whether the character is allowed in a name.
pub(crate) fn is_name_character(character: char) -> bool {
    u8::try_from(character).is_ok_and(is_name_byte)
}

pub(crate) fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')
}

macro_rules! name_type {
    ($(#[$doc:meta])* $name:ident, $kind:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(SmolStr);

        impl $name {
            /// Validates a name: 1 to 128 of `A-Z a-z 0-9 . _ -`, but not `.` or `..`. Names are
            /// case-sensitive.
            ///
            /// # Errors
            /// Returns a [`NameError`] for the first problem.
            pub fn new(text: &str) -> Result<Self, NameError> {
                check_name($kind, text)?;
                Ok(Self(SmolStr::new(text)))
            }

            /// Returns the name as a string.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }

            /// Returns whether the name starts with the reserved prefix `oncue.`. Users can refer
            /// to objects with such names, but only the queue manager can create them.
            #[must_use]
            pub fn is_reserved(&self) -> bool {
                self.0.starts_with(RESERVED_PREFIX)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.pad(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(self.as_str(), formatter)
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl std::str::FromStr for $name {
            type Err = NameError;

            fn from_str(text: &str) -> Result<Self, NameError> {
                Self::new(text)
            }
        }

        impl TryFrom<&str> for $name {
            type Error = NameError;

            fn try_from(text: &str) -> Result<Self, NameError> {
                Self::new(text)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.0)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = Cow::<str>::deserialize(deserializer)?;
                Self::new(&text).map_err(serde::de::Error::custom)
            }
        }
    };
}

name_type!(
    /// A validated queue name.
    ///
    /// Besides a plain name, it can be a remote name, such as `orders@berlin` for the queue
    /// `orders` on the manager `berlin`. It can also be an [AMQP name](crate::amqp::names) with its
    /// special characters escaped, such as `celery~40host` for `celery@host`.
    QueueName,
    "queue"
);
name_type!(
    /// The name of a process definition.
    ProcessName,
    "process"
);
name_type!(
    /// A validated plugin name, which is the plugin's file name without `.wasm`.
    PluginName,
    "plugin"
);
name_type!(
    /// A label of a machine, which a process can require with `runs-on`.
    Label,
    "label"
);
name_type!(
    /// A validated name for a target, which is an external service that handlers call.
    TargetName,
    "target"
);
name_type!(
    /// A validated name for a database that handlers use.
    DatabaseName,
    "database"
);
name_type!(
    /// The name of a machine that runs tasks for a host.
    WorkerName,
    "worker"
);
name_type!(
    /// A validated queue manager name. It also identifies a channel, because each channel is named
    /// after the queue manager that it sends to.
    ManagerName,
    "manager"
);

impl From<&QueueName> for TargetName {
    fn from(queue: &QueueName) -> Self {
        Self(queue.0.clone())
    }
}

/// The default queue for replies to handlers' requests.
const REPLIES: &str = "oncue.replies";

/// The queue for failed messages whose queue has no backout queue.
const DEAD_LETTER: &str = "oncue.dead-letter";

impl QueueName {
    /// Returns the name of the dead-letter queue, `oncue.dead-letter`.
    #[must_use]
    pub fn dead_letter() -> Self {
        Self(SmolStr::new_static(DEAD_LETTER))
    }

    /// Returns the name of the default reply queue, `oncue.replies`.
    #[must_use]
    pub fn replies() -> Self {
        Self(SmolStr::new_static(REPLIES))
    }

    /// Creates a `QueueName` from an AMQP queue name, escaping any special characters. `@` is
    /// escaped too, so the result never refers to a queue on another queue manager.
    ///
    /// # Errors
    /// Fails if the name is empty or has more than 255 bytes.
    pub fn from_amqp(name: &str) -> Result<Self, NameError> {
        match name.len() {
            1..=amqp::MAX_AMQP_NAME => Ok(Self(SmolStr::new(amqp::encode(name)))),
            _ => Err(name_error("queue", name)),
        }
    }

    /// Converts an AMQP reply-to property, or a routing key for the default exchange, to a queue
    /// name.
    ///
    /// Unlike [`Self::from_amqp`], this also recognises queues on other queue managers. For
    /// example, `amq.remote.orders@paris` becomes `orders@paris`, reversing [`Self::to_amqp`].
    #[must_use]
    pub fn from_amqp_address(address: &str) -> Option<Self> {
        let remote = address.strip_prefix(amqp::REMOTE);
        let remote = remote.and_then(|name| Self::new(name).ok().filter(Self::is_remote));
        remote.or_else(|| Self::from_amqp(address).ok())
    }

    /// Returns the name by which AMQP clients know the queue. It can contain any character.
    #[must_use]
    pub fn to_amqp(&self) -> Cow<'_, str> {
        match self.is_remote() {
            true => format!("{}{self}", amqp::REMOTE).into(),
            false => amqp::decode(&self.0),
        }
    }

    /// Returns whether this is an encoded AMQP name. A name that an AMQP client chooses is encoded
    /// if it does not follow oncue's own naming rules.
    #[must_use]
    pub fn is_encoded(&self) -> bool {
        self.0.contains(amqp::ESCAPE)
    }

    /// Returns whether the host generated the name for an AMQP client. Such a name is random, so
    /// only that client and the receivers of its messages know it.
    #[must_use]
    pub fn is_server_named(&self) -> bool {
        self.0.starts_with(amqp::SERVER_NAMED) || self.0.starts_with(amqp::DIRECT_REPLY)
    }

    /// Returns a copy of the name that does not share its allocation.
    ///
    /// Clones of a name longer than 23 bytes share one reference count. A thread that clones the
    /// name very often uses its own copy to avoid contention on that count.
    #[must_use]
    pub fn apart(&self) -> Self {
        Self(SmolStr::new(self.as_str()))
    }

    /// Returns whether the name has an `@MANAGER` part, even if that is the local manager.
    #[must_use]
    pub fn is_remote(&self) -> bool {
        self.0.contains('@')
    }

    /// Returns the `@MANAGER` part of the name, if there is one.
    #[must_use]
    pub fn manager(&self) -> Option<ManagerName> {
        Some(ManagerName(SmolStr::new(self.0.split_once('@')?.1)))
    }

    /// Returns the name without its `@MANAGER` part.
    #[must_use]
    pub fn local(&self) -> Self {
        self.0
            .split_once('@')
            .map_or_else(|| self.clone(), |(queue, _)| Self(SmolStr::new(queue)))
    }

    /// Returns the name of this queue at the given manager.
    #[must_use]
    pub fn at(&self, manager: &ManagerName) -> Self {
        Self(SmolStr::new(format!("{}@{manager}", self.local())))
    }

    /// Returns whether this is the dead-letter queue.
    #[must_use]
    pub fn is_dead_letter(&self) -> bool {
        self.as_str() == DEAD_LETTER
    }
}

impl From<&PluginName> for ProcessName {
    /// Converts a plugin name to the name of its process, which is the same string. Both kinds of
    /// name follow the same rules, so this cannot fail.
    fn from(plugin: &PluginName) -> Self {
        Self(plugin.0.clone())
    }
}

impl From<&PluginName> for QueueName {
    /// Converts a plugin name to a queue name. A plugin without a manifest serves the queue that
    /// has the same name.
    fn from(plugin: &PluginName) -> Self {
        Self(plugin.0.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn check(text: &str, wanted: Result<(), &str>) {
        let got = QueueName::new(text).map(|name| assert_eq!(name.as_str(), text));
        match (got, wanted) {
            (Ok(()), Ok(())) => {}
            (Err(error), Err(part)) => {
                let message = error.to_string();
                assert!(message.contains(part), "{text:?} gave {message}");
                assert!(message.ends_with("[invalid-name]"), "{message}");
            }
            (got, wanted) => panic!("{text:?} gave {got:?}, wanted {wanted:?}"),
        }
    }

    #[test]
    fn names_follow_the_rule() {
        for text in [
            "orders",
            "a",
            "A.b_c-9",
            "...",
            "oncue.dead-letter",
            &"x".repeat(128),
        ] {
            check(text, Ok(()));
        }
        check("", Err("is empty"));
        check(".", Err("name directories"));
        check("..", Err("name directories"));
        check("a b", Err("has ' ' at position 2"));
        check("a/b", Err("has '/' at position 2"));
        check("größe", Err("has 'ö' at position 3"));
        check(&"x".repeat(129), Err("has 129 bytes"));
        check("a\nb", Err(r"a\nb"));
    }

    #[test]
    fn reserved_names_are_known() {
        assert!(QueueName::dead_letter().is_reserved());
        assert!(QueueName::dead_letter().is_dead_letter());
        assert_eq!(QueueName::new(DEAD_LETTER), Ok(QueueName::dead_letter()));
        for text in ["oncue", "oncues.a", "Oncue.a"] {
            assert!(
                !QueueName::new(text).expect("a valid name").is_reserved(),
                "{text}"
            );
        }
    }

    #[test]
    fn names_serve_as_keys_and_as_json() {
        let name = ProcessName::new("route-orders").expect("a valid name");
        let map = BTreeMap::from([(name.clone(), 1)]);
        assert_eq!(map.get("route-orders"), Some(&1));
        let json = serde_json::to_string(&map).expect("serialises");
        assert_eq!(json, r#"{"route-orders":1}"#);
        let back: BTreeMap<ProcessName, i32> = serde_json::from_str(&json).expect("parses");
        assert_eq!(back, map);
        let refused = serde_json::from_str::<ProcessName>("\"a b\"").expect_err("refused");
        assert!(refused.to_string().contains("[invalid-name]"), "{refused}");
        // Escapes force an owned text: both paths of the deserializer are taken.
        assert!(serde_json::from_str::<ProcessName>(r#""\u0061""#).is_ok());
    }

    #[test]
    fn a_plugin_lends_its_name() {
        let plugin = PluginName::new("orders").expect("a valid name");
        assert_eq!(ProcessName::from(&plugin).as_str(), "orders");
        assert_eq!(QueueName::from(&plugin).as_str(), "orders");
    }
}
