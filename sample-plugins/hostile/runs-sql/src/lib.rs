//! Runs whatever SQL a message contains, ignores every error, and puts a report of each step.
//!
//! The body is a JSON array of steps. A step is a statement, an object with `sql` and optionally
//! `parameters` and `database`, or one of `@begin`, `@commit`, `@rollback`, `@reject` and `@trap`.
//! A value is `null`, a string such as `integer:5`, or an array of these.

use message_handler::{Content, Failure, Guest, Message, PutOptions, queues};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use self::oncue::sql::postgres::{self, Error, Rows, Scalar, Value};

wit_bindgen::generate!({
    path: "../../../wit/deps/oncue-sql",
    inline: "package sample:runs-sql; world database { import oncue:sql/postgres@0.1.0; }",
    generate_all,
});

#[derive(Deserialize)]
#[serde(untagged)]
enum Step {
    Plain(String),
    Full {
        sql: String,
        #[serde(default)]
        parameters: Vec<Json>,
        database: Option<String>,
    },
}

struct RunsSql;

impl Guest for RunsSql {
    fn handle(message: &Message) -> Result<(), Failure> {
        let steps: Vec<Step> = serde_json::from_slice(&message.body()).expect("a list of steps");
        let mut report = Vec::new();
        for step in steps {
            let (sql, parameters, database) = match step {
                Step::Plain(sql) => (sql, Vec::new(), None),
                Step::Full {
                    sql,
                    parameters,
                    database,
                } => (sql, parameters.iter().map(value).collect(), database),
            };
            let database = database.as_deref();
            let result = match sql.as_str() {
                "@begin" => postgres::begin(database).map(|()| json!({})),
                "@commit" => postgres::commit(database).map(|()| json!({})),
                "@rollback" => postgres::rollback(database).map(|()| json!({})),
                "@reject" => return Err(Failure::Reject(Json::from(report).to_string())),
                "@trap" => panic!("the message asks for a trap"),
                _ => postgres::query(database, &sql, &parameters).map(show_rows),
            };
            report.push(result.unwrap_or_else(show_error));
        }
        let report = Content::Text(Json::from(report).to_string());
        queues::put("runs-sql.out", &report, &PutOptions::default())?;
        Ok(())
    }
}

fn value(json: &Json) -> Value {
    match json {
        Json::Array(items) => Value::Array(items.iter().map(scalar).collect()),
        single => Value::Single(scalar(single)),
    }
}

fn scalar(json: &Json) -> Scalar {
    let Some((kind, text)) = json.as_str().and_then(|it| it.split_once(':')) else {
        return Scalar::Null;
    };
    let text = text.to_owned();
    match kind {
        "boolean" => Scalar::Boolean(text.parse().expect("a boolean")),
        "integer" => Scalar::Integer(text.parse().expect("an integer")),
        "float" => Scalar::Float(text.parse().expect("a float")),
        "numeric" => Scalar::Numeric(text),
        "bytes" => Scalar::Bytes(serde_json::from_str(&text).expect("a list of bytes")),
        "date" => Scalar::Date(text),
        "time" => Scalar::Time(text),
        "timestamp" => Scalar::Timestamp(text),
        "timestamptz" => Scalar::Timestamptz(text),
        "uuid" => Scalar::Uuid(text),
        "json" => Scalar::Json(text),
        _ => Scalar::Text(text),
    }
}

fn show_scalar(scalar: Scalar) -> Json {
    Json::from(match scalar {
        Scalar::Null => return Json::Null,
        Scalar::Boolean(it) => format!("boolean:{it}"),
        Scalar::Integer(it) => format!("integer:{it}"),
        Scalar::Float(it) => format!("float:{it:?}"),
        Scalar::Numeric(it) => format!("numeric:{it}"),
        Scalar::Text(it) => format!("text:{it}"),
        Scalar::Bytes(it) => format!("bytes:{it:?}"),
        Scalar::Date(it) => format!("date:{it}"),
        Scalar::Time(it) => format!("time:{it}"),
        Scalar::Timestamp(it) => format!("timestamp:{it}"),
        Scalar::Timestamptz(it) => format!("timestamptz:{it}"),
        Scalar::Uuid(it) => format!("uuid:{it}"),
        Scalar::Json(it) => format!("json:{it}"),
    })
}

fn show_rows(result: Rows) -> Json {
    let show = |value| match value {
        Value::Single(scalar) => show_scalar(scalar),
        Value::Array(items) => items.into_iter().map(show_scalar).collect(),
    };
    let rows = result.rows.into_iter();
    let rows: Vec<Json> = rows
        .map(|row| row.into_iter().map(show).collect())
        .collect();
    let columns = result.columns.iter();
    let columns: Vec<_> = columns.map(|it| json!([it.name, it.type_oid])).collect();
    json!({ "columns": columns, "rows": rows, "affected": result.affected })
}

fn show_error(error: Error) -> Json {
    let (kind, message) = match error {
        Error::Server(it) => {
            return json!({
                "error": it.sqlstate, "message": it.message, "detail": it.detail,
                "hint": it.hint, "table": it.table, "column": it.column,
                "constraint": it.constraint,
            });
        }
        Error::NotGranted(text) => ("not-granted", text),
        Error::Refused(text) => ("refused", text),
        Error::TooLarge(text) => ("too-large", text),
        Error::Other(text) => ("other", text),
    };
    json!({ "error": kind, "message": message })
}

message_handler::export!(RunsSql);
