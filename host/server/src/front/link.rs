//! Connections to other hosts.
//!
//! A request that was written to a dead or closing connection is in doubt. So one is only sent
//! where the right process has answered a moment ago; on any other connection a hello goes first.
//! That is why this is not a general client's pool.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Uri, header};
use hyper::client::conn::http1::SendRequest;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio::time::error::Elapsed;
use tokio_rustls::rustls::RootCertStore;

use super::proof::{self, Greeting, HELLO, Secret};
use super::{Front, Process};
use crate::dial::{Dialer, Driver, Failed, Trust};

/// How long an answer vouches for its connection: less than a crowded host leaves one open.
pub(super) const FRESH: Duration = Duration::from_millis(250);

/// How long an unused connection is kept.
const UNUSED: Duration = Duration::from_secs(10);

/// For connecting, TLS and the hello together.
const GREETING_TIME: Duration = Duration::from_secs(3);

/// One connection. Dropping it closes it.
pub(super) struct Link {
    pub(super) sender: SendRequest<Body>,
    pub(super) greeting: Greeting,
    pub(super) answered: Instant,
    nonce: u64,
    _driver: Driver,
}

pub(super) struct Links {
    secret: Secret,
    dialer: Dialer,
    /// The one used last stands last.
    idle: Mutex<Vec<Link>>,
    max_idle: usize,
    has_met_tokens: AtomicBool,
}

impl Front {
    /// Returns the authorities that vouch for other hosts.
    #[must_use]
    pub fn trust(&self) -> &Trust {
        &self.links.dialer.trust
    }
}

impl Links {
    pub(super) fn new(secret: Secret, roots: RootCertStore, max_idle: usize) -> io::Result<Self> {
        Ok(Self {
            secret,
            dialer: Dialer::new(Trust::from(Arc::new(roots)))?,
            idle: Mutex::default(),
            max_idle,
            has_met_tokens: AtomicBool::new(false),
        })
    }

    /// Whether some other host has asked for tokens.
    pub(super) fn has_met_tokens(&self) -> bool {
        self.has_met_tokens.load(Ordering::Relaxed)
    }

    pub(super) fn keep(&self, link: Link) {
        let mut idle = self.idle.lock();
        if idle.len() < self.max_idle {
            idle.push(link);
        }
    }

    pub(super) fn close_unused(&self) {
        self.idle
            .lock()
            .retain(|link| link.answered.elapsed() < UNUSED);
    }

    /// Asks a process how it is now.
    pub(super) async fn greet(&self, to: &Process) -> Result<Greeting, String> {
        let link = self.open(to, |_| false).await?;
        let greeting = link.greeting;
        self.keep(link);
        Ok(greeting)
    }

    /// A connection on which the process has just answered. One whose last greeting `will_do` is
    /// not greeted again.
    pub(super) async fn open(
        &self,
        to: &Process,
        will_do: impl Fn(Greeting) -> bool,
    ) -> Result<Link, String> {
        let opened = async {
            while let Some(mut link) = self.take_idle(to.nonce) {
                let is_known = link.answered.elapsed() < FRESH && will_do(link.greeting);
                if link.sender.ready().await.is_ok()
                    && (is_known || self.hello(&mut link).await.is_ok())
                {
                    return Ok(link);
                }
            }
            // Boxed: TLS would enlarge the future of every request.
            let mut link = Box::pin(self.connect(to)).await?;
            self.hello(&mut link).await.map(|()| link)
        };
        in_words(to, tokio::time::timeout(GREETING_TIME, opened).await)
    }

    /// Greets on a new connection: a kept one would hide a certificate that has expired.
    pub(super) async fn probe(&self, to: &Process) -> Result<Greeting, String> {
        let opened = async {
            let mut link = Box::pin(self.connect(to)).await?;
            self.hello(&mut link).await.map(|()| link)
        };
        in_words(to, tokio::time::timeout(GREETING_TIME, opened).await).map(|link| link.greeting)
    }

    fn take_idle(&self, nonce: u64) -> Option<Link> {
        let mut idle = self.idle.lock();
        std::iter::from_fn(|| idle.pop()).find(|link| link.nonce == nonce)
    }

    async fn connect(&self, to: &Process) -> Result<Link, Failed> {
        let url: Uri = to.identity.url.parse()?;
        let (sender, driver) = self.dialer.dial(&url).await?;
        Ok(Link {
            sender,
            greeting: Greeting::default(),
            answered: Instant::now(),
            nonce: to.nonce,
            _driver: driver,
        })
    }

    async fn hello(&self, link: &mut Link) -> Result<(), Failed> {
        let challenge = proof::unique().to_string();
        let request = Request::get("/livez")
            .header(header::HOST, "localhost")
            .header(HELLO, self.secret.hello(link.nonce, &challenge))
            .body(Body::empty())?;
        link.sender.ready().await?;
        let answer = link.sender.send_request(request).await?;
        let greeting = answer.headers().get(HELLO);
        link.greeting = greeting
            .and_then(|greeting| self.secret.read_greeting(&challenge, greeting))
            .ok_or("another process answers there; if that lasts, correct its setting advertise")?;
        link.answered = Instant::now();
        self.has_met_tokens
            .fetch_or(link.greeting.has_tokens, Ordering::Relaxed);
        Ok(link.sender.ready().await?)
    }
}

fn in_words(to: &Process, opened: Result<Result<Link, Failed>, Elapsed>) -> Result<Link, String> {
    let opened = opened.unwrap_or_else(|_late| Err("it does not answer".into()));
    let (name, url) = (&to.identity.name, &to.identity.url);
    opened.map_err(|error| format!("host \"{name}\" cannot be reached at {url}: {error}"))
}
