//! The main loop of a shared store's host, which alternates between following and owning the store.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use oncue_manager::ManagerConfig;
use oncue_server::Term;
use oncue_store::Store;
use oncue_store::cluster::{Member, Role};
use oncue_store::embedded::{EmbeddedStore, Follower};
use oncue_terminal::exit::{Exit, Failure};
use tokio::runtime;
use tokio::task::{JoinHandle, block_in_place, spawn_blocking};

use super::SharedHost;
use super::fitness::Fitness;
use crate::config::Config;
use crate::home::{self, Home};
use crate::host::{Host, end_host, open_failure, start_on, store_options};
use crate::peers;

/// How long the last running tasks may delay the handover of the store to another host. The limit
/// is short because client requests are already blocked at that point.
const LAST_TASKS: Duration = Duration::from_millis(100);

/// How long a new active host waits after a failover before it requeues unacknowledged messages, in
/// milliseconds.
///
/// This leaves time for acknowledgements that were buffered or retried during the failover.
const LEASE_GRACE: u64 = 3000;

pub(super) fn open_copy(
    config: &Config,
    home: &Home,
    member: &Arc<Member>,
) -> Result<Follower, Failure> {
    let (path, options) = (home::copy_path(&home.data)?, store_options(config));
    block_in_place(|| Follower::open(&path, Arc::clone(member), options)).map_err(open_failure)
}

/// Warns that `--paused` has had no effect yet. Abort the task when this host becomes the owner.
async fn warn_of_pending_pause() {
    tokio::time::sleep(Duration::from_secs(2)).await;
    tracing::warn!(
        "--paused has not taken effect, because this host does not own the store yet. If another \
         host is the owner, handlers are running there; stop them with \"oncue pause\""
    );
}

impl SharedHost<'_> {
    /// Runs this host until it is asked to stop, switching between two roles. As a follower, it
    /// replicates the shared store. As the owner, it writes to the store and serves the queues.
    ///
    /// If `starts_paused` is true, this host stores a pause the first time that it is the owner.
    pub(super) async fn run_roles(
        &self,
        mut follower: Follower,
        mut starts_paused: bool,
    ) -> Result<(), Failure> {
        let security = self.security.clone();
        let fitness = Fitness::new(
            self.config,
            Arc::clone(&self.member),
            security,
            &self.home.data,
        );
        tokio::spawn(fitness.watch(Arc::downgrade(&self.front)));
        let warning = starts_paused.then(|| tokio::spawn(warn_of_pending_pause()));
        while let Some(store) = self.follow(follower).await? {
            warning.iter().for_each(JoinHandle::abort);
            let started = block_in_place(|| self.start_host(Arc::new(store), starts_paused))?;
            if let Some(host) = started {
                // A later failover to this host must not undo an operator's resume.
                starts_paused = false;
                self.own(host).await;
            }
            if *self.is_stopping.borrow() {
                self.front.await_successor().await;
                break;
            }
            follower = open_copy(self.config, self.home, &self.member)?;
        }
        Ok(())
    }

    /// Replicates the shared store until this host becomes its owner (its single writer), and then
    /// returns the store. Returns `None` if the host is stopped first.
    async fn follow(&self, follower: Follower) -> Result<Option<EmbeddedStore>, Failure> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let mut following = spawn_blocking(move || follower.run(&stopped));
        let ended = tokio::select! {
            ended = &mut following => ended,
            () = self.stop_asked() => {
                stop.store(true, Ordering::Release);
                following.await
            }
        };
        ended
            .context("an internal error stopped this host's replication of the shared store")?
            .map_err(open_failure)
    }

    /// Starts the queue manager after this host has become the shared store's owner (its single
    /// writer). Returns `None` if the host loses ownership during startup, or finds that its copy
    /// of the store is damaged.
    fn start_host(
        &self,
        store: Arc<dyn Store>,
        starts_paused: bool,
    ) -> Result<Option<Host>, Failure> {
        let given = ManagerConfig {
            lease_grace: LEASE_GRACE,
            starts_paused,
            traces: self.traces.clone(),
            channel_link: Some(Arc::new(peers::of(self.config, runtime::Handle::current()))),
            member: Some(Arc::clone(&self.member)),
            ..ManagerConfig::default()
        };
        let start = |()| start_on(self.config, self.home, &self.runtime, store.clone(), given);
        let failure = match self.files.begin_term(&self.security.access).and_then(start) {
            Ok(host) => {
                self.files.record_name(host.handle().manager_name());
                return Ok(Some(host));
            }
            Err(failure) => failure,
        };
        // Exiting because the database rejects the first commit would stop every host in turn.
        let is_own_fault = self.member.is_confirmed() && failure.exit != Exit::Refused;
        store.close();
        if self.member.distrusts_copy() {
            // The store has logged the damage. The failure would wrongly advise a restore.
            std::thread::sleep(self.member.beat());
            return Ok(None);
        }
        if is_own_fault {
            return Err(failure);
        }
        tracing::warn!(
            "this host is not serving the queues, because it lost ownership of the shared store \
             while starting its queue manager. The startup error was: {failure}"
        );
        std::thread::sleep(self.member.beat());
        Ok(None)
    }

    async fn own(&self, host: Host) {
        let term = self
            .front
            .begin_term(host.handle(), host.doctor(self.config));
        tracing::info!("serving as the owner");
        let mut role = self.member.role();
        tokio::select! {
            _ = role.wait_for(|role| *role != Role::Owning) => {}
            () = self.prepare_handover(&term) => {}
        }
        self.front.end_term(term).await;
        block_in_place(|| self.files.end_term(&self.security.access));
        end_host(host, LAST_TASKS).await;
    }

    /// Waits until this host should hand the shared store over to another host. Then lets the
    /// running tasks finish and names the successor. Clients are served throughout.
    ///
    /// A handover begins if an operator requests it or this host is shutting down. It also begins
    /// if this host is drained or unhealthy, provided that another host can take over.
    async fn prepare_handover(&self, term: &Term) {
        let named = tokio::select! {
            biased;
            name = term.handover_asked() => Some(name),
            () = self.stop_asked() => None,
            name = self.front.handover_due(term) => Some(name),
        };
        let deadline = self.config.duration("shutdown-deadline");
        tracing::info!(
            ?deadline,
            "this host will give up ownership of the shared store once the running tasks have \
             finished"
        );
        // Tasks still running at the deadline are aborted without counting a failed attempt.
        let _ = tokio::time::timeout(deadline, term.finish_work()).await;
        let successor = match named {
            Some(name) => Ok(name),
            None => self.front.choose_successor(term).await,
        };
        match successor {
            Ok(to) => {
                tracing::info!(to, "handing the store over");
                self.member.name_successor(&to);
            }
            Err(why) => tracing::warn!(
                "this host is giving up the shared store without a successor, so the queues are \
                 unavailable until a host takes it over. Cause: {why}"
            ),
        }
    }
}
