//! Bodies: bounded in bytes and in time.

use std::borrow::BorrowMut;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::extract::{FromRequest, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use futures_core::Stream as _;
use oncue_access::quota::{Holder, Share};
use oncue_core::code::Code;
use oncue_core::quantity::{format_bytes, format_millis};
use oncue_service::Session;
use tokio::time::Sleep;

use crate::app::App;
use crate::error::Problem;
use crate::options::ServerOptions;

/// A body's buffer is at most so many times as large as what has arrived of it.
const GROWTH: usize = 4;

/// A longer body is not asked for until there is room for it, in bytes. A shorter one may have come
/// with its head anyway.
const SHORT_BODY: usize = 8 << 10;

/// Noted by whoever reads a request's body to its end.
#[derive(Clone)]
pub(crate) struct BodyRead(pub(crate) Arc<AtomicBool>);

/// A whole body, and its share of the memory for bodies until it is dropped.
#[derive(Debug)]
pub struct Payload {
    pub bytes: Bytes,
    share: Share,
}

/// The length that the request names, if it names one.
pub(crate) fn named_length(headers: &HeaderMap) -> Option<u64> {
    headers
        .get(header::CONTENT_LENGTH)?
        .to_str()
        .ok()?
        .parse()
        .ok()
}

/// Only chunks are decoded: any other coding would stay in the body unnoticed.
fn check_transfer_encoding(headers: &HeaderMap) -> Result<(), Problem> {
    let mut codings = headers.get_all(header::TRANSFER_ENCODING).iter();
    if codings.all(|coding| coding.as_bytes().eq_ignore_ascii_case(b"chunked")) {
        return Ok(());
    }
    let detail = "transfer-encoding names more than chunked; send the body as it is";
    Err(Problem::new(Code::UnsupportedMediaType, detail))
}

impl FromRequest<App> for Payload {
    type Rejection = Problem;

    async fn from_request(request: Request, app: &App) -> Result<Self, Problem> {
        let (parts, body) = request.into_parts();
        Self::read(app, holder_of(&parts), &parts, body).await
    }
}

impl Payload {
    /// Reads the body of a request.
    ///
    /// # Errors
    /// `body-too-large`, `too-many-requests`, `timed-out`, or one that ends before its length.
    pub(crate) fn read(
        app: &App,
        holder: Holder,
        parts: &Parts,
        body: Body,
    ) -> impl Future<Output = Result<Self, Problem>> {
        let share = app.service.limits().bodies.share(holder);
        Self::gather(&app.options, share, parts, body.into_data_stream(), None)
    }

    /// Reads the few bytes that a client without a token may send. They are bounded by the number
    /// of connections, and take nothing of the memory that puts need.
    pub async fn read_small(
        app: &App,
        parts: &Parts,
        body: Body,
        most: usize,
    ) -> Result<Self, Problem> {
        let share = app.service.limits().bodies.share(holder_of(parts));
        Self::gather(
            &app.options,
            share,
            parts,
            body.into_data_stream(),
            Some(most),
        )
        .await
    }

    /// Returns whether the request declares a body that [`Self::buffer`] does not charge.
    pub(crate) fn is_short(parts: &Parts) -> bool {
        named_length(&parts.headers).is_some_and(|length| length <= SHORT_BODY as u64)
    }

    /// Reads a body before its route is known. A short one is not charged, as it may be a login.
    pub(crate) fn buffer(
        options: &ServerOptions,
        share: Share,
        parts: &Parts,
        body: &mut BodyDataStream,
    ) -> impl Future<Output = Result<Self, Problem>> {
        let is_short = Self::is_short(parts);
        Self::gather(
            options,
            share,
            parts,
            body,
            is_short.then_some(options.body_limit),
        )
    }

    /// Memory is charged as bytes arrive: declaring a length costs a client nothing. They are
    /// copied to one buffer, since the connection's own would live as long as the message.
    async fn gather(
        options: &ServerOptions,
        mut share: Share,
        parts: &Parts,
        mut stream: impl BorrowMut<BodyDataStream>,
        small: Option<usize>,
    ) -> Result<Self, Problem> {
        let limit = small.unwrap_or(options.body_limit);
        let named = named_length(&parts.headers);
        if named.is_none() {
            check_transfer_encoding(&parts.headers)?;
        }
        if named.is_some_and(|length| length > limit as u64) {
            return Err(too_large(named, limit, options));
        }
        let length = named.and_then(|length| usize::try_from(length).ok());
        if let Some(length) = length.filter(|length| *length > SHORT_BODY) {
            share.grow(0, length, options.body_wait).await?;
        }
        let (stream, mut late) = (stream.borrow_mut(), None);
        let mut whole = Vec::new();
        while let Some(part) = next_part(stream, &mut late, options.body_time).await? {
            let arrived = whole.len() + part.len();
            if arrived > limit {
                return Err(too_large(None, limit, options));
            }
            // A body that does not say its length may be as long as the limit.
            let end = length.unwrap_or(limit).max(arrived);
            if small.is_none() {
                share
                    .grow(part.len(), end - whole.len(), options.body_wait)
                    .await?;
            }
            if length.is_some() && arrived > whole.capacity() {
                whole.reserve_exact(end.min(arrived.saturating_mul(GROWTH)) - whole.len());
            }
            whole.extend_from_slice(&part);
        }
        if let Some(read) = parts.extensions.get::<BodyRead>() {
            read.0.store(true, Ordering::SeqCst);
        }
        Ok(Self {
            bytes: whole.into(),
            share,
        })
    }

    /// Who sent it.
    pub(crate) fn holder(&self) -> Holder {
        self.share.holder()
    }
}

fn holder_of(parts: &Parts) -> Holder {
    parts
        .extensions
        .get()
        .map(Session::holder)
        .unwrap_or_default()
}

fn too_large(length: Option<u64>, limit: usize, options: &ServerOptions) -> Problem {
    let length = length.map_or_else(|| "more".to_owned(), |n| format!("{n} bytes"));
    let cure = if limit == options.body_limit {
        ", or raise the limit"
    } else {
        ""
    };
    let limit = format_bytes(limit as u64);
    let detail = format!("the body has {length} of {limit}; send less{cure}");
    Problem::new(Code::BodyTooLarge, detail)
}

/// The next bytes of a body. The timer `late` is for the whole body, and starts at the first wait:
/// a body that came with its head needs none.
fn next_part(
    stream: &mut BodyDataStream,
    late: &mut Option<Pin<Box<Sleep>>>,
    time: Duration,
) -> impl Future<Output = Result<Option<Bytes>, Problem>> {
    std::future::poll_fn(
        move |context| match Pin::new(&mut *stream).poll_next(context) {
            Poll::Ready(part) => Poll::Ready(part.transpose().map_err(|_ended| {
                Problem::new(Code::InvalidParameter, "the body ended before its length")
            })),
            Poll::Pending => {
                let late = late.get_or_insert_with(|| Box::pin(tokio::time::sleep(time)));
                late.as_mut().poll(context).map(|()| Err(timed_out(time)))
            }
        },
    )
}

fn timed_out(time: Duration) -> Problem {
    let time = format_millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
    let detail = format!("the body did not arrive within {time}");
    Problem::new(Code::TimedOut, detail)
}
