//! Reads and writes `tokens.toml`, which maps token hashes to identities. It never contains a token
//! itself.
//!
//! A token is `oncue_` followed by 32 random bytes. It cannot be guessed, so one round of SHA-256
//! is enough. The file is replaced atomically under a lock, has mode 0600, and is owned by the
//! host's user regardless of who writes it. A host reloads the file when it changes.

pub mod shared;

use std::collections::{BTreeSet, HashMap};
use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use oncue_core::definition::{Fault, Pattern};
use oncue_core::names::{ManagerName, PluginName, RESERVED_PREFIX};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::identity::{Grants, HOST, Identity, LOCAL, PLUGINS_DIRECTORY, Role};
use crate::owner::{Owner, ROOT};

/// The name of the tokens file within the data directory.
pub const FILE: &str = "tokens.toml";

/// The prefix of every token, which makes a leaked token recognisable.
pub const PREFIX: &str = "oncue_";

/// The number of random bytes in a token.
const TOKEN_BYTES: usize = 32;

/// The maximum number of tokens on a host.
pub const MAX_TOKENS: usize = 1_000;

/// The maximum number of patterns in one list of grants.
const MAX_PATTERNS: usize = 1_000;

/// The maximum size of the tokens file, in bytes.
const MAX_FILE: u64 = 8 << 20;

/// The Unix permission bits that let the group or other users write a file.
const WRITABLE_BY_OTHERS: u32 = 0o022;

const HEAD: &str = "# The tokens of this host, written by \"oncue token\". Only their hashes are \
                    stored.\n# While this file exists, every request needs a token.\n";

const UNCONFIRMED: &str = "is revoked on this host, but may still work on other hosts that have \
 not confirmed the revocation; see \"oncue hosts\" and this host's log. If this host is stopped or \
                           cannot reach the database, revoke the token on a running host";

/// An error from reading or changing the tokens file.
#[derive(Debug, thiserror::Error)]
pub enum TokensError {
    /// The file cannot be read or written.
    #[error("tokens file \"{path}\" cannot be {what}: {source}")]
    Io {
        path: PathBuf,
        /// The verb for the error message: `read` or `written`.
        what: &'static str,
        source: io::Error,
    },
    /// The current user lacks permission to read or write the file.
    #[error(
        "tokens file \"{path}\" cannot be {what}: permission denied. It must belong to the host's \
         user, {user} (chown {user}, chmod 600); \"oncue token\" runs as that user or as root"
    )]
    Denied {
        path: PathBuf,
        /// The verb for the error message: `read` or `written`.
        what: &'static str,
        /// The id of the user that the host runs as.
        user: u32,
    },
    /// The file is writable by its group or by other users.
    #[error("tokens file \"{0}\" can be written by others (mode {1:o}); run chmod 600 on it")]
    Writable(PathBuf, u32),
    /// The file's content is invalid.
    #[error("tokens file \"{0}\" is invalid: {1}")]
    Malformed(PathBuf, String),
    /// No token has the given name.
    #[error("token \"{0}\" does not exist; see \"oncue token list\"")]
    Unknown(String),
    /// The requested change to the named token was rejected, for the given reason.
    #[error("token \"{0}\" {1}")]
    Refused(String, &'static str),
}

impl TokensError {
    fn io(path: &Path, what: &'static str, source: io::Error) -> Self {
        let owner = Owner::of(directory_of(path));
        let path = path.to_owned();
        match (source.kind(), owner) {
            (io::ErrorKind::PermissionDenied, Ok(Owner { user, .. })) => {
                Self::Denied { path, what, user }
            }
            _ => Self::Io { path, what, source },
        }
    }
}

fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("."))
}

/// The SHA-256 hash of a token.
pub(crate) type Hash = [u8; 32];

/// Returns the hash under which a token is stored.
pub(crate) fn hash_of(token: &str) -> Hash {
    Sha256::digest(token.as_bytes()).into()
}

