//! Binds the AMQP listener if `amqp-listen` is set, and connects it to the host's service.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use oncue_amqp::{Options, Route, Router, Server};
use oncue_core::code::Code;
use oncue_server::{Front, Owner, Security, ServerOptions};
use oncue_service::Service;
use oncue_terminal::exit::Failure;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::config::Config;
use crate::connections;
use crate::listener::{address_of, bind};

/// The maximum time that closing the AMQP connections may delay a shutdown, unless they have had
/// `no-ack` deliveries.
const MAX_STOP_TIME: Duration = Duration::from_secs(4);

/// The maximum length of a virtual host's name, in bytes.
const MAX_VIRTUAL_HOST: usize = 255;

/// An AMQP listener that is bound and does not accept connections yet.
pub(crate) struct Bound {
    listener: TcpListener,
    address: SocketAddr,
    server: Server,
}

/// An AMQP listener that is serving.
pub(crate) struct Running {
    stop: oneshot::Sender<Duration>,
    task: JoinHandle<()>,
}

impl Bound {
    /// Binds the address in `amqp-listen`. Returns `None` if the setting is empty.
    pub(crate) fn new(config: &Config, security: &Security) -> Result<Option<Self>, Failure> {
        let Some(address) = config.optional("amqp-listen") else {
            return Ok(None);
        };
        let virtual_host = config.text("amqp-virtual-host").to_owned();
        if virtual_host.len() > MAX_VIRTUAL_HOST {
            let message = format!(
                "setting \"amqp-virtual-host\" is too long; use at most {MAX_VIRTUAL_HOST} bytes"
            );
            return Err(Failure::coded(Code::InvalidConfiguration, message));
        }
        let listener = bind(address, "amqp-listen", security)?;
        let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        let limit = config.number("body-limit").map(size);
        let limit = limit.unwrap_or(ServerOptions::default().body_limit);
        let options = Options {
            virtual_host,
            max_connections: connections::amqp_limit(config),
            max_connections_per_address: config.number("connections-per-address").map(size),
            max_message_size: limit,
            memory: limit.saturating_mul(crate::listener::BODIES_AT_ONCE as usize),
            stop_time: stop_time(config),
            drain_time: config.duration("shutdown-deadline") / 2,
            tls: security.tls.clone(),
            overload: security.access.overload().clone(),
        };
        Ok(Some(Self {
            address: address_of(&listener)?,
            listener,
            server: Server::new(options),
        }))
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Starts accepting AMQP connections, and hands all of them to `service` in this process. Used
    /// when the store is not shared with other hosts.
    pub(crate) fn serve_local(self, service: Service) -> Result<Running, Failure> {
        self.serve(Arc::new(move |_| {
            Box::pin(std::future::ready(Route::Local(service.clone())))
        }))
    }

    /// Starts the AMQP server on a host that shares its store with other hosts.
    ///
    /// Only the host that currently owns the store serves AMQP clients. The other hosts proxy their
    /// connections to that host.
    pub(crate) fn serve_shared(self, front: Arc<Front>) -> Result<Running, Failure> {
        let server = self.server.clone();
        front.accept_tunnels(Box::new(move |service, stream, client| {
            Box::pin(server.clone().serve_relayed(service, stream, client))
        }));
        self.serve(Arc::new(move |client| {
            let front = Arc::clone(&front);
            Box::pin(async move {
                match front.find_owner(client).await {
                    Ok(Owner::Here(service)) => Route::Local(service),
                    Ok(Owner::Elsewhere(tunnel)) => Route::Relay(tunnel),
                    Err(reason) => Route::Refuse(reason.to_string()),
                }
            })
        }))
    }

    fn serve(self, router: Router) -> Result<Running, Failure> {
        let (stop, stopping) = oneshot::channel();
        let shutdown = async { stopping.await.unwrap_or_default() };
        let serving = self.server.listen(self.listener, router, shutdown);
        let serving = serving.context(
            "cannot start accepting AMQP connections on the amqp-listen \
            address",
        )?;
        let task = tokio::spawn(oncue_manager::panics::essential(serving));
        Ok(Running { stop, task })
    }
}

/// Returns how long connections without `no-ack` deliveries may delay a shutdown.
pub(crate) fn stop_time(config: &Config) -> Duration {
    MAX_STOP_TIME.min(config.duration("shutdown-deadline") / 2)
}

/// Stops the listener if there is one, and waits for its connections to close. Waits for at most
/// `time_left` or [`stop_time`], whichever is longer.
pub(crate) async fn stop(running: Option<Running>, time_left: Duration) {
    if let Some(Running { stop, task }) = running {
        // The send fails only if the task has already ended.
        let _ = stop.send(time_left);
        // A panic of the task ends the process.
        let _ = task.await;
    }
}
