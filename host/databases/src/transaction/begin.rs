//! Begins a transaction, applies its settings and claims its inbox rows, in one round trip.

use std::sync::Arc;

use oncue_core::sql::Scalar;
use oncue_manager::contract::database::{Begin, Begun, InboxKey};

use super::{OpenTransaction, host_timeout};
use crate::connection::{field, text};
use crate::connector::Backend;
use crate::fault::Fault;
use crate::inbox;
use crate::pool::{Pool, Purpose};
use crate::values::parameter;

/// Identifies the session, and applies settings for this transaction only, as a pooler requires.
/// The last three make the text forms of values exact and independent of the user's defaults.
const SETTINGS: &str = "SELECT pg_backend_pid(), extract(epoch FROM now())::text,
    current_setting('transaction_read_only'), set_config('statement_timeout', $1, true),
    set_config('idle_in_transaction_session_timeout', $2, true),
    set_config('client_encoding', 'UTF8', true), set_config('DateStyle', 'ISO', true),
    set_config('extra_float_digits', '1', true)";

/// The column that follows those of [`SETTINGS`].
const IDENTITY_COLUMN: usize = 8;

/// The SQLSTATE for a table that does not exist.
const UNDEFINED_TABLE: &str = "42P01";

pub(crate) async fn begin(pool: &Arc<Pool>, begin: &Begin) -> Result<Begun, Fault> {
    let mut transaction = OpenTransaction::new(pool.lease(Purpose::Handler).await?);
    let fault = match transaction.start(begin).await {
        Ok((inbox, completed)) => return Ok(transaction.into_begun(inbox, completed)),
        Err(fault) => fault,
    };
    // A pooled connection may have broken, lost its primary, or remember a table that is gone.
    let is_stale = match &fault {
        Fault::Lost(_) | Fault::Timeout(_) | Fault::ReadOnly | Fault::Unexpected => true,
        Fault::Server(error) => error.sqlstate == UNDEFINED_TABLE,
        _ => false,
    };
    if !is_stale {
        return Err(fault);
    }
    transaction.lease.close();
    pool.close_idle();
    if !transaction.lease.is_reused {
        return Err(fault);
    }
    let mut transaction = OpenTransaction::new(pool.lease(Purpose::Handler).await?);
    let (inbox, completed) = transaction.start(begin).await?;
    Ok(transaction.into_begun(inbox, completed))
}

type Claimed = (String, Vec<InboxKey>);

impl OpenTransaction {
    /// Returns the inbox's identity, and the claimed keys that already have a value.
    async fn start(&mut self, begin: &Begin) -> Result<Claimed, Fault> {
        let attributes = self.lease.pool.attributes.clone();
        let connection = self.lease.connection()?;
        let table = match (&begin.claims, connection.facts.inbox.clone()) {
            (None, _) => None,
            (Some(_), Some(table)) => Some(table),
            (Some(_), None) => Some(inbox::prepare(connection).await?),
        };
        let identity = table.as_deref().map_or("''".to_owned(), inbox::identity);
        // The server's settings are 32-bit numbers, and 0 would turn a limit off.
        let limits = [attributes.statement_timeout, begin.idle_limit];
        let limits = limits.map(|limit| parameter(limit.clamp(1, i32::MAX as u64)));
        connection.command("BEGIN")?;
        connection.query(&format!("{SETTINGS}, {identity}"), &limits, 0)?;
        let keys = begin.claims.as_deref().unwrap_or_default();
        if let (Some(table), [_, ..]) = (&table, keys) {
            inbox::claim(connection, table, keys, attributes.inbox_retention)?;
        }
        let results = connection.run(host_timeout(&attributes)).await?;
        let session = results.get(1);
        let Scalar::Integer(process) = *field(session, 0)? else {
            return Err(Fault::Unexpected);
        };
        self.lease.backend = Some(Backend {
            server: connection.server,
            process,
            started: text(session, 1)?.unwrap_or_default(),
        });
        self.is_read_only = text(session, 2)?.as_deref() == Some("on");
        self.inbox = table;
        let identity = text(session, IDENTITY_COLUMN)?.ok_or(Fault::Unexpected)?;
        match keys {
            [] => Ok((identity, Vec::new())),
            keys => Ok((identity, inbox::completed(keys, results.last())?)),
        }
    }

    fn into_begun(self, inbox: String, completed: Vec<InboxKey>) -> Begun {
        Begun {
            transaction: Box::new(self),
            inbox,
            completed,
        }
    }
}