/// A token's entry in the tokens file.
///
/// The field order matters, because a file that is truncated between two lines is still valid TOML.
/// A restriction is written before whatever it restricts, so truncation never widens a token.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct TokenEntry {
    name: String,
    role: Role,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expires: Option<u64>,
    hash: String,
    /// The creation time, in milliseconds since the Unix epoch.
    created: u64,
    #[serde(default, skip_serializing_if = "GrantsEntry::is_empty")]
    grants: GrantsEntry,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct GrantsEntry {
    /// Comes first because it restricts `transfer`; see [`TokenEntry`].
    #[serde(rename = "sends-as", skip_serializing_if = "Option::is_none")]
    sends_as: Option<ManagerName>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    put: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    get: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    browse: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    define: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    operate: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    bind: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    work: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    transfer: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    publish: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subscribe: Vec<String>,
    #[serde(rename = "define-exchange", skip_serializing_if = "Vec::is_empty")]
    define_exchange: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    secrets: Vec<String>,
}

impl GrantsEntry {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn read(&self) -> Result<Grants, Fault> {
        Ok(Grants {
            put: patterns("put", &self.put)?,
            get: patterns("get", &self.get)?,
            browse: patterns("browse", &self.browse)?,
            define: patterns("define", &self.define)?,
            operate: patterns("operate", &self.operate)?,
            bind: patterns("bind", &self.bind)?,
            work: patterns("work", &self.work)?,
            transfer: patterns("transfer", &self.transfer)?,
            publish: patterns("publish", &self.publish)?,
            subscribe: patterns("subscribe", &self.subscribe)?,
            define_exchange: patterns("define-exchange", &self.define_exchange)?,
            secrets: patterns("secrets", &self.secrets)?,
            sends_as: self.sends_as.clone(),
        })
    }
}

impl From<&Grants> for GrantsEntry {
    fn from(grants: &Grants) -> Self {
        let texts = |patterns: &[Pattern]| {
            let texts = patterns.iter().map(|pattern| pattern.as_str().to_owned());
            texts.collect()
        };
        Self {
            put: texts(&grants.put),
            get: texts(&grants.get),
            browse: texts(&grants.browse),
            define: texts(&grants.define),
            operate: texts(&grants.operate),
            bind: texts(&grants.bind),
            work: texts(&grants.work),
            transfer: texts(&grants.transfer),
            publish: texts(&grants.publish),
            subscribe: texts(&grants.subscribe),
            define_exchange: texts(&grants.define_exchange),
            secrets: texts(&grants.secrets),
            sends_as: grants.sends_as.clone(),
        }
    }
}

pub fn patterns(right: &str, texts: &[String]) -> Result<Vec<Pattern>, Fault> {
    let fault = |fact: String| Fault::new(right, fact).under(&["grants"]);
    if texts.len() > MAX_PATTERNS {
        let count = texts.len();
        return Err(fault(format!(
            "has {count} patterns; the limit is {MAX_PATTERNS}"
        )));
    }
    let read = texts.iter().map(|text| Pattern::new(text));
    read.collect::<Result<_, _>>().map_err(fault)
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TokensFile {
    #[serde(default, rename = "token")]
    tokens: Vec<TokenEntry>,
}

/// A token's identity, lifetime and hash. It does not contain the secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The identity that the token authenticates.
    pub identity: Arc<Identity>,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created: u64,
    /// The expiry time in milliseconds since the Unix epoch, or `None` if the token never expires.
    pub expires: Option<u64>,
    hash: Hash,
}

/// All tokens of a host.
#[derive(Clone, Debug, Default)]
pub struct Tokens {
    all: Vec<Token>,
    by_hash: HashMap<Hash, usize>,
}

impl Tokens {
    /// Returns the path of the tokens file in a data directory.
    #[must_use]
    pub fn path(data: &Path) -> PathBuf {
        data.join(FILE)
    }

