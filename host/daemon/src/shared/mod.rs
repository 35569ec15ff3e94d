//! `oncue serve --store`: runs one of the hosts of a shared store.
//!
//! The startup order is settings, database, access control, listener, local replica (locked to one
//! process), sandbox, registration in the host list, and finally the ready line. The host then
//! alternates between follower and owner (see [`roles`]) behind the same listener. On the first
//! signal, an owner hands the store over before its listener closes.

mod database_watch;
mod files;
mod fitness;
mod joining;
mod lost_commits;
mod roles;
mod store_name;

use std::net::TcpListener;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use oncue_manager::contract::random::Random;
use oncue_manager::observe::traces::TraceConfig;
use oncue_manager::queues::in_flight::InFlight;
use oncue_manager::scheduler::inheritance;
use oncue_manager::{Clock as _, SystemClock};
use oncue_postgres::Postgres;
use oncue_server::{Front, Security, ServerOptions};
use oncue_store::cluster::Member;
use oncue_store::embedded::Follower;
use oncue_terminal::exit::Failure;
use tokio::sync::{oneshot, watch};
use tokio::task::{block_in_place, spawn_blocking};

pub use self::files::restore::{mark_restore_begun, record_restore};
use self::files::versions::VersionTracker;
pub use self::files::versions::saved_file_versions;
pub(crate) use self::files::versions::{VERSIONS_FILE, note_local_store};
use self::files::{SharedFiles, SharedTokens, restore};
use self::lost_commits::is_copy_at_risk;
use super::capacity::TaskRuntime;
use super::home::{self, Home, IN_FLIGHT_FILE};
use super::host::plugin_directory;
use super::listener::{address_of, announce, listen, server_options, server_result};
use super::log::Log;
use super::otlp::Otlp;
use super::signals::{Signals, forced_exit, start_runtime};
use super::{amqp, notify, peers, security, store_settings};
use crate::config::Config;
use crate::doctor;

/// How long shutdown waits for this host to be removed from the host list in the database.
const LEAVING_TIME: Duration = Duration::from_secs(2);

/// The HTTP listener, and the AMQP listener if it is turned on.
type Listeners = (TcpListener, Option<amqp::Bound>);

/// The state that a host of a shared store keeps while it switches between the follower and owner
/// roles.
struct SharedHost<'a> {
    config: &'a Config,
    home: &'a Home,
    member: Arc<Member>,
    front: Arc<Front>,
    security: Security,
    runtime: TaskRuntime,
    files: SharedFiles,
    traces: Option<TraceConfig>,
    is_stopping: watch::Sender<bool>,
    /// When the first termination signal arrived.
    signalled: OnceLock<Instant>,
}

/// Runs a host of a shared store until it is stopped. `read_settings` reloads the settings on
/// SIGHUP.
pub(super) fn run(
    config: &Config,
    log: &Log,
    read_settings: &impl Fn() -> Result<Config, Failure>,
    starts_paused: bool,
) -> Result<(), Failure> {
    let started = SystemClock.stopwatch();
    let database = store_settings::check(config)?;
    let home = Home::make(config)?;
    home::copy_path(&home.data)?;
    let (runtime, mut signals) = start_runtime()?;
    let otlp = Otlp::make(config)?;
    let done = runtime.block_on(async {
        let traces = otlp.as_ref().map(Otlp::config);
        let (host, follower, listeners) = tokio::select! {
            started = SharedHost::start(config, &home, &database, traces) => started?,
            signal = signals.next(|| log.follow(read_settings(), None)) => {
                tracing::info!(signal, "stopped before startup completed");
                return Ok(());
            }
        };
        host.member.set_started(started);
        let sending = otlp.map(Otlp::start);
        let reload = || {
            host.security.reload();
            log.follow(read_settings(), host.security.audit.as_ref());
        };
        let served = tokio::select! {
            served = host.serve(follower, listeners, starts_paused) => served,
            failure = host.handle_signals(signals, &reload) => Err(failure),
        };
        if let Some(audit) = &host.security.audit {
            audit.close();
        }
        served?;
        if let Some(sending) = sending {
            sending.finish().await;
        }
        Ok(())
    });
    // Threads may still wait for the database; the process does not wait for them.
    runtime.shutdown_background();
    done
}

