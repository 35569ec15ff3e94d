//! The host as a whole: status, metrics, events, targets and the audit log.

use std::sync::Arc;

use oncue_access::audit::{AuditEntries, AuditQuery};
use oncue_access::identity::{Identity, Right};
use oncue_api_types::{AlarmsView, TargetsView};
use oncue_core::code::Code;
use oncue_core::names::{QueueName, TargetName};
use oncue_manager::ApiError;
use oncue_manager::contract::channel::ChannelsView;
use oncue_manager::contract::cluster::Member;
use oncue_manager::contract::hosts::HostsView;
use oncue_manager::contract::numbers::{QueuesView, QueuesWanted};
use oncue_manager::contract::status::{HostEvent, LedgerView, StatusView};
use oncue_manager::contract::target::{CircuitAction, TargetView};
use oncue_manager::observe::alarm_counts::AlarmCount;
use oncue_manager::observe::snapshot::MetricsView;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};

use super::facet::facet;
use crate::doctor::Finding;
use crate::error::Result;
use crate::operation::Operation::*;
use crate::session::Subject::*;
use crate::session::Waiter;
use crate::{doctor, hosts, redaction};

facet!(Host, host, "the host");

/// A subscription to the host's events, filtered to those that the caller may see.
pub struct Events {
    receiver: Receiver<HostEvent>,
    identity: Arc<Identity>,
}

impl Events {
    /// Waits for the next event.
    pub async fn next(&mut self) -> Result<HostEvent, RecvError> {
        loop {
            let mut event = self.receiver.recv().await?;
            if is_for(&self.identity, &event) {
                redaction::event(&self.identity, &mut event);
                return Ok(event);
            }
        }
    }

    /// Discards the pending events, and returns whether there were any.
    pub fn skip_pending(&mut self) -> bool {
        let mut any = false;
        loop {
            match self.receiver.try_recv() {
                Ok(event) => any |= is_for(&self.identity, &event),
                Err(TryRecvError::Lagged(_)) => any = true,
                Err(TryRecvError::Empty | TryRecvError::Closed) => return any,
            }
        }
    }
}

/// Returns whether an identity may see an event.
fn is_for(identity: &Identity, event: &HostEvent) -> bool {
    if identity.may(Right::Observe) {
        return true;
    }
    match event {
        HostEvent::TaskStarted { queue, .. }
        | HostEvent::TaskEnded { queue, .. }
        | HostEvent::Held { queue, .. }
        | HostEvent::Parked { queue, .. } => identity.sees(queue),
        HostEvent::Defined { what, name, .. } => {
            *what == "queue" && QueueName::new(name).is_ok_and(|queue| identity.sees(&queue))
        }
        HostEvent::Alarm { queue, .. } => queue.as_ref().is_some_and(|queue| identity.sees(queue)),
        HostEvent::Plugin { .. } | HostEvent::Store { .. } => false,
    }
}

