//! Ends an open connection.
//!
//! The channels end first, and their last frames are still written. A client therefore gets the
//! confirms for what was stored. After `connection.close-ok`, its messages have been returned and
//! its exclusive queues are gone.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::BytesMut;
use oncue_service::Disconnect;
use tokio::time::timeout;

use super::open::Connection;
use crate::codec::{self, Method};
use crate::link::{End, Output};
use crate::protocol::{CLIENT_LOST, FOLLOWER_STOPPING, close_frame};
use crate::socket::Socket;
use crate::{Exception, ReplyCode};

/// How long the channels may take to finish before the server sends `connection.close`.
const FINISH_TIME: Duration = Duration::from_secs(1);

/// Why a connection ends.
pub(super) enum Ending {
    /// A `connection.close` arrived from the client, or from the follower host that relays the
    /// client's connection.
    Requested(End),
    /// The server is closing the connection, for example after an error or at an operator's
    /// request.
    ///
    /// The first field is the error to send to the client. The second tells the connection's
    /// channels why they are closing.
    Forced(Exception, End),
    /// The server is closing all of its connections. Unlike [`Self::Forced`], this is not logged
    /// for each connection.
    HostStopping(Exception),
    /// The client missed two heartbeats.
    Silent,
    Lost(io::Error),
    /// The client disconnected, probably because this host was late sending heartbeats. This can
    /// happen if the host process is suspended.
    HostSuspended,
    /// The client disconnected while it was blocked, waiting for the store.
    StoreStalled,
    /// The follower host that proxies this connection disconnected without sending
    /// `connection.close`, so it is assumed to have failed.
    FollowerLost(io::Error),
    /// The follower host that proxies this connection has stopped responding.
    ///
    /// The client is not at fault, because the follower would have reported a client timeout.
    FollowerSilent,
}

impl Ending {
    /// Returns the close reason for a connection that ended while a stalled store was blocking it.
    ///
    /// Clients drop a connection that stays blocked for too long, which is not their fault.
    pub(super) fn during_stall(self) -> Self {
        match self {
            Self::Lost(_) => Self::StoreStalled,
            Self::Requested(End::Lost) => Self::Requested(End::Interrupted),
            other => other,
        }
    }

    /// Returns the close reason for a received `connection.close` with this reply code.
    ///
    /// A host that proxies the connection may send one of two special codes:
    ///
    /// - [`CLIENT_LOST`]: the proxy's connection to the client broke.
    /// - [`FOLLOWER_STOPPING`]: the proxy is shutting down.
    ///
    /// Any other code means that the client closed the connection normally.
    pub(super) fn requested(reply_code: u16) -> Self {
        Self::Requested(if reply_code == CLIENT_LOST {
            End::Lost
        } else if reply_code == FOLLOWER_STOPPING {
            End::Interrupted
        } else {
            End::Closed
        })
    }
}

impl From<Exception> for Ending {
    fn from(exception: Exception) -> Self {
        let end = exception.end;
        Self::Forced(exception, end)
    }
}

impl From<Disconnect> for Ending {
    fn from(reason: Disconnect) -> Self {
        let forced = |detail| Exception::new(ReplyCode::ConnectionForced, detail);
        match reason {
            Disconnect::Operator => {
                Self::Forced(forced("an operator closed the connection"), End::Closed)
            }
            Disconnect::Credentials => Self::from(forced(
                "this connection's access token was changed, was revoked or has expired, or the \
                 host now requires a token; connect again with a valid token",
            )),
            Disconnect::HostStopping => Self::HostStopping(forced(
                "the host is stopping, or is no longer the active host for the queues; connect \
                 again",
            )),
        }
    }
}

