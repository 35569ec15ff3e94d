//! Parses large bodies on blocking threads, so that they do not stall other requests. Only a few
//! are parsed at a time, because a parsed tree is many times larger than its text.

use oncue_service::Limits;

use crate::error::Problem;
use crate::extract::Payload;

/// The size in bytes up to which a body is parsed on the async thread, because switching threads
/// would cost about as much.
pub(crate) const IN_PLACE: usize = 32 << 10;

/// Runs work whose cost grows with the size of a body, on a blocking thread if the body is large.
///
/// # Errors
/// Returns `too-many-requests` if no thread became free in time.
pub async fn run<T: Send + 'static>(
    limits: &Limits,
    payload: &Payload,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    if payload.bytes.len() <= IN_PLACE {
        return Ok(work());
    }
    Ok(limits.on_a_thread(payload.holder(), work).await?)
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::extract::{FromRequest as _, Request};

    use super::*;
    use crate::extract::Fields;

    #[tokio::test]
    async fn a_large_body_is_read_on_another_thread_and_a_small_one_in_place() {
        let (app, _manager) = crate::routes::tests::app(crate::ServerOptions::default());
        for (length, in_place) in [(IN_PLACE, true), (IN_PLACE + 1, false)] {
            let request = Request::new(Body::from(" ".repeat(length)));
            let fields = Fields::from_request(request, &app).await.expect("a body");
            let reader = fields.parse(|_| Ok(std::thread::current().id())).await;
            assert_eq!(
                reader.expect("read") == std::thread::current().id(),
                in_place
            );
        }
    }
}
