//! Headers that are authenticated with the store's shared secret, in the form `MAC FIELD FIELD
//! ...`.
//!
//! Hosts of different versions communicate during an upgrade, so add new fields at the end and
//! ignore unknown ones.

use std::net::SocketAddr;

use axum::http::{HeaderValue, Method, Uri};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use oncue_manager::api::Repeatable;
use sha2::Sha256;

/// The header that carries the challenge and the response of the handshake in which two hosts
/// authenticate each other.
pub(super) const HELLO: &str = "oncue-hello";

/// The header that marks a forwarded request and names its original client.
pub(super) const FORWARDED: &str = "oncue-forwarded";

/// The header with which a standby host asks the active host to accept a proxied AMQP connection.
/// Its signed value contains the AMQP client's address.
pub(super) const TUNNEL: &str = "oncue-tunnel";

#[derive(Clone)]
pub(super) struct Secret(Hmac<Sha256>);

/// The status that a host reports in the handshake with which two hosts of a shared store
/// authenticate each other.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Greeting {
    pub(super) serves: bool,
    pub(super) has_tokens: bool,
    pub(super) is_leaving: bool,
}

/// The metadata that a host attaches to a request when it forwards the request to the store's
/// owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Forwarded {
    pub(super) client: SocketAddr,
    pub(super) puts: Repeatable,
    /// How long the request may have waited at the forwarding host, in milliseconds.
    pub(super) waited: u64,
}

impl Secret {
    pub(super) fn new(secret: &[u8; 32]) -> Self {
        Self(Hmac::new_from_slice(secret).expect("HMAC takes a key of any length"))
    }

    fn mac(&self, purpose: &str, words: &str) -> Hmac<Sha256> {
        self.0
            .clone()
            .chain_update(purpose)
            .chain_update("\n")
            .chain_update(words)
    }

    fn sign(&self, purpose: &str, words: &str) -> HeaderValue {
        let mac = STANDARD.encode(self.mac(purpose, words).finalize().into_bytes());
        HeaderValue::try_from(format!("{mac} {words}")).expect("the words are visible ASCII")
    }

    fn verify<'a>(&self, purpose: &str, header: &'a HeaderValue) -> Option<&'a str> {
        let (mac, words) = header.to_str().ok()?.split_once(' ')?;
        let verified = self
            .mac(purpose, words)
            .verify_slice(&STANDARD.decode(mac).ok()?);
        verified.ok().map(|()| words)
    }

    /// Signs `challenge` to produce the handshake header for another host. `to` is the random id of
    /// that host's process.
    pub(super) fn hello(&self, to: u64, challenge: &str) -> HeaderValue {
        self.sign(&format!("hello {to}"), challenge)
    }

    pub(super) fn answer_hello(
        &self,
        me: u64,
        hello: &HeaderValue,
        greeting: Greeting,
    ) -> Option<HeaderValue> {
        let challenge = self.verify(&format!("hello {me}"), hello)?;
        let words = format!(
            "{} {} {}",
            greeting.serves, greeting.has_tokens, greeting.is_leaving
        );
        Some(self.sign(&format!("greeting {challenge}"), &words))
    }

    pub(super) fn read_greeting(&self, challenge: &str, header: &HeaderValue) -> Option<Greeting> {
        let mut words = self
            .verify(&format!("greeting {challenge}"), header)?
            .split(' ');
        Some(Greeting {
            serves: words.next()?.parse().ok()?,
            has_tokens: words.next()?.parse().ok()?,
            is_leaving: words.next()?.parse().ok()?,
        })
    }

    /// Returns the signed `oncue-forwarded` header for a request that is forwarded to another host.
    /// The header carries the client's address and an id for detecting retries.
    ///
    /// The signature is valid only for this method, path and recipient. `to` is the random id of
    /// the recipient's process.
    pub(super) fn forwarded(
        &self,
        (to, method, uri): (u64, &Method, &Uri),
        Forwarded {
            client,
            puts,
            waited,
        }: &Forwarded,
    ) -> HeaderValue {
        let age = puts
            .in_doubt_for
            .map_or_else(|| "-".to_owned(), |age| age.to_string());
        let words = format!("{client} {} {} {age} {waited}", puts.id, puts.window);
        self.sign(&format!("request {to} {method} {}", uri.path()), &words)
    }

    /// Returns the `oncue-tunnel` header value for proxying the AMQP connection of `client` to
    /// another host.
    ///
    /// The value is signed with the hosts' shared secret. It is valid only for the recipient `to`,
    /// identified by the random id that it chose at start-up.
    pub(super) fn tunnel(&self, to: u64, client: SocketAddr) -> HeaderValue {
        self.sign(&format!("tunnel {to}"), &client.to_string())
    }

    pub(super) fn read_tunnel(&self, me: u64, header: &HeaderValue) -> Option<SocketAddr> {
        let words = self.verify(&format!("tunnel {me}"), header)?;
        words.split(' ').next()?.parse().ok()
    }

    pub(super) fn read_forwarded(
        &self,
        (me, method, uri): (u64, &Method, &Uri),
        header: &HeaderValue,
    ) -> Option<Forwarded> {
        let purpose = format!("request {me} {method} {}", uri.path());
        let mut words = self.verify(&purpose, header)?.split(' ');
        Some(Forwarded {
            client: words.next()?.parse().ok()?,
            puts: Repeatable {
                id: words.next()?.parse().ok()?,
                window: words.next()?.parse().ok()?,
                in_doubt_for: words.next()?.parse().ok(),
            },
            waited: words.next().map_or(Ok(0), str::parse).ok()?,
        })
    }
}

/// Returns a unique random number that cannot be guessed.
pub(super) fn unique() -> u128 {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the system gave random bytes when the host started");
    u128::from_le_bytes(bytes)
}