    /// Reads a tokens file, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the file is unreadable, a broken link, writable by other users, or malformed.
    pub fn read(path: &Path) -> Result<Option<Self>, TokensError> {
        let failed = |source| TokensError::io(path, "read", source);
        let file = match std::fs::File::open(path) {
            // A link into a volume that is not mounted must not turn authentication off.
            Err(error) if error.kind() == io::ErrorKind::NotFound && path.is_symlink() => {
                return Err(failed(io::Error::other(
                    "it is a symbolic link to a missing file; restore that file or remove the link",
                )));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(failed)?,
        };
        let mode = file.metadata().map_err(failed)?.mode() & 0o777;
        if mode & WRITABLE_BY_OTHERS != 0 {
            return Err(TokensError::Writable(path.to_owned(), mode));
        }
        let text = oncue_core::text::read_text(file, MAX_FILE).map_err(failed)?;
        let read = Self::parse(&text);
        read.map(Some)
            .map_err(|fault| TokensError::Malformed(path.to_owned(), fault))
    }

    fn parse(text: &str) -> Result<Self, String> {
        let file: TokensFile =
            toml::from_str(text).map_err(|error| error.to_string().trim_end().to_owned())?;
        if file.tokens.len() > MAX_TOKENS {
            return Err(format!(
                "the file has {count} tokens; the limit is {MAX_TOKENS}",
                count = file.tokens.len()
            ));
        }
        let mut names = BTreeSet::new();
        let mut tokens = Self::default();
        for written in file.tokens {
            let name = written.name.clone();
            let token = read_token(written).map_err(|fact| format!("token \"{name}\": {fact}"))?;
            if !names.insert(name.clone()) {
                return Err(format!("token \"{name}\" appears twice"));
            }
            tokens.insert(token);
        }
        Ok(tokens)
    }

    fn insert(&mut self, token: Token) {
        self.by_hash.insert(token.hash, self.all.len());
        self.all.push(token);
    }

    /// Returns all tokens in the order of their creation.
    #[must_use]
    pub fn all(&self) -> &[Token] {
        &self.all
    }

    /// Returns the token with the given hash, even if it has expired.
    pub(crate) fn find(&self, hash: &Hash) -> Option<&Token> {
        self.by_hash.get(hash).and_then(|at| self.all.get(*at))
    }

    fn written(&self) -> Vec<TokenEntry> {
        let tokens = self.all.iter().map(|token| TokenEntry {
            name: token.identity.name.clone(),
            role: token.identity.role,
            hash: written_hash(&token.hash),
            created: token.created,
            expires: token.expires,
            grants: GrantsEntry::from(&token.identity.grants),
        });
        tokens.collect()
    }
}

fn text_of(tokens: Vec<TokenEntry>) -> String {
    let file = TokensFile { tokens };
    let body = toml::to_string(&file).expect("names, numbers and lists can be written");
    format!("{HEAD}{body}")
}

fn written_hash(hash: &Hash) -> String {
    let mut text = String::from("sha256:");
    for byte in hash {
        write!(text, "{byte:02x}").expect("a String takes all");
    }
    text
}

fn read_hash(text: &str) -> Option<Hash> {
    let digits = text.strip_prefix("sha256:")?;
    if digits.len() != 64 || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    let mut hash = Hash::default();
    for (at, byte) in hash.iter_mut().enumerate() {
        *byte = u8::from_str_radix(digits.get(2 * at..2 * at + 2)?, 16).ok()?;
    }
    Some(hash)
}

fn read_token(written: TokenEntry) -> Result<Token, String> {
    check_name(&written.name)?;
    let hash = read_hash(&written.hash).ok_or_else(|| {
        "\"hash\" must be \"sha256:\" followed by 64 hexadecimal digits".to_owned()
    })?;
    let identity = Identity {
        grants: written.grants.read().map_err(|fault| fault.to_string())?,
        name: written.name,
        role: written.role,
    };
    Ok(Token {
        identity: Arc::new(identity),
        created: written.created,
        expires: written.expires,
        hash,
    })
}

/// Checks that a token's name is safe to use in logs, headers and a message's `put-by` field.
fn check_name(name: &str) -> Result<(), String> {
    PluginName::new(name)
        .map(|_name| ())
        .map_err(|error| error.to_string())?;
    if name == LOCAL {
        return Err("the name is reserved for callers of a host without tokens".to_owned());
    }
    Ok(())
}

/// Validates the name of a new token. Names that the host uses for itself are rejected, so that a
/// token cannot pose as the host in the audit log or in a message's `put-by` field. Existing tokens
/// are not subject to this check.
pub fn check_new_name(name: &str) -> Result<(), &'static str> {
    let lower = name.to_ascii_lowercase();
    if [LOCAL, HOST, PLUGINS_DIRECTORY].contains(&lower.as_str())
        || lower.starts_with(RESERVED_PREFIX)
    {
        return Err(
            "has a reserved name (local, host, plugins-directory, oncue.*); \
                    choose another",
        );
    }
    check_name(name)
        .map_err(|_| "needs a name of 1 to 128 letters, digits, dots, hyphens and underscores")
}

