//! Checks, before this host claims the store, whether another host is still serving it. The lease
//! does not reveal that if the owner writes to a different database server than this host reads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use oncue_store::cluster::{Identity, Lease};
use tokio::task::JoinSet;

use super::Front;
use super::process::Process;

/// The lower and upper bounds on the timeout for asking other hosts whether they own the store.
/// Within these bounds the timeout is one heartbeat. An unresponsive host delays each failover by
/// that long.
const WAIT: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(1));

impl Front {
    /// Asks the other hosts whether one of them currently owns the store, and returns the first
    /// that says so in time. It asks every known host, not only those named in `leases`, because a
    /// lease holder may have handed the store to another host.
    pub async fn find_rival(self: &Arc<Self>, leases: &[Lease]) -> Option<Identity> {
        let held = leases.iter().filter(|lease| lease.nonce != 0);
        let mut hosts: BTreeMap<_, _> = held.map(|it| (it.nonce, it.holder.clone())).collect();
        if let Some(roster) = self.member.roster().filter(|_| !hosts.is_empty()) {
            let reports = roster.hosts.iter().map(|row| &row.report);
            hosts.extend(reports.map(|host| (host.nonce, host.identity.clone())));
        }
        hosts.remove(&self.member.nonce());
        let mut answers = JoinSet::new();
        for (nonce, identity) in hosts {
            let (front, host) = (Arc::clone(self), Process { identity, nonce });
            answers.spawn(async move {
                let greeting = front.links.probe(&host).await.ok()?;
                greeting.serves.then_some(host.identity)
            });
        }
        let first = async {
            loop {
                if let Ok(Some(rival)) = answers.join_next().await? {
                    return Some(rival);
                }
            }
        };
        let wait = self.member.beat().clamp(WAIT.0, WAIT.1);
        tokio::time::timeout(wait, first).await.ok()?
    }
}