impl Connection<'_> {
    pub(super) async fn close(self, ending: Ending) {
        let end = self.log_ending(&ending);
        *self.client.end.write() = Some(end);
        let (server, address, output) = (self.server, self.address, self.output);
        let (channels, client, mut socket) = (self.channels, self.client, self.socket);
        let (registration, memory) = (self.registration, self.memory);
        // A channel's task does not know of a message that the machine refused for its size.
        let unreported = self.machine.unreported_error();
        let mut released = tokio::spawn(async move {
            let error = channels.release(end).await.or(unreported);
            drop((registration, memory));
            error
        });
        let is_requested = matches!(ending, Ending::Requested(_));
        let mut outcome = None;
        let last_frame = match ending {
            Ending::Requested(_) => tokio::select! {
                ended = &mut released => {
                    let frames = answer_close(ended.as_ref().ok().and_then(Option::as_ref));
                    outcome = Some(ended);
                    Some(frames)
                }
                () = keep_writing(&mut socket, &output, true) => None,
                _ = self.disconnected => None,
                () = server.stopping() => None,
            },
            Ending::Forced(exception, _) | Ending::HostStopping(exception) => tokio::select! {
                ended = timeout(FINISH_TIME, &mut released) => {
                    outcome = ended.ok();
                    Some(close_frame(&exception))
                }
                () = keep_writing(&mut socket, &output, false) => None,
            },
            Ending::Silent | Ending::Lost(_) | Ending::HostSuspended | Ending::StoreStalled => None,
            Ending::FollowerLost(_) | Ending::FollowerSilent => None,
        };
        output.close(last_frame.as_deref().unwrap_or_default());
        output.take(&mut socket.unwritten);
        client.is_gone.send_replace(true);
        // A follower that requests the close logs its own warning.
        let is_broken = !is_requested && last_frame.is_none();
        match last_frame {
            Some(_) if !is_requested && client.has_no_ack_deliveries.load(Relaxed) => {
                server.drain(address).close(socket).await;
            }
            Some(_) => socket.close().await,
            None => drop(socket),
        }
        let outcome = match outcome {
            Some(outcome) => outcome,
            None => released.await,
        };
        if is_broken && client.has_no_ack_deliveries.load(Relaxed) {
            server.drain(address).warn("the connection was lost");
        }
        // A client without confirms may have lost a message.
        if let Ok(Some(error)) = outcome {
            server.report(address, "had an error while closing", &error);
        }
    }

    /// Logs why the connection is ending, and returns the [`End`] to pass to its channels.
    fn log_ending(&self, ending: &Ending) -> End {
        let address = self.address;
        match ending {
            Ending::Requested(end) => {
                tracing::debug!(%address, "AMQP connection closed by the client");
                *end
            }
            Ending::HostStopping(_) => End::Interrupted,
            Ending::Forced(exception, end) => {
                self.server.report(address, "closed", exception);
                *end
            }
            Ending::Silent => {
                let reason = "the client missed two heartbeats";
                self.server.report(address, "closed", &reason);
                End::Lost
            }
            Ending::Lost(error) => {
                tracing::debug!(%address, %error, "AMQP connection lost");
                End::Lost
            }
            Ending::HostSuspended => {
                tracing::debug!(%address, "AMQP connection lost after this host missed heartbeats, \
                    for example because its process was suspended");
                End::Interrupted
            }
            Ending::StoreStalled => {
                tracing::debug!(%address, "AMQP connection lost while it waited for the store");
                End::Interrupted
            }
            Ending::FollowerLost(error) => {
                tracing::debug!(%address, %error, "AMQP connection lost because the follower host \
                    that relayed it disconnected");
                End::Interrupted
            }
            Ending::FollowerSilent => {
                let reason = "the host that relays the connection has stopped responding";
                self.server.report(address, "closed", &reason);
                End::Interrupted
            }
        }
    }
}

/// Returns the frames that answer a client's `connection.close`: the channel error `error`, if any,
/// followed by `connection.close-ok`.
///
/// Without the error, a client that closes right after publishing would never learn that its
/// message was refused.
fn answer_close(error: Option<&Exception>) -> BytesMut {
    let mut frames = error.map(close_frame).unwrap_or_default();
    codec::write_method(&mut frames, 0, &Method::ConnectionCloseOk);
    frames
}

/// Writes frames from `output` to the socket until the connection is lost. If `discards_input` is
/// set, also reads and discards incoming bytes in order to detect a disconnect.
async fn keep_writing(socket: &mut Socket, output: &Output, discards_input: bool) {
    loop {
        if discards_input {
            socket.input.clear();
        }
        if socket.is_flushed() {
            output.written();
            output.take(&mut socket.unwritten);
        }
        let is_flushed = socket.is_flushed();
        tokio::select! {
            moved = socket.transfer(discards_input) => {
                if moved.is_err() {
                    return;
                }
            }
            () = output.filled(), if is_flushed => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{End, Ending, FOLLOWER_STOPPING, io};

    #[test]
    fn a_stalled_store_excuses_a_lost_connection_but_not_a_deliberate_close() {
        let lost = Ending::Lost(io::ErrorKind::UnexpectedEof.into()).during_stall();
        assert!(matches!(lost, Ending::StoreStalled));
        let relayed = Ending::Requested(End::Lost).during_stall();
        assert!(matches!(relayed, Ending::Requested(End::Interrupted)));
        let closed = Ending::Requested(End::Closed).during_stall();
        assert!(matches!(closed, Ending::Requested(End::Closed)));
    }

    #[test]
    fn a_standard_reply_code_is_not_mistaken_for_a_stopping_follower() {
        for code in [0, 200, 320, 541] {
            let ending = Ending::requested(code);
            assert!(matches!(ending, Ending::Requested(End::Closed)), "{code}");
        }
        let ending = Ending::requested(FOLLOWER_STOPPING);
        assert!(matches!(ending, Ending::Requested(End::Interrupted)));
    }
}