impl Host<'_> {
    /// Returns the host's status.
    pub async fn status(self) -> Result<StatusView> {
        let work = async {
            self.recount(None).await;
            self.handle().status().await
        };
        self.perform(ShowStatus, OnHost, work).await
    }

    /// Pauses or resumes the host. No tasks start while it is paused.
    pub async fn pause(self, paused: bool) -> Result<StatusView> {
        let operation = if paused { PauseHost } else { ResumeHost };
        let work = async {
            if paused {
                self.check_host_stop()?;
            }
            self.handle().pause_host(paused).await?;
            self.handle().status().await
        };
        let view = self.perform(operation, OnHost, work).await?;
        Ok(redaction::status(self.identity(), view))
    }

    /// Returns the host's capacity for tasks, and how much of it is reserved.
    pub async fn ledger(self) -> Result<LedgerView> {
        let work = self.handle().ledger();
        self.perform(ShowLedger, OnHost, work).await
    }

    /// Returns the raised alarms.
    pub async fn alarms(self) -> Result<AlarmsView> {
        let work = self.handle().alarms().list();
        self.perform(ShowAlarms, OnHost, work).await
    }

    /// Returns the targets (the external services that handlers call), with their limits and the
    /// states of their circuit breakers.
    pub async fn targets(self) -> Result<TargetsView> {
        let work = self.handle().targets().list();
        self.perform(ListTargets, OnHost, work).await
    }

    /// Runs diagnostic checks on the host's machine.
    pub async fn diagnose(self) -> Result<Vec<Finding>> {
        let work = doctor::diagnose(self.config().doctor.as_ref());
        self.perform(AskDoctor, OnHost, work).await
    }

    /// Closes a target's circuit breaker, or lets one message through to test whether the target
    /// has recovered.
    pub async fn circuit(self, name: &TargetName, action: CircuitAction) -> Result<TargetView> {
        let operation = match action {
            CircuitAction::Probe => ProbeTarget,
            CircuitAction::Close => CloseTarget,
        };
        let work = self
            .handle()
            .targets()
            .operate_circuit(name.clone(), action);
        let view = self
            .perform(operation, OnObject(name.as_str()), work)
            .await?;
        Ok(redaction::target(self.identity(), view))
    }

    /// Lists the hosts that share the store. If `refresh` is set, the list is read from the
    /// database instead of the cache.
    pub async fn hosts(self, refresh: bool) -> Result<HostsView> {
        self.authorize(ListHosts, OnHost)?;
        Ok(match self.handle().member() {
            Some(member) if refresh => hosts::view(member).await,
            _ => self.handle().hosts(),
        })
    }

    /// Authorises and audits the transfer of a shared store to another host. `work` performs the
    /// transfer, and returns the names of the old and the new owner.
    pub async fn hand_over(
        self,
        work: impl Future<Output = Result<(String, String)>>,
    ) -> Result<(String, String)> {
        self.perform_with(HandOver, OnHost, work, |(_, to), entry| {
            entry.object.clone_from(to);
        })
        .await
    }

    /// Takes a snapshot of the host's metrics and passes it to `encode`, which runs on a blocking
    /// thread.
    pub async fn metrics<T: Send + 'static, F>(self, encode: F) -> Result<T>
    where
        F: FnOnce(MetricsView, Option<ChannelsView>, Vec<AlarmCount>, Option<&Member>) -> T,
        F: Send + 'static,
    {
        self.authorize(Metrics, OnHost)?;
        let mut view = self.handle().metrics().totals().await?;
        self.blocking(move |handle| {
            handle.metrics().add_oldest_age(&mut view);
            let member = handle.member().map(AsRef::as_ref);
            Ok(encode(
                view,
                handle.channels().list().ok(),
                handle.alarms().counts(),
                member,
            ))
        })
        .await
    }

    /// Returns per-queue metrics. If `ages` is set, they include the age of each queue's oldest
    /// message.
    pub async fn queue_metrics(self, wanted: QueuesWanted, ages: bool) -> Result<QueuesView> {
        self.authorize(MetricsDetailed, OnHost)?;
        let mut view = self.handle().metrics().by_queue(wanted).await?;
        self.blocking(move |handle| {
            if ages {
                handle.metrics().add_queue_ages(&mut view);
            }
            Ok(view)
        })
        .await
    }

    /// Subscribes to the host events that the client may see.
    ///
    /// The returned [`Waiter`] counts the subscription against the limit on waiting requests. Keep
    /// it alive until the event stream ends.
    pub fn events(self) -> Result<(Events, Waiter)> {
        self.authorize(WatchEvents, OnHost)?;
        let events = Events {
            receiver: self.handle().events(),
            identity: Arc::clone(&self.principal.identity),
        };
        Ok((events, self.waiter()?))
    }

    /// Returns how many commits the store has made, if the caller may see the host's status.
    pub fn commits(self) -> Option<u64> {
        ShowStatus
            .is_open_to(self.identity())
            .then(|| self.handle().store_status().commits)
    }

    /// Reads a page of the audit log. Returns `None` if the host has no audit log.
    pub async fn audit(self, query: AuditQuery) -> Result<Option<AuditEntries>> {
        self.authorize(ReadAudit, OnHost)?;
        let Some(log) = self.config().audit.clone() else {
            return Ok(None);
        };
        let read = log.read_page(query).await;
        read.map(Some).map_err(|error| {
            tracing::error!("the audit log cannot be read: {error}");
            let text = format!("the audit log cannot be read: {error}; check the host's disk");
            ApiError::new(Code::Internal, text)
        })
    }
}
