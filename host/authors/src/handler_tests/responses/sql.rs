//! SQL exchanges in `responses.json`.
//!
//! Nulls, booleans, integers, texts and arrays are plain JSON. Any other value names its type, as
//! in `{"numeric": "12.50"}`.

use oncue_core::names::DatabaseName;
use oncue_core::sql::{Column, Rows, Scalar, SqlAction, SqlError, SqlResult, Value as SqlValue};
use oncue_terminal::render::text::{from_base64, to_base64};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::masking::{Masks, without_ids};
use super::tape::{Exchange, Mode};
use super::{Outside, RESPONSES};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct SqlExchange {
    database: String,
    /// The statement, or `(begin)`, `(commit)` or `(rollback)` for a nested transaction.
    statement: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    parameters: Vec<Value>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    columns: Vec<Column>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    rows: Vec<Vec<Value>>,
    /// The number of affected rows, if that is not the number of `rows`.
    #[serde(skip_serializing_if = "Option::is_none")]
    affected: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<SqlError>,
}

impl Exchange for SqlExchange {
    const HOW_TO_RECORD: &'static str = "oncue test --record --database NAME=URL";

    fn head(&self) -> String {
        format!("{}: {}", self.database, self.statement)
    }

    fn arguments(&self) -> &[Value] {
        &self.parameters
    }

    fn arguments_mut(&mut self) -> &mut [Value] {
        &mut self.parameters
    }
}

impl SqlExchange {
    /// Returns an exchange that has only its request.
    fn begin(database: &DatabaseName, action: &SqlAction, masks: &Masks) -> Self {
        let mask = |text: &str| without_ids(&masks.secrets(text));
        let parameters = match action {
            SqlAction::Query { parameters, .. } => parameters.as_slice(),
            SqlAction::Begin | SqlAction::Commit | SqlAction::Rollback => &[],
        };
        Self {
            database: database.to_string(),
            statement: mask(action.text()),
            parameters: parameters.iter().map(|it| to_json(it, &mask)).collect(),
            ..Self::default()
        }
    }

    /// Returns the recorded result, or `None` if a row is not valid.
    fn result(self) -> Option<SqlResult> {
        if let Some(error) = self.error {
            return Some(Err(error));
        }
        let width = self.columns.len();
        let rows = self.rows.into_iter().map(|row| {
            let values: Option<Vec<SqlValue>> = row.into_iter().map(from_json).collect();
            values.filter(|values| values.len() == width)
        });
        let rows: Vec<Vec<SqlValue>> = rows.collect::<Option<_>>()?;
        Some(Ok(Rows {
            columns: self.columns,
            affected: self.affected.unwrap_or(rows.len() as u64),
            rows,
        }))
    }
}

impl Outside {
    /// Returns the recorded result of an operation.
    pub(super) fn play_sql(&self, database: &DatabaseName, action: &SqlAction) -> SqlResult {
        // A handler may react to an injected fault with a rollback that was never recorded.
        if self.sql.mode == Mode::Repeat && *action == SqlAction::Rollback {
            return Ok(Rows::default());
        }
        let request = SqlExchange::begin(database, action, &self.masks);
        let Some(exchange) = self.sql.play(&request) else {
            return Err(SqlError::Other(format!("not in {RESPONSES}")));
        };
        exchange.result().unwrap_or_else(|| {
            let problem = format!(
                "{RESPONSES}: a row for {statement} has an invalid value or the wrong number of \
                 columns",
                statement = request.head()
            );
            self.sql.report(problem.clone());
            Err(SqlError::Other(problem))
        })
    }

    pub(super) fn record_sql(&self, database: &DatabaseName, action: &SqlAction, got: &SqlResult) {
        if self.sql.mode != Mode::Record {
            return;
        }
        let mask = |text: &str| self.masks.secrets(text);
        let mut exchange = SqlExchange::begin(database, action, &self.masks);
        match got {
            Ok(result) => {
                let row = |row: &Vec<SqlValue>| -> Vec<Value> {
                    row.iter().map(|value| to_json(value, &mask)).collect()
                };
                exchange.columns.clone_from(&result.columns);
                exchange.rows = result.rows.iter().map(row).collect();
                let returned = result.rows.len() as u64;
                exchange.affected = (result.affected != returned).then_some(result.affected);
            }
            Err(error) => {
                for text in exchange.error.insert(error.clone()).texts_mut() {
                    *text = mask(text);
                }
            }
        }
        self.sql.record(exchange);
    }
}

fn to_json(value: &SqlValue, mask: &dyn Fn(&str) -> String) -> Value {
    let convert = |scalar: &Scalar| {
        let mut scalar = scalar.clone();
        if let Some(text) = scalar.text_mut() {
            *text = mask(text);
        }
        match scalar {
            Scalar::Null => Value::Null,
            Scalar::Boolean(value) => Value::from(value),
            Scalar::Integer(value) => Value::from(value),
            Scalar::Text(text) => Value::from(text),
            Scalar::Bytes(bytes) => match std::str::from_utf8(&bytes) {
                Ok(text) => json!({"base64": to_base64(mask(text).as_bytes())}),
                Err(_) => json!({"base64": to_base64(&bytes)}),
            },
            other => json!(other),
        }
    };
    match value {
        SqlValue::Single(scalar) => convert(scalar),
        SqlValue::Array(scalars) => scalars.iter().map(convert).collect(),
    }
}

fn from_json(value: Value) -> Option<SqlValue> {
    let convert = |value: Value| match value {
        Value::Null => Some(Scalar::Null),
        Value::Bool(value) => Some(Scalar::Boolean(value)),
        Value::Number(number) => number.as_i64().map(Scalar::Integer),
        Value::String(text) => Some(Scalar::Text(text)),
        other => match other.get("base64") {
            Some(text) => from_base64(text.as_str()?).map(|bytes| Scalar::Bytes(bytes.into())),
            None => Scalar::deserialize(&other).ok(),
        },
    };
    match value {
        Value::Array(items) => {
            let scalars: Option<Vec<Scalar>> = items.into_iter().map(convert).collect();
            scalars.map(SqlValue::Array)
        }
        single => convert(single).map(SqlValue::Single),
    }
}
