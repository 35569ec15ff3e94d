//! Reads and writes `tokens.toml`, which maps token hashes to identities. It never contains a token
//! itself.
//!
//! A token is `oncue_` followed by 32 random bytes. It cannot be guessed, so one round of SHA-256
//! is enough. The file is replaced atomically under a lock, has mode 0600, and is owned by the
//! host's user regardless of who writes it. A host reloads the file when it changes.

mod error;
mod file;
mod format;
pub mod revocations;
pub mod shared;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use oncue_core::names::{PluginName, RESERVED_PREFIX};
use sha2::{Digest as _, Sha256};

pub use self::error::TokensError;
pub(crate) use self::file::MARKER;
use self::file::{lock, replace};
pub use self::format::patterns;
use self::format::text_of;
use super::identity::{HOST, Identity, LOCAL, PLUGINS_DIRECTORY};

/// The name of the tokens file within the data directory.
pub const FILE: &str = "tokens.toml";

/// The interval at which a host checks its token and certificate files for changes.
pub const RELOAD_INTERVAL: Duration = Duration::from_millis(500);

/// The prefix of every token, which makes a leaked token recognisable.
pub const PREFIX: &str = "oncue_";

/// The number of random bytes in a token.
const TOKEN_BYTES: usize = 32;

/// The maximum number of tokens on a host.
pub const MAX_TOKENS: usize = 1_000;

const UNCONFIRMED: &str = "is revoked on this host, but may still work on other hosts that have \
    not confirmed the revocation. Check those hosts with \"oncue hosts\" and in this host's log. \
    This host cannot pass the revocation on while it is stopped or cannot reach the database, so \
    in that case revoke the token on a running host too";

/// The SHA-256 hash of a token.
pub(crate) type Hash = [u8; 32];

/// Returns the hash under which a token is stored.
pub(crate) fn hash_of(token: &str) -> Hash {
    Sha256::digest(token.as_bytes()).into()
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
    pub(crate) hash: Hash,
}

/// All tokens of a host.
#[derive(Clone, Debug, Default)]
pub struct Tokens {
    all: Vec<Token>,
    by_hash: HashMap<Hash, usize>,
    /// The names of the revoked tokens that the file still lists. They are not in `all`.
    ignored: Vec<String>,
}

impl Tokens {
    /// Returns the path of the tokens file in a data directory.
    #[must_use]
    pub fn path(data: &Path) -> PathBuf {
        data.join(FILE)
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

    /// Returns the names of the tokens that the file lists although they were revoked.
    #[must_use]
    pub fn ignored(&self) -> &[String] {
        &self.ignored
    }

    /// Returns the token with the given hash, even if it has expired.
    pub(crate) fn find(&self, hash: &Hash) -> Option<&Token> {
        self.by_hash.get(hash).and_then(|at| self.all.get(*at))
    }
}

/// Checks that a token's name is safe to use in logs, headers and a message's `put-by` field.
fn check_name(name: &str) -> Result<(), String> {
    PluginName::new(name)
        .map(|_name| ())
        .map_err(|error| error.to_string())?;
    if name == LOCAL {
        return Err(
            "the name is reserved for callers on hosts that run without authentication, so choose \
             another name"
                .to_owned(),
        );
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

/// Revokes a token permanently, and returns the number of remaining tokens. An empty file is kept,
/// so that the host continues to require tokens.
///
/// # Errors
/// Fails if there is no such token, or the file cannot be read or written.
pub fn revoke(path: &Path, name: &str) -> Result<usize, TokensError> {
    let (revoked, left) = change(path, |tokens| {
        let all = tokens.all.iter().cloned();
        let (revoked, kept): (Vec<Token>, Vec<Token>) =
            all.partition(|it| it.identity.name == name);
        if revoked.is_empty() {
            return Err(match shared::is_revocation_pending(path, name) {
                true => TokensError::Refused(name.to_owned(), UNCONFIRMED),
                false => TokensError::Unknown(name.to_owned()),
            });
        }
        shared::note_revoked(path, tokens, name)?;
        *tokens = Tokens::default();
        kept.into_iter().for_each(|token| tokens.insert(token));
        Ok((revoked, tokens.all.len()))
    })?;
    // The list is written second, because a host reloads only when the tokens file changes.
    let ids = revoked.iter().map(|it| revocations::id_of(&it.hash));
    let recorded = revocations::lock_and_add(path, ids.collect());
    if shared::is_pending(path) {
        return Err(TokensError::Refused(name.to_owned(), UNCONFIRMED));
    }
    recorded.map_err(|error| TokensError::Unrecorded(name.to_owned(), Box::new(error)))?;
    Ok(left)
}

/// Returns whether the tokens file at `path` is missing although the host has had tokens.
#[must_use]
pub fn is_missing(path: &Path) -> bool {
    path.with_file_name(MARKER).exists() && path.try_exists().is_ok_and(|exists| !exists)
}

/// Makes the host require authentication by creating an empty tokens file, if none exists. Returns
/// whether it created the file. The caller must hold the data directory's lock.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn require(path: &Path) -> Result<bool, TokensError> {
    match path.symlink_metadata() {
        Ok(_) => Ok(false),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            replace(path, &text_of(Vec::new())).map(|()| true)
        }
        Err(error) => Err(TokensError::io(path, "read", error)),
    }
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
    // The change is already in effect, and a host retries the marker when it loads the tokens.
    if let Err(error) = file::create_marker(path) {
        tracing::warn!(%error, "cannot create \"{MARKER}\"");
    }
    drop(locked);
    shared::wait(path);
    Ok(done)
}

#[cfg(test)]
mod tests;
