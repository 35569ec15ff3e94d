//! A handler's SQL on a live session.

use oncue_core::sql::{SqlRequest, SqlResult};

use super::session::LiveSession;
use crate::contract::port::PortError;

impl LiveSession {
    pub(super) async fn sql_live(&self, request: SqlRequest) -> Result<SqlResult, PortError> {
        match self.may_query(request.database.as_deref()) {
            Ok(name) => Err(PortError::Cancelled(format!(
                "database \"{name}\" has no transaction for this unit of work"
            ))),
            Err(error) => Ok(Err(error)),
        }
    }
}
