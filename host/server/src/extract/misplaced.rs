//! What a client says in a place that its route does not read. It is refused: passed over, it would
//! have the host do something other than what was asked.

use axum::body::HttpBody as _;
use axum::extract::{FromRequest, Request};
use axum::http::HeaderMap;
use oncue_core::code::Code;

use super::{Payload, without_bom};
use crate::app::App;
use crate::error::Problem;
use crate::wire::fields::Faults;
use crate::wire::header::{PREFIX, REQUEST_ID};

/// Most bytes that are read of a body that should be empty.
const MAX_BODY: usize = 8 << 10;

/// A request without a body, or with what HTTP libraries send for none, such as `{}`.
pub(crate) struct NoBody;

impl FromRequest<App> for NoBody {
    type Rejection = Problem;

    async fn from_request(request: Request, app: &App) -> Result<Self, Problem> {
        if request.body().is_end_stream() {
            return Ok(Self);
        }
        let (parts, body) = request.into_parts();
        let payload = Payload::read_small(app, &parts, body, MAX_BODY).await?;
        let mut content = without_bom(&payload.bytes).to_vec();
        content.retain(|byte| !byte.is_ascii_whitespace());
        if matches!(content.as_slice(), b"" | b"{}" | b"[]" | b"null" | b"\"\"") {
            return Ok(Self);
        }
        let detail = "this request takes no body; its parameters, if /openapi.json names any, go \
                      in the query";
        Err(Problem::new(Code::InvalidParameter, detail))
    }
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