/// The identity and lifetime of a token that is being created or altered.
#[derive(Clone, Debug)]
pub struct NewToken {
    /// The identity that the token will authenticate.
    pub identity: Identity,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created: u64,
    /// The expiry time in milliseconds since the Unix epoch, or `None` if the token never expires.
    pub expires: Option<u64>,
}

/// Adds a token to the tokens file, creating the file if necessary. Returns the token's secret,
/// which is not stored anywhere.
///
/// # Errors
/// Fails if the name is taken or invalid, there are too many tokens, or the file cannot be read or
/// written.
pub fn create(path: &Path, new: NewToken) -> Result<String, TokensError> {
    let name = new.identity.name.clone();
    check_new_name(&name).map_err(|fact| TokensError::Refused(name.clone(), fact))?;
    let mut random = [0; TOKEN_BYTES];
    getrandom::fill(&mut random).expect("the operating system gives random bytes");
    let token = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(random));
    change(path, |tokens| {
        if tokens.all.iter().any(|it| it.identity.name == name) {
            let reason = "already exists; revoke it first, or choose another name";
            return Err(TokensError::Refused(name, reason));
        }
        if tokens.all.len() >= MAX_TOKENS {
            let reason = "exceeds the limit of 1000 tokens per host; revoke some";
            return Err(TokensError::Refused(name, reason));
        }
        tokens.insert(Token {
            identity: Arc::new(new.identity),
            created: new.created,
            expires: new.expires,
            hash: hash_of(&token),
        });
        Ok(())
    })?;
    Ok(token)
}

/// Replaces a token's rights and expiry but keeps its secret. `known` is the token as the caller
/// last read it. The call fails if the stored token has changed since then.
pub fn alter(path: &Path, known: &Token, wanted: NewToken) -> Result<(), TokensError> {
    change(path, |tokens| {
        let Some(token) = tokens.all.iter_mut().find(|token| *token == known) else {
            let reason = "was changed by somebody else in the meantime; review it and try again";
            return Err(TokensError::Refused(wanted.identity.name, reason));
        };
        token.identity = Arc::new(wanted.identity);
        token.expires = wanted.expires;
        Ok(())
    })
}

/// Removes a token from the file, and returns the number of remaining tokens. An empty file is
/// kept, so that the host continues to require tokens.
///
/// # Errors
/// Fails if there is no such token, or the file cannot be read or written.
pub fn revoke(path: &Path, name: &str) -> Result<usize, TokensError> {
    let left = change(path, |tokens| {
        let kept = tokens.all.iter().filter(|it| it.identity.name != name);
        let kept: Vec<Token> = kept.cloned().collect();
        if kept.len() == tokens.all.len() {
            return Err(match shared::is_revocation_pending(path, name) {
                true => TokensError::Refused(name.to_owned(), UNCONFIRMED),
                false => TokensError::Unknown(name.to_owned()),
            });
        }
        shared::note_revoked(path, tokens, name)?;
        *tokens = Tokens::default();
        kept.into_iter().for_each(|token| tokens.insert(token));
        Ok(tokens.all.len())
    })?;
    if shared::is_pending(path) {
        return Err(TokensError::Refused(name.to_owned(), UNCONFIRMED));
    }
    Ok(left)
}

