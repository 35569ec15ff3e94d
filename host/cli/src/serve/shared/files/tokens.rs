//! Keeps the tokens file and the database alike, on a line of its own: no large plugin holds up a
//! revocation.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

use oncue_manager::contract::plugin::UNSHARED;
use oncue_postgres::{Document, Files, Postgres};
use oncue_server::auth::tokens::shared::{Local, POLL, TokenSet};
use oncue_server::auth::tokens::{Tokens, TokensError};
use oncue_store::cluster::Member;
use oncue_terminal::exit::{Exit, Failure};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use crate::serve::shared::joining::patiently;

const NAME: &str = "tokens";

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
        })));
        let merged = patiently(database, move |_| tokens.merge().map(|()| tokens)).await;
        // A full disk is no wrong setting: systemd is to try again.
        merged.map_err(|failure| Failure::new(Exit::Failed, failure.message))
    }

    /// Merges now. An error of the kind `Unsupported` needs an operator.
    pub(super) fn merge(&self) -> io::Result<()> {
        self.0.lock().merge()
    }

    /// Lends its line, which is open already.
    pub(super) fn line(&self) -> MappedMutexGuard<'_, Files> {
        MutexGuard::map(self.0.lock(), |exchange| &mut exchange.files)
    }

    /// Goes on merging.
    pub(super) fn follow(&self, member: Arc<Member>) -> io::Result<()> {
        let exchange = Arc::downgrade(&self.0);
        let follow = move || {
            let mut said = None;
            while let Some(done) = exchange.upgrade().map(|it| it.lock().merge()) {
                let trouble = done
                    .err()
                    .map(|why| format!("tokens are not shared for now: {why}"));
                if let Some(why) = trouble.as_ref().filter(|_| trouble != said) {
                    tracing::warn!("{why}");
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
    fn merge(&mut self) -> io::Result<()> {
        let unusable = |error: TokensError| io::Error::new(io::ErrorKind::Unsupported, error);
        loop {
            self.read()?;
            match self.merged.take() {
                Some(local) if local.is_current() => {
                    self.merged = Some(local);
                    return Ok(());
                }
                // A copy over the file gets a moment to end.
                Some(_) => thread::sleep(POLL / 10),
                None => {}
            }
            let local = Local::read(&self.path).map_err(unusable)?;
            let set = local.merge(&self.set);
            if set == self.set || self.write(&set)? {
                local.adopt(&set).map_err(unusable)?;
                self.merged = Some(local);
            }
        }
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

    /// False when another host was faster.
    fn write(&mut self, set: &TokenSet) -> io::Result<bool> {
        let written = self.files.write(&Document {
            name: NAME,
            body: &serde_json::to_vec(set)?,
            replaces: &self.revision,
            ..Document::default()
        })?;
        Ok(written.is_some())
    }
}

fn damaged(error: serde_json::Error) -> io::Error {
    let text = format!(
        "the tokens in the database are damaged ({error}); empty their body in table \
         \"documents\", and the hosts send theirs again"
    );
    io::Error::new(io::ErrorKind::Unsupported, text)
}
