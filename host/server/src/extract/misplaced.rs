//! What a client says in a place that its route does not read. It is refused: passed over, it would
//! have the host do something other than what was asked.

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

/// Most bytes that are read of a body that should be empty.
const MAX_BODY: usize = 8 << 10;

/// The names by which routes select messages.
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

/// A request whose body asks for nothing. Clients send fillers such as `{}` or `null` with a POST.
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
        let detail = "this request takes no body; its parameters, if /openapi.json names any, go \
                      in the query";
        Err(Problem::new(Code::InvalidParameter, detail))
    }
}

/// Whether a body is a JSON object with a member, or a form that selects messages.
fn has_parameters(body: &[u8]) -> bool {
    let text = String::from_utf8_lossy(body);
    let mut pairs = text.split('&').filter_map(|pair| pair.split_once('='));
    (text.starts_with('{') && text.contains(':'))
        || pairs.any(|(name, _)| SELECTORS.contains(&name))
}

/// Refuses the headers `oncue-FIELD` whose field `is_misplaced`.
///
/// # Errors
/// `invalid-parameter`, with `cure` for each of them.
pub(crate) fn refuse_headers(
    headers: &HeaderMap,
    is_misplaced: impl Fn(&str) -> bool,
    cure: &str,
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
                format!("is not a header of this request; {cure}"),
            );
        }
    }
    faults
        .finish(())
        .map_err(|faults| Problem::with_faults(Code::InvalidParameter, faults))
}