/// Reads, edits and rewrites the tokens file under an exclusive lock.
fn change<T>(
    path: &Path,
    edit: impl FnOnce(&mut Tokens) -> Result<T, TokensError>,
) -> Result<T, TokensError> {
    let locked = lock(path)?;
    let mut tokens = Tokens::read(path)?.unwrap_or_default();
    let done = edit(&mut tokens)?;
    replace(path, &text_of(tokens.written()))?;
    drop(locked);
    shared::wait(path);
    Ok(done)
}

/// Takes an exclusive lock on the data directory itself. A separate lock file would belong to the
/// user who created it, and other users might be unable to open it. If the tokens file is a
/// symbolic link, the target's directory is locked instead, because other links may share it.
fn lock(path: &Path) -> Result<std::fs::File, TokensError> {
    let failed = |source| TokensError::io(path, "written", source);
    let target = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let directory = std::fs::File::open(directory_of(&target)).map_err(failed)?;
    directory.lock().map_err(failed)?;
    Ok(directory)
}

/// Creates the temporary file for a replacement.
fn create_draft(path: &Path) -> io::Result<std::fs::File> {
    // An interrupted write may have left a temporary file with other content or permissions.
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    // `create_new` does not follow links, so root cannot be tricked into giving away another file.
    let mut options = std::fs::OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    options.open(path)
}

/// Returns the target of the symbolic link `link`, if the user `writer` may write through it.
///
/// Only the host's user may. Otherwise that user could point the link at any file, and have root
/// overwrite it. For the same reason, root follows no link in another user's directory.
fn link_target(link: &Path, host: u32, writer: u32) -> io::Result<PathBuf> {
    let directory = std::fs::metadata(directory_of(link))?.uid();
    let user = if host == ROOT { directory } else { host };
    if writer != user {
        return Err(io::Error::other(format!(
            "it is a symbolic link, which only user {user} may write through; run the command as \
             that user, or replace the link with a copy of its target"
        )));
    }
    link.canonicalize()
}

/// Replaces a file atomically, or its target if it is a symbolic link. The caller holds the lock.
fn replace(path: &Path, text: &str) -> Result<(), TokensError> {
    let failed = |source| TokensError::io(path, "written", source);
    let owner = Owner::of(directory_of(path)).map_err(failed)?;
    let (mut target, mut new) = (path.to_owned(), path.with_extension("new"));
    let mut file = create_draft(&new).map_err(failed)?;
    if path.is_symlink() {
        // The owner of a new file is the user that this process runs as.
        let writer = file.metadata().map_err(failed)?.uid();
        std::fs::remove_file(&new).map_err(failed)?;
        target = link_target(path, owner.user, writer).map_err(failed)?;
        new = target.with_extension("oncue-new");
        file = create_draft(&new).map_err(|source| TokensError::Io {
            path: target.clone(),
            what: "written",
            source,
        })?;
    }
    let written = owner
        .adopt(&file)
        .and_then(|()| file.write_all(text.as_bytes()))
        .and_then(|()| file.sync_all())
        .and_then(|()| std::fs::rename(&new, &target))
        .and_then(|()| std::fs::File::open(directory_of(&target))?.sync_all());
    if written.is_err() {
        // The first error is the one to report; the next change removes what this leaves.
        let _ = std::fs::remove_file(&new);
    }
    written.map_err(failed)
}

#[cfg(test)]
mod tests;
