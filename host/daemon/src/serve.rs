//! `oncue serve`: starts a host and shuts it down gracefully.
//!
//! The startup order is settings, logging, access control, listener, store (locked to one process),
//! sandbox, capacity, queue manager, plugin watcher, HTTP server, and finally the ready line.
//!
//! On the first signal, the server stops accepting requests and finishes those in flight, tasks
//! drain until the deadline, and the store is closed. A second signal exits immediately, which
//! loses no acknowledged data. The `shared` module runs a host of a shared store instead.

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use oncue_core::code::Code;
use oncue_server::Security;
use oncue_terminal::exit::Failure;

use crate::config::{Config, Flags};
use crate::home::{self, Home};
use crate::host::{Host, end_host, start_host};
use crate::listener::{address_of, announce, listen, local_server, server_result, spawn};
use crate::otlp::Otlp;
use crate::signals::{Signals, forced_exit, start_runtime};
use crate::{amqp, exit, for_workers, log, notify, security, shared};

/// Runs a host until it receives SIGTERM or SIGINT. `starts_paused` is the flag `--paused`.
///
/// # Errors
/// Fails if a setting is invalid, startup fails, or a second signal forces an immediate exit.
pub fn run(flags: &Flags, file: Option<&Path>, starts_paused: bool) -> Result<(), Failure> {
    // This usually means an unset variable in a script, and the host would silently use a local
    // store.
    if flags.contains(&("store", String::new())) {
        let message = "--store is empty; give it a postgres:// URL, or leave it out";
        return Err(Failure::coded(Code::InvalidConfiguration, message));
    }
    let config = Config::load(flags.clone(), file)?;
    // Validate this now, because a follower would otherwise fail only during a failover.
    for_workers::timeout(&config)?;
    let log = log::start(&config)?;
    let settings = || Config::load(flags.clone(), file);
    let ended = match config.optional("store") {
        Some(_) => shared::run(&config, &log, &settings, starts_paused),
        None => run_host(&config, &log, &settings, starts_paused),
    };
    ended.map_err(|failure| log::report_fatal(&config, failure))
}

/// Runs a host with a local store. `settings` reloads the settings on SIGHUP.
fn run_host(
    config: &Config,
    log: &log::Log,
    settings: &impl Fn() -> Result<Config, Failure>,
    starts_paused: bool,
) -> Result<(), Failure> {
    let home = Home::make(config)?;
    let security = security::of(config, &home.data)?;
    let bound = std::time::Instant::now();
    let listener = listen(config.text("listen"), &security)?;
    let listeners = (listener, amqp::Bound::new(config, &security)?);
    let (runtime, signals) = start_runtime()?;
    // The host is started outside the async runtime, because that blocks on disk I/O.
    let otlp = Otlp::make(config)?;
    let is_durable = !config.is_on("volatile");
    if is_durable {
        home::check_local_store(config)?;
    }
    let traces = otlp.as_ref().map(Otlp::config);
    let host = start_host(config, &home, &runtime, traces, starts_paused)?;
    if is_durable {
        home::record_store(&home.data);
    }
    let done = runtime.block_on(async {
        let locked = home.lock();
        let security = match locked.and_then(|()| security::audited(security, &home.data)) {
            Ok(security) => security,
            Err(failure) => {
                end_host(host, Duration::ZERO).await;
                return Err(failure);
            }
        };
        // Requests have been waiting in the listeners during the recovery.
        let waited = bound.elapsed().as_secs().saturating_mul(1_000);
        host.handle().alarms().report_put_wait(waited);
        let sending = otlp.map(Otlp::start);
        let known = security.clone();
        let reload = || {
            known.reload();
            log.follow(settings(), known.audit.as_ref());
        };
        let done = serve(config, &home, host, listeners, security, signals, &reload).await;
        if let Some(audit) = &known.audit {
            audit.close();
        }
        // Export the spans of the last tasks too, unless the exit was forced.
        if let (Some(sending), Ok(())) = (sending, &done) {
            sending.finish().await;
        }
        done
    });
    // After a forced exit, threads may still be blocked on the disk, so do not wait for them.
    runtime.shutdown_background();
    done
}

/// Serves requests until a signal arrives, then shuts the host down.
async fn serve(
    config: &Config,
    home: &Home,
    host: Host,
    (listener, amqp): (TcpListener, Option<amqp::Bound>),
    security: Security,
    mut signals: Signals,
    reload: &impl Fn(),
) -> Result<(), Failure> {
    let address = address_of(&listener)?;
    let deadline = config.duration("shutdown-deadline");
    let server = local_server(config, &host, security);
    let amqp_address = amqp.as_ref().map(amqp::Bound::address);
    let amqp = amqp.map(|bound| bound.serve_local(server.service()));
    let amqp = amqp.transpose()?;
    let (stop, mut server) = spawn(server, listener);
    announce(config, address, amqp_address, home);
    notify::ready(address);
    let handle = host.handle();
    let alive = tokio::spawn(notify::alive(move || Some(handle.clone())));
    let ended = tokio::select! {
        signal = signals.next(reload) => {
            host.handle().stop_was_asked();
            tracing::info!(signal, ?deadline, "stopping");
            notify::stopping();
            None
        }
        ended = &mut server => Some(ended),
    };
    let (begun, handle) = (Instant::now(), host.handle());
    let stop_all = async {
        // The shutdown deadline limits the drain, so the watchdog is no longer needed.
        alive.abort();
        let finish_tasks = async {
            // The connections release their queues first, because a manager that is draining does
            // not delete temporary queues. After that, only slow `no-ack` consumers remain.
            tokio::time::sleep(amqp::stop_time(config)).await;
            handle.finish_tasks().await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = amqp::stop(amqp, deadline) => {}
            () = finish_tasks => {}
        }
        for_workers::await_results(&handle, deadline.saturating_sub(begun.elapsed())).await;
        drop(stop);
        let ended = match ended {
            Some(ended) => ended,
            None => server.await,
        };
        end_host(host, deadline.saturating_sub(begun.elapsed())).await;
        ended
    };
    tokio::select! {
        ended = stop_all => exit::store_result(&handle).and(server_result(ended)),
        signal = signals.next(reload) => Err(forced_exit(signal)),
    }
}
