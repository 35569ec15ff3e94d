//! A request that counts on the newest plugin files must not overtake those copied to this host.

use std::sync::Arc;

use axum::http::{Method, request::Parts};
use tokio::sync::Semaphore;

use super::Front;

/// Threads that may wait for files at a time.
const MAX_WAITS: usize = 8;

pub(super) struct Dropped {
    wait: Box<dyn Fn() + Send + Sync>,
    threads: Arc<Semaphore>,
}

impl Front {
    /// `wait` blocks, within a bound, until this host's plugin files have reached the database.
    pub fn await_files_with(&self, wait: impl Fn() + Send + Sync + 'static) {
        let (wait, threads) = (Box::new(wait), Arc::new(Semaphore::new(MAX_WAITS)));
        self.dropped
            .get_or_init(|| Arc::new(Dropped { wait, threads }));
    }

    /// The owner waits for its own files by itself.
    pub(super) async fn await_files(&self, request: &Parts) {
        if !counts_on_files(request) || self.turn().is_some() {
            return;
        }
        let Some(dropped) = self.dropped.get().cloned() else {
            return;
        };
        let waited = async {
            let thread = Arc::clone(&dropped.threads).acquire_owned().await;
            tokio::task::spawn_blocking(move || {
                (dropped.wait)();
                drop(thread);
            })
            .await
        };
        // In any case the request goes on: a stalled copy must not block a rollback.
        let _ = tokio::time::timeout(self.patience(), waited).await;
    }
}

fn counts_on_files(Parts { method, uri, .. }: &Parts) -> bool {
    let path = uri.path();
    match *method {
        Method::POST => ["/redrive", "/rollback", "/promote"]
            .iter()
            .any(|it| path.ends_with(it)),
        _ => path.starts_with("/v1/plugins") && uri.query().is_some_and(|it| it.contains("wait=")),
    }
}
