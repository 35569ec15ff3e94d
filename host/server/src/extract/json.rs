//! JSON bodies. A route gets at the content only inside [`Fields::parse`], so the work on a large
//! one, and the memory of its tree, stay within the bounds of [`crate::parsing`].

use axum::extract::{FromRequest, Request};
use axum::http::{HeaderValue, header};
use oncue_core::code::Code;
use oncue_core::definition::Raw;

use super::{Payload, Query};
use crate::app::App;
use crate::error::Problem;
use crate::parsing;
use crate::wire::cloud_event::is_json;
use crate::wire::fields::{Faults, known_fields};

/// A body that should be JSON. An empty body is an empty object.
pub(crate) struct Fields {
    app: App,
    content_type: Option<HeaderValue>,
    payload: Payload,
}

impl FromRequest<App> for Fields {
    type Rejection = Problem;

    async fn from_request(request: Request, app: &App) -> Result<Self, Problem> {
        Ok(Self {
            app: app.clone(),
            content_type: request.headers().get(header::CONTENT_TYPE).cloned(),
            payload: Payload::from_request(request, app).await?,
        })
    }
}

impl Fields {
    /// Parses the body and has `read` make sense of it.
    ///
    /// # Errors
    /// `unsupported-media-type`, `invalid-json`, or what `read` says.
    pub(crate) async fn parse<T: Send + 'static>(
        &self,
        read: impl FnOnce(Raw) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let (bytes, content_type) = (self.payload.bytes.clone(), self.content_type.clone());
        parsing::run(self.app.service.limits(), &self.payload, move || {
            if bytes.iter().all(u8::is_ascii_whitespace) {
                return read(Raw::Table(Vec::new()));
            }
            check_json(content_type.as_ref().map(HeaderValue::as_bytes))?;
            read(
                serde_json::from_slice(without_bom(&bytes)).map_err(|error| {
                    Problem::new(Code::InvalidJson, format!("the body is not JSON: {error}"))
                })?,
            )
        })
        .await?
    }

    /// Reads the fields of those names from the body and the query: a small setting may stand in
    /// either, and one that stands in both is refused. `read` is called for each one given and says
    /// what is wrong with it.
    ///
    /// # Errors
    /// All faults, code `invalid-json`.
    pub(crate) async fn read<T: Default + Send + 'static>(
        &self,
        query: Query,
        known: &'static [&'static str],
        read: fn(&mut T, &str, &Raw) -> Result<(), String>,
    ) -> Result<T, Problem> {
        self.parse(move |mut body| {
            if let (Raw::Table(fields), Raw::Table(parameters)) = (&mut body, query.0) {
                fields.extend(parameters);
            }
            let (mut result, mut faults) = (T::default(), Faults::default());
            for (name, value) in known_fields(&body, known, "", &mut faults) {
                faults.keep(name, read(&mut result, name, value));
            }
            faults
                .finish(result)
                .map_err(|faults| Problem::with_faults(Code::InvalidJson, faults))
        })
        .await
    }
}

/// JSON without the byte order mark that Windows programs put before it (RFC 8259, section 8.1).
pub(crate) fn without_bom(json: &[u8]) -> &[u8] {
    json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json)
}

/// Refuses what does not say that it is JSON. A form's content type is among it, so a page of
/// another origin cannot send a definition without the browser's leave.
fn check_json(content_type: Option<&[u8]>) -> Result<(), Problem> {
    let given = content_type.map(|value| String::from_utf8_lossy(value).into_owned());
    if given.as_deref().is_some_and(is_json) {
        return Ok(());
    }
    let given = given.map_or_else(|| "missing".to_owned(), |given| format!("\"{given}\""));
    let detail = format!("content-type is {given}; use application/json");
    Err(Problem::new(Code::UnsupportedMediaType, detail))
}