impl<'a> SharedHost<'a> {
    async fn start(
        config: &'a Config,
        home: &'a Home,
        database: &Postgres,
        traces: Option<TraceConfig>,
    ) -> Result<(Self, Follower, Listeners), Failure> {
        let roots = peers::read_roots(config.optional("ca-file"))?;
        joining::check_schema(database, &home.data.join(home::COPY))?;
        let secret = joining::prepare(database).await?;
        let accepts_loss = config.is_on("accept-loss");
        let is_switching = joining::check_origin(database, &home.data, accepts_loss).await?;
        store_name::check(database, config, &home.data.join(home::COPY)).await?;
        let accepts_stale = config.is_on("accept-stale-files");
        let admission = restore::admit(database, &home.data, accepts_stale).await?;
        let tokens = SharedTokens::fetch(database, &home.data).await?;
        let security = security::of(config, &home.data)?;
        let (listener, bound) = (listen(config.text("listen"), &security)?, Instant::now());
        let amqp = amqp::Bound::new(config, &security)?;
        let member = Member::new(
            Arc::new(database.clone()),
            store_settings::identity(config, address_of(&listener)?)?,
            config.duration("store-lease"),
            Arc::new(SystemClock),
            &Random::new(None),
        );
        if is_switching || (accepts_loss && is_copy_at_risk(config, home, database, &member)?) {
            joining::set_copy_aside(&home.data)?;
        }
        let follower = roles::open_copy(config, home, &member)?;
        inheritance::publish(&member, InFlight::peek(&home.data.join(IN_FLIGHT_FILE)));
        let security = security::audited(security, &home.data)?;
        let mut runtime = block_in_place(|| TaskRuntime::make(config, home))?;
        let options = ServerOptions {
            doctor: Some(doctor::within(
                config.clone(),
                runtime.sandbox.limits(),
                None,
                Some(Arc::clone(&member)),
            )),
            ..server_options(config, security.clone())
        };
        let front = Front::new(Arc::clone(&member), secret, roots, options)
            .context("cannot set up the TLS client for connections to the store's other hosts")?;
        front.note_listening_since(bound);
        peers::follow_ca_file(config, front.trust());
        joining::register(database, &member, &front).await?;
        database_watch::start(database, &member)
            .context("cannot start the thread that vacuums the shared store's database")?;
        let directory = plugin_directory(config, home, &runtime)?;
        let tokens = (tokens, &security.access);
        let versions = VersionTracker::new(&home.data, &member, admission);
        let sandbox = &runtime.sandbox;
        let share = || SharedFiles::start(database, &member, tokens, versions, &directory, sandbox);
        let files = block_in_place(share)?;
        let plugins = runtime.plugins.insert(files.plugins()).clone();
        front.await_files_with(move |plugin| plugins.check_sent(plugin));
        let host = Self {
            config,
            home,
            member,
            front,
            security,
            runtime,
            files,
            traces,
            is_stopping: watch::Sender::new(false),
            signalled: OnceLock::new(),
        };
        Ok((host, follower, (listener, amqp)))
    }

    async fn serve(
        &self,
        follower: Follower,
        listeners: Listeners,
        starts_paused: bool,
    ) -> Result<(), Failure> {
        let (listener, amqp) = listeners;
        let address = address_of(&listener)?;
        let amqp_address = amqp.as_ref().map(amqp::Bound::address);
        let amqp = amqp.map(|bound| bound.serve_shared(Arc::clone(&self.front)));
        let amqp = amqp.transpose()?;
        let presence = self
            .member
            .attend()
            .context("cannot start the heartbeat thread")?;
        let (leave, leaving) = oneshot::channel::<()>();
        // Dropping `presence` blocks on the database, and a forced exit must not wait for that.
        let left = spawn_blocking(move || {
            let _ = leaving.blocking_recv();
            drop(presence);
        });
        let (stop, stopping) = oneshot::channel::<()>();
        let server = tokio::spawn(Arc::clone(&self.front).serve(listener, async {
            let _ = stopping.await;
        }));
        announce(self.config, address, amqp_address, self.home);
        notify::ready(address);
        let front = Arc::clone(&self.front);
        tokio::spawn(notify::alive(move || {
            front.backend().map(oncue_manager::Handle::from)
        }));
        let roles = async {
            let ended = self.run_roles(follower, starts_paused).await;
            let deadline = self.config.duration("shutdown-deadline");
            let spent = self.signalled.get().map(Instant::elapsed);
            amqp::stop(amqp, deadline.saturating_sub(spent.unwrap_or_default())).await;
            drop((stop, leave));
            let _ = tokio::time::timeout(LEAVING_TIME, left).await;
            ended
        };
        let server = async {
            let ended = server.await;
            // A host without a listener is unreachable, so it must give up the store.
            self.member.begin_shutdown();
            self.is_stopping.send_replace(true);
            server_result(ended)
        };
        let (roles, server) = tokio::join!(roles, server);
        roles.and(server)
    }

    /// Waits for a termination signal, and then starts a graceful shutdown.
    ///
    /// Returns only if a second termination signal arrives. The returned error forces the process
    /// to exit.
    async fn handle_signals(&self, mut signals: Signals, reload: &impl Fn()) -> Failure {
        let signal = signals.next(reload).await;
        self.signalled.get_or_init(Instant::now);
        if let Some(handle) = self.front.backend().map(oncue_manager::Handle::from) {
            handle.stop_was_asked();
        }
        tracing::info!(signal, "stopping");
        notify::stopping();
        self.front.announce_leaving();
        self.member.begin_shutdown();
        self.is_stopping.send_replace(true);
        forced_exit(signals.next(reload).await)
    }

    async fn stop_asked(&self) {
        // The sender lives in `self`, so the wait cannot fail.
        let _ = self.is_stopping.subscribe().wait_for(|is| *is).await;
    }
}
