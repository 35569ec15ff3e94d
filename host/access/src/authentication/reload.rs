//! Reloads the tokens file while the host runs, and decides what applies when the file is unusable.

use std::sync::Arc;
use std::{fs, io};

use super::{Access, Mode};
use crate::audit::Audit;
use crate::tokens::shared::TokenSet;
use crate::tokens::{MARKER, Tokens, TokensError};

impl Access {
    /// Overrides the local tokens file with `set`, the access tokens from the database that all
    /// hosts share. `None` removes the override.
    ///
    /// Use this while the local file cannot be brought up to date with the database.
    pub fn apply_shared(&self, set: Option<&TokenSet>) {
        if self.0.shared.load().as_deref() != set {
            self.0.shared.store(set.cloned().map(Arc::new));
            self.reload(true);
        }
    }

    /// Reloads the tokens file if it has changed, or unconditionally if `always` is set. If new
    /// tokens take effect, records the reload in `audit`.
    pub fn refresh(&self, audit: Option<&Audit>, always: bool) {
        if self.reload(always)
            && let Some(audit) = audit
        {
            self.update_marker();
            audit.note_host("tokens-read", &self.names().join(", "));
        }
    }

    /// Reloads the tokens file if it has changed, or unconditionally if `always` is set. Returns
    /// whether new tokens were applied. An unchanged file costs one `stat` call. Concurrent callers
    /// wait for a reload in progress and then see its result.
    pub fn reload(&self, always: bool) -> bool {
        let Some(path) = self
            .0
            .path
            .as_deref()
            .filter(|_path| self.0.mode != Mode::Off)
        else {
            return false;
        };
        let now = self.stamp();
        let mut read = self.lock_loaded_stamp();
        if *read == now && !always {
            return false;
        }
        // Take the stamp again under the lock, so that any later change triggers another reload.
        let now = self.stamp();
        if *read == now && !always {
            return false;
        }
        *read = now;
        if let Some(tokens) = self.0.shared.load_full().and_then(|it| it.in_effect(path)) {
            let is_new = !self.is_enforced() || tokens.all() != self.0.held.load().tokens.all();
            if is_new {
                self.take(tokens);
            }
            return is_new;
        }
        let tokens = Tokens::read(path);
        let is_missing = matches!(tokens, Ok(None)) && self.is_enforced();
        if tokens.is_ok() && !is_missing {
            self.0.fault.store(None);
        }
        match tokens {
            Ok(Some(tokens)) => {
                tracing::info!(tokens = tokens.all().len(), "tokens reloaded");
                self.take(tokens);
                true
            }
            Ok(None) if is_missing => {
                let fault = format!(
                    "tokens file \"{path}\" no longer exists, so all requests are rejected; \
                     put the file back, create new tokens for all clients, or restart the host \
                     with --auth off",
                    path = path.display()
                );
                let before = self.0.fault.swap(Some(Arc::new(fault.clone())));
                // The reload is repeated for as long as there is a fault.
                let is_new = before.as_deref() != Some(&fault) || !self.has_no_tokens();
                if is_new {
                    tracing::warn!("{fault}");
                    self.take(Tokens::default());
                }
                is_new
            }
            Ok(None) => false,
            // A transient error such as running out of file descriptors must not lock a host that
            // has no tokens file.
            Err(_) if now.is_none() && !self.is_enforced() => false,
            Err(error) => {
                self.handle_unusable_file(&error);
                false
            }
        }
    }

    /// Handles a failure to load the tokens file, by either keeping the previous tokens or
    /// rejecting all requests.
    ///
    /// The previous tokens are kept only if there are any and the error is a syntax error or unsafe
    /// file permissions.
    fn handle_unusable_file(&self, error: &TokensError) {
        // If the file is unreadable, any of the previous tokens may have been revoked. A host
        // without tokens rejects all requests too, even if it did not require authentication
        // before.
        let is_unreadable = matches!(error, TokensError::Io { .. } | TokensError::Denied { .. });
        let closes = is_unreadable || self.has_no_tokens();
        let effect = if closes {
            "all requests are rejected"
        } else {
            "the tokens file cannot be loaded, so the previous tokens stay in effect"
        };
        self.0
            .fault
            .store(Some(Arc::new(format!("{effect}: {error}"))));
        if closes {
            self.take(Tokens::default());
        }
    }

    fn has_no_tokens(&self) -> bool {
        self.0.held.load().tokens.all().is_empty()
    }

    /// Creates or removes the marker file which records that this host requires tokens. At the next
    /// start, the marker distinguishes a lost tokens file from one that never existed.
    pub fn update_marker(&self) {
        let Some(path) = &self.0.path else { return };
        let marker = path.with_file_name(MARKER);
        let updated: io::Result<()> = match (self.is_enforced(), marker.exists()) {
            (true, false) => fs::write(&marker, ""),
            (false, true) if !path.exists() => fs::remove_file(&marker),
            _ => Ok(()),
        };
        if let Err(error) = updated {
            tracing::warn!(%error, "cannot update \"{}\"", marker.display());
        }
    }

    /// Returns whether the file `tokens-required` exists beside the tokens file. Its presence
    /// records that this host requires authentication.
    #[must_use]
    pub fn has_marker(&self) -> bool {
        let path = self.0.path.as_ref();
        path.is_some_and(|path| path.with_file_name(MARKER).exists())
    }

    /// Returns why the tokens file is unusable, for operators.
    pub fn fault(&self) -> Option<String> {
        self.0.fault.load().as_deref().cloned()
    }

    /// Checks the list of revoked tokens for changes. Returns whether the tokens must be reloaded
    /// although their own file may be unchanged.
    pub fn poll_revocations(&self) -> bool {
        let path = self.0.path.as_deref().filter(|_| self.is_enforced());
        path.is_some_and(|path| self.0.revocations.poll(path, &self.0.held.load().tokens))
    }

    /// Returns the reason for the alarm `tokens-unusable`, or `None` if it should not be raised.
    pub fn alarm(&self) -> Option<String> {
        let is_empty = self.is_enforced() && self.has_no_tokens();
        let empty = "the tokens file has no tokens, so all requests are rejected";
        self.fault()
            .or_else(|| is_empty.then(|| empty.to_owned()))
            .or_else(|| self.0.revocations.damage())
    }

    /// Returns the error message for clients if the host is rejecting all requests because its
    /// tokens file is unusable.
    pub fn why_closed(&self) -> Option<&'static str> {
        let is_closed = self.0.fault.load().is_some() && self.has_no_tokens();
        is_closed.then_some(
            "the host cannot use its tokens file and rejects all requests; see the host's log",
        )
    }
}
