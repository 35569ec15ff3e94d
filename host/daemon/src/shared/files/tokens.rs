//! Keeps the tokens file and the database alike, on a connection of its own, so that no large
//! plugin holds up a revocation.
//!
//! The store's tokens take effect in memory even if the file cannot be written. Each host reports
//! the revision that is in effect, and a revocation is complete once all running hosts have it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{io, thread};

use oncue_access::Access;
use oncue_access::tokens::shared::{Local, POLL, TokenSet};
use oncue_access::tokens::{Tokens, TokensError};
use oncue_manager::contract::plugin::UNSHARED;
use oncue_postgres::{Document, Files, Postgres};
use oncue_store::cluster::Member;
use oncue_terminal::exit::{Exit, Failure};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use crate::shared::fitness::TOKENS_FILE;
use crate::shared::joining::patiently;

const NAME: &str = "tokens";

/// The note in which a host reports the revision of the tokens that it has in effect.
const IN_EFFECT: &str = "tokens-revision";

/// Its thread ends with the last clone.
#[derive(Clone)]
pub(crate) struct SharedTokens(Arc<Mutex<Exchange>>);

struct Exchange {
    path: PathBuf,
    files: Files,
    revision: String,
    set: TokenSet,
    /// The host's side when it was merged with this revision.
    merged: Option<Local>,
    /// `None` while the host starts.
    host: Option<(Arc<Member>, Access)>,
    /// The revision that this host has reported last.
    reported: String,
}

/// Why the file is behind the store's tokens.
enum Behind {
    /// The file cannot be read or written.
    File(TokensError),
    /// This host's changes cannot be stored.
    Database(io::Error),
    /// This host has revoked a token, and the named one has not confirmed that.
    Unconfirmed(String),
}

impl From<Behind> for io::Error {
    fn from(behind: Behind) -> Self {
        match behind {
            Behind::File(error) => Self::new(io::ErrorKind::Unsupported, error),
            Behind::Database(error) => error,
            Behind::Unconfirmed(host) => {
                Self::other(format!("host \"{host}\" has not confirmed a revocation"))
            }
        }
    }
}

impl SharedTokens {
    /// Merges once, before the host decides whether it may listen.
    pub(crate) async fn fetch(database: &Postgres, data: &Path) -> Result<Self, Failure> {
        let tokens = Self(Arc::new(Mutex::new(Exchange {
            path: Tokens::path(data),
            files: Files::new(database),
            revision: String::new(),
            set: TokenSet::default(),
            merged: None,
            host: None,
            reported: String::new(),
        })));
        let merged = patiently(database, move |_| {
            let behind = tokens.0.lock().merge()?;
            behind.map_or(Ok(tokens), |behind| Err(behind.into()))
        });
        // A full disk is no wrong setting: systemd is to try again.
        let failed = |failure: Failure| Failure::new(Exit::Failed, failure.message);
        merged.await.map_err(failed)
    }

    /// Puts the store's current tokens into effect. An error of the kind `Unsupported` needs an
    /// operator.
    pub(super) fn refresh(&self) -> io::Result<()> {
        self.0.lock().merge().map(drop)
    }

    /// Lends its line, which is open already.
    pub(super) fn line(&self) -> MappedMutexGuard<'_, Files> {
        MutexGuard::map(self.0.lock(), |exchange| &mut exchange.files)
    }

    /// Goes on merging.
    pub(super) fn follow(&self, member: Arc<Member>, access: Access) -> io::Result<()> {
        self.0.lock().host = Some((member.clone(), access));
        let exchange = Arc::downgrade(&self.0);
        let follow = move || {
            let mut said = None;
            while let Some(done) = exchange.upgrade().map(|it| it.lock().merge()) {
                let is_waiting = matches!(done, Ok(Some(Behind::Unconfirmed(_))));
                let error = done.map_or_else(Some, |behind| behind.map(io::Error::from));
                let trouble = error.map(|why| format!("tokens are not shared for now: {why}"));
                match trouble.as_ref().filter(|_| trouble != said) {
                    // Every revocation waits for a moment.
                    Some(why) if is_waiting => tracing::info!("{why}"),
                    Some(why) => tracing::warn!("{why}"),
                    None => {}
                }
                member.note(&format!("{UNSHARED}{NAME}"), trouble.clone());
                said = trouble;
                thread::sleep(POLL);
            }
        };
        thread::Builder::new()
            .name("oncue-tokens".to_owned())
            .spawn(follow)
            .map(drop)
    }
}

