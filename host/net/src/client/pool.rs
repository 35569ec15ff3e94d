//! Keeps idle HTTP connections for reuse.
//!
//! A general client such as hyper-util's picks the connection itself. Here the caller holds it,
//! because it must know exactly whether a failed request was written, and a follower must first
//! verify on that very connection which process answers.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::Uri;
use hyper::client::conn::http1::SendRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::dial::{DialError, Dialer, Driver, Trust};

/// An HTTP connection to another host. Dropping it closes the connection.
pub struct Connection<T> {
    pub sender: SendRequest<Body>,
    /// When the remote host last responded. The user of the connection must update this.
    pub answered: Instant,
    /// Caller-defined data about the remote end of the connection.
    pub state: T,
    _driver: Driver,
}

/// Opens connections, and keeps a bounded number of idle ones for a bounded time.
pub struct Pool<T> {
    dialer: Dialer,
    /// The idle connections, with the most recently used one last.
    idle: Mutex<Vec<Connection<T>>>,
    max_idle: usize,
    idle_time: Duration,
}

impl<T> Pool<T> {
    /// Creates an empty pool.
    ///
    /// # Errors
    /// Fails if the TLS client cannot be configured.
    pub fn new(trust: Trust, max_idle: usize, idle_time: Duration) -> io::Result<Self> {
        Ok(Self {
            dialer: Dialer::new(trust)?,
            idle: Mutex::default(),
            max_idle,
            idle_time,
        })
    }

    /// Returns the certificate authorities for new connections.
    pub fn trust(&self) -> &Trust {
        &self.dialer.trust
    }

    /// Opens a new connection.
    ///
    /// # Errors
    /// No address of the host accepts the connection, or the TLS handshake fails.
    pub async fn dial(&self, url: &Uri, state: T) -> Result<Connection<T>, DialError> {
        // Boxed because TLS would enlarge the future of every request.
        let (sender, driver) = Box::pin(self.dialer.dial(url)).await?;
        Ok(Connection {
            sender,
            answered: Instant::now(),
            state,
            _driver: driver,
        })
    }

    /// Takes the most recently used connection that is still open and has not been idle too long.
    pub async fn take(&self) -> Option<Connection<T>> {
        loop {
            let mut kept = self.idle.lock().pop()?;
            if kept.answered.elapsed() < self.idle_time && kept.sender.ready().await.is_ok() {
                return Some(kept);
            }
        }
    }

    /// Returns a connection to the pool, or closes it if the pool is full.
    pub fn keep(&self, connection: Connection<T>) {
        let mut idle = self.idle.lock();
        if idle.len() < self.max_idle {
            idle.push(connection);
        }
    }

    /// Closes the connections that have been idle for too long.
    pub fn close_unused(&self) {
        let mut idle = self.idle.lock();
        idle.retain(|kept| kept.answered.elapsed() < self.idle_time);
    }
}
