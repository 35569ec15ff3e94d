//! Loads the settings from flags, `ONCUE_*` variables, `oncue.toml` and defaults, in that order of
//! precedence, and records where each value came from.
//!
//! The flag, variable, file key and documentation of a setting are all derived from [`SETTINGS`].
//! All invalid values are reported together, each with its origin. This module opens no store and
//! binds no socket. The command line flags are defined in `oncue-cli`.

pub mod fuzzing;
#[cfg(test)]
mod reference_tests;
mod settings;
pub mod tls;
pub mod token;

use std::path::{Path, PathBuf};

use oncue_core::code::Code;
use oncue_core::definition::{Raw, nearest};
use oncue_core::names::Label;
use oncue_core::text::read_text;
use oncue_terminal::exit::Failure;

use settings::{Value, read};

pub use settings::{SETTINGS, Setting};

/// The settings file that is read from the working directory if `--config` is not given.
pub const DEFAULT_FILE: &str = "oncue.toml";

/// The system-wide settings file, which is read if the working directory has no [`DEFAULT_FILE`].
const SYSTEM_FILE: &str = "/etc/oncue/oncue.toml";

/// The prefix of the environment variables that hold settings.
const ENVIRONMENT_PREFIX: &str = "ONCUE_";

/// Name prefixes of the `ONCUE_*` environment variables that do not correspond to a setting. These
/// variables hold the access token, secrets and test options.
const OTHERS: &[&str] = &[
    "ONCUE_CYCLES",
    "ONCUE_EVERY_BYTE",
    "ONCUE_FAIL_POINT",
    "ONCUE_MEASURE",
    "ONCUE_POSTGRES",
    "ONCUE_SECRET_",
    "ONCUE_SOAK",
    TOKEN_VARIABLE,
];

/// The environment variable that holds the access token. The token is deliberately not a setting,
/// so that it never appears in flags, settings files or output that other users could read.
pub const TOKEN_VARIABLE: &str = "ONCUE_TOKEN";

/// The maximum number of unknown environment variables that are reported.
const MAX_UNKNOWN: usize = 20;

/// The maximum size of a settings file, in bytes.
const MAX_FILE: u64 = 1 << 20;

/// The source of a setting's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// `--NAME` on the command line.
    Flag(&'static str),
    /// An environment variable, with its name.
    Environment(String),
    /// The settings file.
    File(PathBuf),
    /// The built-in default, used because the setting was not given.
    Default,
}

impl std::fmt::Display for Origin {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Flag(name) => write!(formatter, "flag --{name}"),
            Self::Environment(name) => write!(formatter, "environment {name}"),
            Self::File(path) => write!(formatter, "file {}", path.display()),
            Self::Default => formatter.write_str("default"),
        }
    }
}

/// One setting, with its value and the source that supplied the value.
#[derive(Clone, Debug)]
pub struct Resolved {
    pub setting: &'static Setting,
    /// The value's original text, before parsing.
    pub text: String,
    /// The source that supplied the value.
    pub origin: Origin,
    value: Value,
}

/// The resolved values of all settings.
#[derive(Clone, Debug)]
pub struct Config {
    values: Vec<Resolved>,
    /// Whether the user named the settings file explicitly.
    file_is_named: bool,
}

