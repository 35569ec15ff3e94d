//! The result of one check.

use std::borrow::Cow;

use oncue_service::{Finding, Standing};

/// How it stands with one thing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingState {
    /// As it should be.
    Ok,
    /// It works, and may not for long or not well.
    Warn,
    /// It does not work.
    Fail,
}

impl FindingState {
    pub const ALL: [Self; 3] = [Self::Ok, Self::Warn, Self::Fail];

    pub fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "warn",
            Self::Fail => "fail",
        }
    }
}

/// Who has looked, and so what it is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Of {
    /// The host, at its own process and machine.
    Host,
    /// This process, as a host that is started here would.
    Here,
}

impl Of {
    pub fn word(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Here => "here",
        }
    }
}

/// One thing that was looked at.
#[derive(Clone, Debug)]
pub struct Line {
    pub of: Of,
    pub name: Cow<'static, str>,
    pub state: FindingState,
    /// What was found.
    pub fact: String,
    /// What to do; empty when all is well.
    pub cure: String,
}

impl Line {
    pub fn new(
        name: impl Into<Cow<'static, str>>,
        state: FindingState,
        fact: impl Into<String>,
        cure: impl Into<String>,
    ) -> Self {
        Self {
            of: Of::Here,
            name: name.into(),
            state,
            fact: fact.into(),
            cure: cure.into(),
        }
    }

    pub fn ok(name: &'static str, fact: impl Into<String>) -> Self {
        Self::new(name, FindingState::Ok, fact, "")
    }

    pub fn warn(name: &'static str, fact: impl Into<String>, cure: impl Into<String>) -> Self {
        Self::new(name, FindingState::Warn, fact, cure)
    }

    pub fn fail(name: &'static str, fact: impl Into<String>, cure: impl Into<String>) -> Self {
        Self::new(name, FindingState::Fail, fact, cure)
    }
}

impl From<Line> for Finding {
    fn from(line: Line) -> Self {
        Self {
            name: line.name.into_owned(),
            state: match line.state {
                FindingState::Ok => Standing::Ok,
                FindingState::Warn => Standing::Warn,
                FindingState::Fail => Standing::Fail,
            },
            fact: line.fact,
            cure: (!line.cure.is_empty()).then_some(line.cure),
        }
    }
}
