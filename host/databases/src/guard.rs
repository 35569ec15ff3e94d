//! Decides whether a handler's statement may be sent, by reading its first words.
//!
//! The first words are enough because of two rules of PostgreSQL itself. The extended protocol
//! rejects a text with several statements, and a procedure or `DO` block cannot commit inside a
//! transaction block. This module does not check syntax or privileges.

mod blocks;
mod local_settings;
mod locks;
mod session_state;
mod tokens;
mod used_names;

pub(crate) use self::local_settings::makes_local_setting;
pub(crate) use self::locks::{advisory_calls, locks_out_writers};
pub(crate) use self::session_state::{SessionChange, session_change};
pub(crate) use self::tokens::Pieces;
use self::tokens::{Token, Tokens};
pub(crate) use self::used_names::UsedNames;

/// The longest identifier that PostgreSQL does not truncate, in bytes.
const NAME_BYTES_MAX: usize = 63;

/// The kind of a handler's SQL statement, which determines how the host executes it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Statement {
    /// The statement is sent to the server unchanged.
    Plain,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
}

/// The reason why the host refuses to send a handler's SQL statement to the database.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(
        "{0} is refused, because only the host can begin or end the transaction. For a nested \
         transaction, use a savepoint or the transaction functions of oncue's library for your \
         language"
    )]
    TransactionControl(&'static str),
    #[error(
        "a handler cannot set a transaction's isolation level or access mode. To change the \
         isolation level, set default_transaction_isolation for the database user. Then end that \
         user's open sessions, which keep the old value"
    )]
    SetTransaction,
    #[error("COPY is not supported; use INSERT with array parameters and unnest, or SELECT")]
    Copy,
    #[error("the SQL text contains several statements; send one statement in each call")]
    Several,
    #[error("the statement contains a NUL character")]
    Nul,
    #[error(
        "the statement is malformed; write SAVEPOINT name, RELEASE SAVEPOINT name or ROLLBACK TO \
         SAVEPOINT name"
    )]
    MalformedSavepoint,
    #[error(
        "the statement is refused, because a SET LOCAL, set_config(..., true), SET CONSTRAINTS or \
         ON COMMIT DROP from an earlier nested transaction is still in effect. Committing a nested \
         transaction only releases a savepoint. Move the refused statement into that nested \
         transaction, or use SET or set_config(..., false) for settings and DROP TABLE for tables"
    )]
    AfterLocalSetting,
    #[error(
        "the statement is refused, because a transaction-local setting made by the stored function \
         or prepared statement \"{0}\" may still be in effect. An earlier nested transaction may \
         have run that code, and its commit only released a savepoint. Move the refused statement \
         into that nested transaction, or use SET or set_config(..., false) in that code"
    )]
    AfterFunctionSetting(String),
    #[error(
        "the statement is refused, because it could miss the changes of the deferred trigger \
         \"{0}\". The handler committed a nested transaction, but that only releases a savepoint \
         and runs no deferred triggers. Move the statement into that nested transaction, just \
         after a SET CONSTRAINTS ALL IMMEDIATE, or leave it to a follow-up message"
    )]
    AfterDeferredTrigger(String),
    #[error(
        "the statement is refused, because the ON COMMIT clause of the temporary table \"{0}\" was \
         not applied. A stored function created the table, and committing a nested transaction \
         only releases a savepoint. Change the handler to drop the table before it commits the \
         nested transaction"
    )]
    AfterTemporaryTable(String),
    #[error(
        "ON COMMIT DELETE ROWS is refused, because a commit in a handler only releases a savepoint \
         and would not delete the rows. Empty the table with TRUNCATE instead"
    )]
    DeleteRowsOnCommit,
    #[error(
        "this statement cannot change a setting now, because the deferred trigger \"{0}\" has not \
         run yet and would see the new value. Change the setting before the first write. If the \
         process handles several messages in one transaction, set batch=1 on the process"
    )]
    BeforeDeferredTrigger(String),
    #[error(
        "the lock is refused, because it would not protect the handler's reads. At the isolation \
         levels REPEATABLE READ and SERIALIZABLE, the host takes the snapshot before the handler's \
         first statement. The handler would miss the changes of the lock's previous holder. Set \
         default_transaction_isolation to 'read committed' for the database user, and end that \
         user's open sessions. Alternatively, make all writers UPDATE the same row instead of \
         taking the lock"
    )]
    LockAfterSnapshot,
}