/// The settings given on the command line, as (name, value) pairs. Each name is one of those in
/// [`SETTINGS`].
pub type Flags = Vec<(&'static str, String)>;

/// The path and contents of a settings file.
struct File {
    path: PathBuf,
    text: String,
}

impl File {
    /// Reads the given settings file, or the default file if that exists.
    ///
    /// # Errors
    /// Returns a usage error if the file cannot be read. A missing default file is not an error.
    fn find(named: Option<&Path>) -> Result<Option<Self>, Failure> {
        let path = named.unwrap_or(Path::new(DEFAULT_FILE));
        let opened = match std::fs::File::open(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && named.is_none() => {
                return Ok(None);
            }
            opened => opened,
        };
        let read = opened.and_then(|file| read_text(file, MAX_FILE));
        let path = path.to_owned();
        match read {
            Ok(text) => Ok(Some(Self { path, text })),
            Err(error) => {
                let message = format!(
                    "settings file \"{file}\" cannot be read: {error}; name another with --config \
                     (/dev/null for none)",
                    file = path.display()
                );
                Err(Failure::coded(Code::InvalidConfiguration, message))
            }
        }
    }
}

impl Config {
    /// Loads the settings from `flags`, the environment and one settings file.
    ///
    /// The file is `named` if that is given. Otherwise it is `oncue.toml` in the working directory
    /// or, if there is none, `/etc/oncue/oncue.toml`.
    ///
    /// # Errors
    /// Returns one error that lists every invalid setting.
    pub fn load(flags: Flags, named: Option<&Path>) -> Result<Self, Failure> {
        let system = Path::new(SYSTEM_FILE);
        let applies = !Path::new(DEFAULT_FILE).exists() && system.exists();
        Self::load_local(flags, named.or(applies.then_some(system)))
    }

    /// Loads the settings like [`Self::load`], but never reads the system-wide settings file.
    ///
    /// # Errors
    /// Returns one error that lists every invalid setting.
    pub fn load_local(flags: Flags, named: Option<&Path>) -> Result<Self, Failure> {
        let file = File::find(named)?;
        let mut config = Self::resolve(flags, |name| std::env::var(name).ok(), file.as_ref())?;
        config.file_is_named = named.is_some();
        Ok(config)
    }

    /// Resolves every setting from the given flags, environment and file.
    ///
    /// # Errors
    /// Returns one error that lists every unknown name in the file and every invalid value.
    fn resolve(
        flags: Flags,
        environment: impl Fn(&str) -> Option<String>,
        file: Option<&File>,
    ) -> Result<Self, Failure> {
        let mut faults = Vec::new();
        let mut in_file = file
            .map(|file| read_file(file, &mut faults))
            .unwrap_or_default();
        let mut values = Vec::with_capacity(SETTINGS.len());
        for setting in SETTINGS {
            let variable = variable_of(setting.name);
            let flag = flags.iter().find(|(name, _)| *name == setting.name);
            let from_file = in_file.remove(setting.name).zip(file);
            let (text, origin) = if let Some((name, text)) = flag {
                (text.clone(), Origin::Flag(name))
            } else if let Some(text) = environment(&variable).filter(|text| !text.is_empty()) {
                (text, Origin::Environment(variable))
            } else if let Some((text, file)) = from_file {
                (text, Origin::File(file.path.clone()))
            } else {
                (setting.default.to_owned(), Origin::Default)
            };
            match read(setting.kind, &text) {
                Ok(value) => values.push(Resolved {
                    setting,
                    text,
                    origin,
                    value,
                }),
                Err(fact) => {
                    faults.push(format!(
                        "\"{}\" ({origin}) is {text:?}; {fact}",
                        setting.name
                    ));
                }
            }
        }
        if faults.is_empty() {
            return Ok(Self {
                values,
                file_is_named: false,
            });
        }
        let what = if faults.len() == 1 {
            "a setting is"
        } else {
            "settings are"
        };
        Err(Failure::coded(Code::InvalidConfiguration, format!("{what} wrong")).with_faults(faults))
    }

    /// Returns all settings in the order of [`SETTINGS`].
    pub fn all(&self) -> &[Resolved] {
        &self.values
    }

    /// Returns the names of the settings whose values differ from those in `earlier`.
    pub(crate) fn changed_since(&self, earlier: &Self) -> Vec<&'static str> {
        let pairs = self.values.iter().zip(&earlier.values);
        let changed = pairs.filter(|(now, before)| now.text != before.text);
        changed.map(|(now, _)| now.setting.name).collect()
    }

    /// Returns whether the setting was given explicitly, even if its value equals the default.
    pub fn is_set(&self, name: &str) -> bool {
        self.resolved(name).origin != Origin::Default
    }

    /// Returns whether the setting was changed by an `oncue.toml` that was found automatically in
    /// the working directory. Such a file is untrusted, because it may have come with a cloned
    /// repository or an archive.
    pub fn is_changed_by_folder(&self, name: &str) -> bool {
        let resolved = self.resolved(name);
        !self.file_is_named
            && resolved.origin == Origin::File(DEFAULT_FILE.into())
            && resolved.text != resolved.setting.default
    }

    fn value(&self, name: &str) -> &Value {
        &self.resolved(name).value
    }

    fn resolved(&self, name: &str) -> &Resolved {
        let found = self
            .values
            .iter()
            .find(|resolved| resolved.setting.name == name);
        found.expect("the name is one of SETTINGS")
    }

    /// Returns the value of a text, keyword or address setting.
    pub fn text(&self, name: &str) -> &str {
        match self.value(name) {
            Value::Text(text) => text,
            other => unreachable!("setting {name} is not text but {other:?}"),
        }
    }

    /// Returns the value of a numeric setting, or `None` if it is `auto`. Sizes are in bytes and
    /// durations in milliseconds.
    pub fn number(&self, name: &str) -> Option<u64> {
        match self.value(name) {
            Value::Number(number) => *number,
            other => unreachable!("setting {name} is not a number but {other:?}"),
        }
    }

    pub fn duration(&self, name: &str) -> std::time::Duration {
        std::time::Duration::from_millis(self.number(name).unwrap_or_default())
    }

    /// Returns the value of an optional text setting, or `None` if it is empty.
    pub fn optional(&self, name: &str) -> Option<&str> {
        Some(self.text(name)).filter(|text| !text.is_empty())
    }

    pub fn labels(&self) -> std::collections::BTreeSet<Label> {
        settings::read_labels(self.text("labels")).expect("they were read once")
    }

    pub fn is_on(&self, name: &str) -> bool {
        matches!(self.value(name), Value::Switch(true))
    }
}