impl Exchange {
    /// Unless this fails, the store's tokens are in effect. Returns why the file is behind them.
    fn merge(&mut self) -> io::Result<Option<Behind>> {
        let behind = loop {
            self.read()?;
            match self.merged.take() {
                Some(local) if local.is_current() => {
                    self.merged = Some(local);
                    break None;
                }
                // A copy over the file gets a moment to end.
                Some(_) => thread::sleep(POLL / 10),
                None => {}
            }
            if let Err(behind) = self.merge_file() {
                break Some(behind);
            }
        };
        if let Some((member, access)) = &self.host {
            access.apply_shared(behind.is_some().then_some(&self.set));
            let file_fault = match &behind {
                Some(Behind::File(error)) => Some(error.to_string()),
                _ => None,
            };
            member.note(TOKENS_FILE, file_fault);
            if self.reported != self.revision {
                self.reported.clone_from(&self.revision);
                member.note(IN_EFFECT, Some(self.revision.clone()));
                // Another host may be waiting for this. After a failure the next beat reports it.
                let _ = member.refresh();
            }
        }
        Ok(behind)
    }

    /// Takes one step: sends this host's changes to the store, or the store's to the file.
    fn merge_file(&mut self) -> Result<(), Behind> {
        let local = Local::read(&self.path).map_err(Behind::File)?;
        let set = local.merge(&self.set);
        if set != self.set {
            return self.write(&set).map_err(Behind::Database);
        }
        if local.has_new_revocation()
            && let Some(host) = self.unconfirmed_host().map_err(Behind::Database)?
        {
            return Err(Behind::Unconfirmed(host));
        }
        local.adopt(&set).map_err(Behind::File)?;
        self.merged = Some(local);
        Ok(())
    }

    /// Returns the name of another running host that does not have this revision in effect.
    fn unconfirmed_host(&self) -> io::Result<Option<String>> {
        let Some((member, _)) = &self.host else {
            return Ok(None);
        };
        let roster = member.refresh()?;
        let alive = roster.hosts.iter().filter(|row| roster.is_alive(row));
        let mut others = alive
            .map(|row| &row.report)
            .filter(|host| host.nonce != member.nonce());
        let found = others.find(|host| match host.notes.get(IN_EFFECT) {
            Some(revision) => *revision != self.revision,
            // An older version reports only its failures.
            None => host.notes.contains_key(&format!("{UNSHARED}{NAME}")),
        });
        Ok(found.map(|host| host.identity.name.clone()))
    }

    fn read(&mut self) -> io::Result<()> {
        if let Some((revision, body)) = self.files.read(NAME, &self.revision)? {
            self.set = match body.is_empty() {
                true => TokenSet::default(),
                false => serde_json::from_slice(&body).map_err(damaged)?,
            };
            (self.revision, self.merged) = (revision, None);
        }
        Ok(())
    }

    /// Does nothing if another host was faster. The next read shows the result.
    fn write(&mut self, set: &TokenSet) -> io::Result<()> {
        let written = self.files.write(&Document {
            name: NAME,
            body: &serde_json::to_vec(set)?,
            replaces: &self.revision,
            ..Document::default()
        });
        written.map(drop)
    }
}

fn damaged(error: serde_json::Error) -> io::Error {
    let text = format!(
        "the tokens in the database are damaged ({error}); empty their body in table \
         \"documents\", and the hosts send theirs again"
    );
    io::Error::new(io::ErrorKind::Unsupported, text)
}
