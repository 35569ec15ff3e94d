//! Rejects parameters that a client sends in a place that the route does not read. Ignoring them
//! would make the host do something other than what the client asked for.

use axum::body::HttpBody as _;
use axum::extract::{FromRequest, Request};
use axum::http::HeaderMap;
use oncue_core::code::Code;

use super::body::named_length;
use super::{Payload, without_bom};
use crate::app::App;
use crate::error::Problem;
use crate::wire::fields::Faults;
use crate::wire::header::{PREFIX, REQUEST_ID};

/// The maximum number of bytes read from a body that should be empty.
const MAX_BODY: usize = 8 << 10;

/// The names of the parameters with which routes select messages.
const SELECTORS: [&str; 11] = [
    "wait",
    "max",
    "lease",
    "id",
    "ids",
    "correlation-id",
    "group",
    "from",
    "to",
    "reason",
    "detail",
];

/// An extractor that rejects a body with parameters. It accepts placeholders such as `{}` or
/// `null`, which some clients send with every POST.
pub(crate) struct NoBody;

impl FromRequest<App> for NoBody {
    type Rejection = Problem;

    async fn from_request(request: Request, app: &App) -> Result<Self, Problem> {
        if request.body().is_end_stream() || named_length(request.headers()) == Some(0) {
            return Ok(Self);
        }
        let (parts, body) = request.into_parts();
        let payload = Payload::read_small(app, &parts, body, MAX_BODY).await?;
        if !has_parameters(without_bom(&payload.bytes).trim_ascii()) {
            return Ok(Self);
        }
        let detail = "this request takes no body; send any parameters in the query string \
                      (see /openapi.json)";
        Err(Problem::new(Code::InvalidParameter, detail))
    }
}

/// Returns whether a body is a non-empty JSON object, or a form that selects messages.
fn has_parameters(body: &[u8]) -> bool {
    let text = String::from_utf8_lossy(body);
    let mut pairs = text.split('&').filter_map(|pair| pair.split_once('='));
    (text.starts_with('{') && text.contains(':'))
        || pairs.any(|(name, _)| SELECTORS.contains(&name))
}

/// Rejects each header `oncue-FIELD` for which `is_misplaced(FIELD)` is true.
///
/// # Errors
/// Returns `invalid-parameter`, with `hint` as the suggested fix for each header.
pub(crate) fn refuse_headers(
    headers: &HeaderMap,
    is_misplaced: impl Fn(&str) -> bool,
    hint: &str,
) -> Result<(), Problem> {
    let mut faults = Faults::default();
    for name in headers.keys().filter(|name| *name != REQUEST_ID) {
        if name
            .as_str()
            .strip_prefix(PREFIX)
            .is_some_and(&is_misplaced)
        {
            faults.add(
                name.as_str(),
                format!("is not accepted as a header in this request; {hint}"),
            );
        }
    }
    faults
        .finish(())
        .map_err(|faults| Problem::with_faults(Code::InvalidParameter, faults))
}