/// Returns the name of the environment variable for a setting.
fn variable_of(name: &str) -> String {
    format!(
        "{ENVIRONMENT_PREFIX}{}",
        name.to_ascii_uppercase().replace('-', "_")
    )
}

/// Returns a warning for each `ONCUE_*` variable that is not a setting, so that a misspelt name is
/// not silently ignored.
pub(crate) fn unknown_variables(names: impl Iterator<Item = String>) -> Vec<String> {
    let known: Vec<String> = SETTINGS.iter().map(|it| variable_of(it.name)).collect();
    let foreign = |name: &String| {
        name.starts_with(ENVIRONMENT_PREFIX)
            && !known.contains(name)
            && !OTHERS.iter().any(|other| name.starts_with(other))
    };
    let mut unknown: Vec<String> = names.filter(foreign).take(MAX_UNKNOWN).collect();
    unknown.sort();
    let told = |name: &String| {
        let meant = nearest(name, known.iter().map(String::as_str));
        let cure = meant.map_or_else(
            || "see \"oncue config show\" for the list of settings".to_owned(),
            |meant| format!("did you mean {meant}?"),
        );
        format!("variable {name} is not a setting and is ignored; {cure}")
    };
    unknown.iter().map(told).collect()
}

/// Returns the settings in a file as strings, and adds an error to `faults` for each invalid entry.
fn read_file(file: &File, faults: &mut Vec<String>) -> std::collections::BTreeMap<String, String> {
    let mut found = std::collections::BTreeMap::new();
    let path = file.path.display();
    let entries = match oncue_terminal::input::parse_toml(&file.text) {
        Ok(Raw::Table(entries)) => entries,
        Ok(_) => return found,
        Err(error) => {
            faults.push(format!("{path} is not TOML: {error}"));
            return found;
        }
    };
    for (name, value) in entries {
        if !SETTINGS.iter().any(|setting| setting.name == name) {
            let meant = nearest(&name, SETTINGS.iter().map(|setting| setting.name));
            let cure = meant.map_or_else(
                || "remove it".to_owned(),
                |meant| format!("did you mean \"{meant}\"?"),
            );
            faults.push(format!("\"{name}\" (file {path}) is not a setting; {cure}"));
            continue;
        }
        match value {
            Raw::Text(_) | Raw::Integer(_) | Raw::Float(_) | Raw::Boolean(_) => {
                found.insert(name, value.to_string());
            }
            Raw::List(labels) if name == "labels" => {
                let labels: Vec<_> = labels.iter().map(ToString::to_string).collect();
                found.insert(name, labels.join(","));
            }
            // The value is not quoted in the error, because it may contain a password.
            _ if name == "store" => faults.push(format!("\"store\" (file {path}) must be a URL")),
            _ => faults.push(format!("\"{name}\" (file {path}) is {value}; use a string")),
        }
    }
    found
}

#[cfg(test)]
mod tests;
