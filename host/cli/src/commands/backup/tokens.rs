//! Records a stopped host's tokens in its backup, and warns about tokens after a restore.
//!
//! A backup cannot know of later revocations, so the operator must check the tokens. The warnings
//! are printed even with --quiet.

use std::path::Path;

use oncue_access::tokens::shared::is_lost;
use oncue_access::tokens::{Tokens, revocations};
use oncue_daemon::home::PREVIOUS;
use oncue_store::backup::{Summary, TokenSummary};
use oncue_terminal::render::Screen;

/// Describes the tokens of the stopped host whose data directory is `data`.
pub(super) fn of_directory(data: &Path) -> TokenSummary {
    let mut path = Tokens::path(data);
    // A copy that was moved aside has no tokens file of its own.
    if data.ends_with(PREVIOUS) && !path.exists() {
        path = Tokens::path(&data.join(".."));
    }
    let file = Tokens::read(&path);
    let all = file.iter().flatten().flat_map(Tokens::all);
    let names = all.map(|token| format!("{} ({})", token.identity.name, token.identity.role));
    // Unusable token files must not prevent a backup of the messages.
    let (revoked, incomplete) = revocations::salvage(&path);
    TokenSummary {
        required: !matches!(file, Ok(None)) || is_lost(&path),
        names: names.collect(),
        revoked,
        incomplete,
    }
}

/// Warns if the list of revoked tokens in `backup` may be incomplete.
pub(super) fn warn_of_damaged_list(screen: &Screen, backup: &Summary) {
    if backup.tokens.as_ref().is_some_and(|it| it.incomplete) {
        screen.warn_incomplete(
            "the backup may lack revocations, because the host's file \"tokens-revoked\" was \
             damaged or unreadable. After a restore, an old tokens.toml could make a revoked token \
             valid again. Fix that file and take a new backup, or check \"oncue token list\" after \
             the restore",
        );
    }
}

/// Warns that restoring `backup` can make revoked access tokens valid again.
///
/// The backup knows nothing of later revocations. A token revoked since the backup therefore works
/// again if the restored host's tokens file still lists it. The warning names any tokens recorded
/// in the backup, and suggests a command to check the data directory `data`.
pub(super) fn warn_of_revocations(screen: &Screen, backup: &Summary, data: &Path) {
    let fact = match &backup.tokens {
        Some(tokens) if tokens.names.is_empty() => return,
        Some(tokens) => format!(
            "tokens that were revoked after the backup can work again, if the restored host's \
             tokens.toml still lists them. The host had these tokens when the backup was taken: \
             {names}. Some may have been revoked since then or on another host",
            names = tokens.names.join(", ")
        ),
        None => "this backup does not record its host's tokens. If the restored host has no \
            tokens.toml, it serves the restored store without authentication. If its tokens.toml \
            is an old copy, any token that was revoked since that copy works again"
            .to_owned(),
    };
    screen.warn_incomplete(&format!(
        "{fact}; revoke such tokens again. {}",
        listing_hint(data)
    ));
}

/// Returns the advice to check the tokens in the data directory `data`.
pub(super) fn listing_hint(data: &Path) -> String {
    format!(
        "Before you start the host, check its tokens with: oncue token list --data-dir \"{}\"",
        data.display()
    )
}