/// Checks that a handler may run the SQL statement `text`, and returns whether it is a savepoint
/// command or an ordinary statement.
pub(crate) fn check(text: &str) -> Result<Statement, Refusal> {
    if text.contains('\0') {
        return Err(Refusal::Nul);
    }
    // PostgreSQL ignores empty statements, so `;COMMIT` is a single statement.
    let mut tokens = Tokens::new(text).skip_while(|token| *token == Token::Semicolon);
    let Some(first) = tokens.next() else {
        return Ok(Statement::Plain);
    };
    let mut rest = tokens.peekable();
    let mut controls = ["BEGIN", "START", "COMMIT", "END", "ABORT"].into_iter();
    if let Some(word) = controls.find(|word| first.is(word)) {
        return Err(Refusal::TransactionControl(word));
    }
    let mut accept = |word: &str| rest.next_if(|token| token.is(word)).is_some();
    if first.is("ROLLBACK") {
        let _ = accept("WORK") || accept("TRANSACTION");
        if !accept("TO") {
            return Err(Refusal::TransactionControl("ROLLBACK"));
        }
        return savepoint_name(rest, true).map(Statement::RollbackTo);
    } else if first.is("RELEASE") {
        return savepoint_name(rest, true).map(Statement::Release);
    } else if first.is("SAVEPOINT") {
        return savepoint_name(rest, false).map(Statement::Savepoint);
    } else if first.is("COPY") {
        return Err(Refusal::Copy);
    } else if first.is("PREPARE") && accept("TRANSACTION") {
        return Err(Refusal::TransactionControl("PREPARE TRANSACTION"));
    } else if first.is("SET") {
        let _ = accept("LOCAL") || accept("SESSION");
        let _ = accept("SESSION");
        if accept("TRANSACTION") || accept("CHARACTERISTICS") {
            return Err(Refusal::SetTransaction);
        }
    }
    if session_state::sets_transaction_default(text) {
        return Err(Refusal::SetTransaction);
    } else if session_state::acts_on_commit(text, "DELETE") {
        return Err(Refusal::DeleteRowsOnCommit);
    }
    // The body of a rule or function may contain semicolons, so the server judges `CREATE`.
    let mut after = rest.skip_while(|token| *token != Token::Semicolon);
    if !first.is("CREATE") && text.contains(';') && after.any(|it| it != Token::Semicolon) {
        return Err(Refusal::Several);
    }
    Ok(Statement::Plain)
}

/// Parses the savepoint name that ends an SQL statement, and normalises it as PostgreSQL does. If
/// `allows_keyword` is set, the keyword `SAVEPOINT` may precede the name.
fn savepoint_name<'a>(
    mut tokens: impl Iterator<Item = Token<'a>>,
    allows_keyword: bool,
) -> Result<String, Refusal> {
    let statement = tokens.by_ref().take_while(|it| *it != Token::Semicolon);
    let words: Vec<_> = statement.take(3).collect();
    let name = match &words[..] {
        [name] => name,
        [keyword, name] if allows_keyword && keyword.is("SAVEPOINT") => name,
        _ => return Err(Refusal::MalformedSavepoint),
    };
    if tokens.any(|token| token != Token::Semicolon) {
        return Err(Refusal::Several);
    }
    let name = match name {
        Token::Word(word) => word.to_ascii_lowercase(),
        Token::Quoted(quoted) if !quoted.is_empty() => quoted.replace("\"\"", "\""),
        _ => return Err(Refusal::MalformedSavepoint),
    };
    Ok(name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transaction_control_is_refused_in_every_spelling() {
        for text in [
            "commit",
            "COMMIT AND CHAIN",
            "rollback and chain",
            "ROLLBACK WORK",
            "ROLLBACK PREPARED 'x'",
            "eNd",
            "abort",
            "begin isolation level serializable",
            "start transaction",
            "prepare/**/transaction'x'",
            " ;; \x0b\x0c commit",
            "-- note\rcommit",
            "/* a /* nested */ select */ commit",
            "/*/ select */commit--",
        ] {
            let refused = matches!(check(text), Err(Refusal::TransactionControl(_)));
            assert!(refused, "{text:?}");
        }
    }

    #[test]
    fn other_statements_that_cannot_work_are_refused() {
        for (text, refusal) in [
            ("select 1; commit", Refusal::Several),
            ("select 'a\\'; commit", Refusal::Several),
            ("select a$b$; commit --$b$", Refusal::Several),
            ("savepoint a; commit", Refusal::Several),
            ("copy t from stdin", Refusal::Copy),
            ("set local transaction read only", Refusal::SetTransaction),
            (
                "set session characteristics as transaction read only",
                Refusal::SetTransaction,
            ),
            (
                "select set_config('default_transaction_isolation', $1, false)",
                Refusal::SetTransaction,
            ),
            (
                "create temp table a () on commit delete rows",
                Refusal::DeleteRowsOnCommit,
            ),
            ("select 1\0", Refusal::Nul),
            ("rollback to a and chain", Refusal::MalformedSavepoint),
            ("release u&\"a\"", Refusal::MalformedSavepoint),
        ] {
            assert_eq!(check(text), Err(refusal), "{text:?}");
        }
    }

    #[test]
    fn keywords_and_semicolons_in_literals_and_comments_are_data() {
        for text in [
            "",
            "select 1;; -- commit",
            "select 'a'';commit', \"b;commit\", E'\\';commit', $1",
            "do $body$ begin perform $$;$$; end $body$;",
            "commitment",
            "show default_transaction_isolation",
            "prepare p as select 1",
            "create function f() returns int begin atomic select 1; end",
            "select 'unterminated; é",
        ] {
            assert_eq!(check(text), Ok(Statement::Plain), "{text:?}");
        }
    }

    #[test]
    fn savepoint_names_are_normalised() {
        let name = str::to_owned;
        assert_eq!(check("SAVEPOINT Ab;"), Ok(Statement::Savepoint(name("ab"))));
        let quoted = check("release savepoint \"A\"\"b\"");
        assert_eq!(quoted, Ok(Statement::Release(name("A\"b"))));
        let keyword = check("rollback work to savepoint");
        assert_eq!(keyword, Ok(Statement::RollbackTo(name("savepoint"))));
    }
}
