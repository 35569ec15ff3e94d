//! Keeps idle HTTP connections for later requests of the same process to the same origin.
//!
//! A request that is sent just as the server closes the connection fails, and the host never
//! repeats it. Connections are therefore given up sooner than common servers close them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use http::HeaderMap;
use oncue_core::names::ProcessName;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::connection::Connection;

/// How long a connection may stay idle in the pool. It is shorter than the timeouts of common
/// servers: 2 s in Gunicorn, and 5 s in Node.js and Apache.
const IDLE_TIME: Duration = Duration::from_millis(1500);
/// The upper limit on a connection's idle time if the server announces its own keep-alive timeout.
const MAX_IDLE_TIME: Duration = Duration::from_secs(30);
/// The age after which a connection is not reused, so that changes in DNS take effect.
const MAX_AGE: Duration = Duration::from_secs(300);
/// How often expired connections are closed.
const SWEEP_TIME: Duration = Duration::from_secs(1);

/// The maximum number of idle HTTP connections kept for one handler (one process definition).
const MAX_IDLE: usize = 32;
/// The maximum number of idle outgoing HTTP connections across all handlers.
const MAX_ALL_IDLE: usize = 128;

/// The key of the HTTP connection pool. A connection is reused only for requests with the same key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Key {
    pub(crate) process: ProcessName,
    pub(crate) host: String,
    pub(crate) port: u16,
    /// A counter that changes when the configured certificate files change, so that older TLS
    /// connections are not reused. `None` for plain HTTP.
    pub(crate) tls_generation: Option<u64>,
}

struct Idle {
    key: Key,
    connection: Connection,
    until: Instant,
}

#[derive(Default)]
struct State {
    /// The idle connections, least recently used first.
    idle: Vec<Idle>,
    /// The task that closes expired connections. It runs while any connection is idle.
    sweeper: Option<JoinHandle<()>>,
}

impl State {
    fn close_expired(&mut self) {
        let now = Instant::now();
        let is_usable = |it: &Idle| now < it.until && !it.connection.sender.is_closed();
        self.idle.retain(is_usable);
    }
}

/// The pool of idle outgoing HTTP connections for all handlers.
#[derive(Default)]
pub(crate) struct Pool(Mutex<State>);

impl Pool {
    /// Removes and returns the most recently used connection for `key`.
    pub(crate) fn take(&self, key: &Key) -> Option<Connection> {
        let mut state = self.0.lock();
        state.close_expired();
        let found = state.idle.iter().rposition(|it| it.key == *key)?;
        Some(state.idle.remove(found).connection)
    }

    /// Adds an idle connection to the pool for at most `idle_time`. If that exceeds a limit on idle
    /// connections, the least recently used connection is closed.
    pub(crate) fn put(self: &Arc<Self>, key: Key, connection: Connection, idle_time: Duration) {
        let mut state = self.0.lock();
        let is_own = |it: &Idle| it.key.process == key.process;
        let evicted = if state.idle.iter().filter(|it| is_own(it)).count() >= MAX_IDLE {
            state.idle.iter().position(is_own)
        } else {
            (state.idle.len() >= MAX_ALL_IDLE).then_some(0)
        };
        if let Some(evicted) = evicted {
            state.idle.remove(evicted);
        }
        state.idle.push(Idle {
            until: (Instant::now() + idle_time).min(connection.opened + MAX_AGE),
            key,
            connection,
        });
        if state.sweeper.as_ref().is_none_or(JoinHandle::is_finished) {
            state.sweeper = Some(tokio::spawn(sweep(Arc::downgrade(self))));
        }
    }
}

async fn sweep(pool: Weak<Pool>) {
    loop {
        sleep(SWEEP_TIME).await;
        let Some(pool) = pool.upgrade() else {
            return;
        };
        let mut state = pool.0.lock();
        state.close_expired();
        if state.idle.is_empty() {
            state.sweeper = None;
            return;
        }
    }
}

/// Returns how long a connection may be idle after a response with these headers. A server's
/// `Keep-Alive: timeout=SECONDS` is honoured with a margin of one second.
pub(crate) fn idle_time(headers: &HeaderMap) -> Duration {
    let announced = headers.get("keep-alive").and_then(|value| {
        let mut parameters = value.to_str().ok()?.split(',');
        let seconds = parameters.find_map(|it| it.trim().strip_prefix("timeout="))?;
        seconds.parse::<u64>().ok()
    });
    announced.map_or(IDLE_TIME, |seconds| {
        Duration::from_secs(seconds.saturating_sub(1)).min(MAX_IDLE_TIME)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(process: usize) -> Key {
        Key {
            process: ProcessName::new(&format!("p{process}")).expect("a name"),
            host: "a.test".to_owned(),
            port: 80,
            tls_generation: None,
        }
    }

    #[tokio::test]
    async fn idle_connections_are_bounded_and_kept_apart() {
        let (pool, mut servers) = (Arc::new(Pool::default()), Vec::new());
        let mut put = async |process, idle_time| {
            let (client, server) = tokio::io::duplex(64);
            servers.push(server);
            let connection = Connection::over(client).await.expect("a connection");
            pool.put(key(process), connection, idle_time);
        };
        put(0, Duration::ZERO).await;
        assert!(pool.take(&key(0)).is_none(), "it has expired");
        for _ in 0..=MAX_IDLE {
            put(0, MAX_AGE).await;
        }
        assert_eq!(pool.0.lock().idle.len(), MAX_IDLE);
        assert!(pool.take(&key(1)).is_none() && pool.take(&key(0)).is_some());
        for process in 1..=MAX_ALL_IDLE {
            put(process, MAX_AGE).await;
        }
        assert_eq!(pool.0.lock().idle.len(), MAX_ALL_IDLE);
    }

    #[test]
    fn an_announced_timeout_sets_the_idle_time() {
        let after = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("keep-alive", value.parse().expect("a value"));
            idle_time(&headers)
        };
        assert_eq!(after("max=9, timeout=5"), Duration::from_secs(4));
        assert_eq!(after("timeout=1"), Duration::ZERO);
        assert_eq!(after("timeout=9999"), MAX_IDLE_TIME);
        assert_eq!(after("timeout=soon"), IDLE_TIME);
    }
}
