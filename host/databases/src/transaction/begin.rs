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
use crate::wire::Parameter;

/// The query that runs at the start of a transaction. It reads the identity of the server session
/// and the inbox table's file node number. It also applies settings for this transaction only, as a
/// connection pooler requires. The last three settings make the text format of values independent
/// of the server's defaults.
const SETTINGS: &str = "SELECT pg_backend_pid(), now(), pg_relation_filenode($3),
    current_setting('transaction_read_only'), set_config('statement_timeout', $1, true),
    set_config('idle_in_transaction_session_timeout', $2, true),
    set_config('client_encoding', 'UTF8', true), set_config('DateStyle', 'ISO', true),
    set_config('extra_float_digits', '1', true)";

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
        Fault::Lost(_) | Fault::Timeout(_) | Fault::ReadOnly | Fault::InboxReplaced => true,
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
    /// Starts the transaction. Returns the inbox table's id, and the keys of the requested messages
    /// that the table already records as handled.
    async fn start(&mut self, begin: &Begin) -> Result<Claimed, Fault> {
        let attributes = self.lease.pool.attributes.clone();
        let connection = self.lease.connection()?;
        let inbox = match (&begin.claims, connection.facts.inbox.clone()) {
            (None, _) => None,
            (Some(_), Some(inbox)) => Some(inbox),
            (Some(_), None) => Some(inbox::prepare(connection).await?),
        };
        // The server's settings are 32-bit numbers, and 0 would turn a limit off.
        let limit = |limit: u64| parameter(limit.clamp(1, i32::MAX as u64));
        let parameters = [
            limit(attributes.statement_timeout),
            limit(begin.idle_limit),
            (inbox.as_ref()).map_or(Parameter::Null, |it| parameter(&it.table)),
        ];
        connection.command("BEGIN")?;
        connection.query(SETTINGS, &parameters, 0)?;
        let keys = begin.claims.as_deref().unwrap_or_default();
        if let (Some(inbox), [_, ..]) = (&inbox, keys) {
            inbox::claim(connection, &inbox.table, keys, attributes.inbox_retention)?;
        }
        let results = connection.run(host_timeout(&attributes)).await?;
        let session = results.get(1);
        let (Scalar::Integer(process), Scalar::Timestamptz(started)) =
            (field(session, 0)?, field(session, 1)?)
        else {
            return Err(Fault::Unexpected);
        };
        self.lease.backend = Some(Backend {
            server: connection.server,
            process: *process,
            started: started.clone(),
        });
        self.is_read_only = text(session, 3)?.as_deref() == Some("on");
        let Some(inbox) = inbox else {
            return Ok((String::new(), Vec::new()));
        };
        if *field(session, 2)? != inbox.file {
            return Err(Fault::InboxReplaced);
        }
        self.inbox = Some(inbox.table);
        let identity = inbox.identity;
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
