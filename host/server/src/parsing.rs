//! Large bodies are parsed off the async workers, which every other request needs, and only a few
//! at a time: a parsed tree is many times as large as its text.

use std::num::NonZeroUsize;

use oncue_access::quota::Holder;

use crate::app::App;
use crate::content::off_the_loop;
use crate::error::Problem;
use crate::extract::Payload;

/// Longest body that is parsed in place, in bytes: a change of thread would cost about as much.
pub(crate) const IN_PLACE: usize = 32 << 10;

/// How many large bodies are parsed at a time. At least two, so that one token cannot have all.
pub(crate) fn threads() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    cores.clamp(2, 4)
}

/// Runs work whose cost grows with the length of a body.
///
/// # Errors
/// `too-many-requests` when its turn did not come in time.
pub(crate) async fn run<T: Send + 'static>(
    app: &App,
    payload: &Payload,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    if payload.bytes.len() <= IN_PLACE {
        return Ok(work());
    }
    on_a_thread(app, payload.holder(), work).await
}

/// Runs work on a large body when one of the threads for that is free.
///
/// # Errors
/// As [`run`].
pub(crate) async fn on_a_thread<T: Send + 'static>(
    app: &App,
    holder: Holder,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    let mut turn = app.parsers.share(holder);
    turn.grow(1, 1, app.options.body_time).await?;
    off_the_loop(move || {
        // Held by the thread, which goes on when the client hangs up.
        let _turn = turn;
        work()
    })
    .await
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
