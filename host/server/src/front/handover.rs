//! A planned change of owner: who can take over, and when that one serves.

use std::sync::Arc;
use std::time::Duration;

use oncue_core::code::Code;
use oncue_store::cluster::Roster;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::link::FRESH;
use super::{Front, Process, RETRY};
use crate::error::Problem;

/// How long the database may take to say who is there.
const ROSTER_TIME: Duration = Duration::from_secs(3);

impl Front {
    /// The follower that is best fit to take over, or the one of that name if it is fit.
    ///
    /// # Errors
    /// Why there is none, in a sentence.
    pub async fn choose_successor(&self, wanted: Option<&str>) -> Result<String, String> {
        // A host that has just started or handed over reports that with its next beat.
        let deadline = Instant::now() + self.member.beat() * 2;
        let is_wanted = |name: &str| wanted.is_none_or(|wanted| wanted == name);
        loop {
            let roster = self.fresh_roster().await?;
            let mut reasons = Vec::new();
            let candidates = roster.candidates();
            for host in candidates
                .iter()
                .filter(|host| is_wanted(&host.identity.name))
            {
                match self.check_successor(&(*host).into()).await {
                    Ok(()) => return Ok(host.identity.name.clone()),
                    Err(why) => reasons.push(why),
                }
            }
            let mut may_recover = false;
            for row in &roster.hosts {
                let (host, name) = (&row.report, &row.report.identity.name);
                if host.nonce != self.member.nonce()
                    && is_wanted(name)
                    && !candidates.contains(&host)
                {
                    may_recover |= roster.is_alive(row);
                    let trouble = host.trouble.as_deref().unwrap_or("its copy is behind");
                    let why = if roster.is_alive(row) {
                        trouble
                    } else {
                        "it is silent"
                    };
                    reasons.push(format!("host \"{name}\" cannot take over: {why}"));
                }
            }
            if !may_recover || Instant::now() >= deadline {
                return Err(match wanted {
                    _ if !reasons.is_empty() => reasons.join("; "),
                    Some(name) => format!(
                        "the store has no host \"{:.100}\"",
                        name.escape_debug().to_string()
                    ),
                    None => "the store has no other host; start one with the same --store".into(),
                });
            }
            sleep(RETRY * 4).await;
        }
    }

    /// The roster is up to a beat old, and does not say whether requests could be forwarded.
    async fn check_successor(&self, host: &Process) -> Result<(), String> {
        let greeting = self.links.greet(host).await?;
        if greeting.is_leaving {
            return Err(format!("host \"{}\" is stopping", host.identity.name));
        }
        self.check_tokens(host, greeting)
    }

    /// Hands the store over. Answers the names of the old owner and of the new, once that serves.
    pub(crate) async fn hand_over(&self, to: Option<&str>) -> Result<(String, String), Problem> {
        let refused =
            |why: &str| Problem::new(Code::NoSuccessor, format!("{why}; see \"oncue hosts\""));
        let from = self.member.identity().name.clone();
        if to == Some(&from) {
            return Ok((from.clone(), from));
        }
        let under_way = || refused("the owner is changing already");
        let turn = self.turn().ok_or_else(under_way)?;
        let successor = self
            .choose_successor(to)
            .await
            .map_err(|why| refused(&why))?;
        let is_first = turn.successor.send_if_modified(|named| {
            let is_first = named.is_none();
            named.get_or_insert_with(|| successor.clone());
            is_first
        });
        if !is_first {
            return Err(under_way());
        }
        self.until(|route| !route.has_turn(&turn)).await;
        match self.next_owner().await {
            Some(owner) if owner == successor || (to.is_none() && owner != from) => {
                Ok((from, owner))
            }
            Some(owner) => Err(refused(&format!(
                "host \"{successor}\" did not take over, and \"{owner}\" owns the store"
            ))),
            None => {
                let why = self.trouble.lock().clone();
                let detail = format!(
                    "the store was released to host \"{successor}\", and no owner serves yet: \
                     {why}; see \"oncue hosts\""
                );
                Err(Problem::new(Code::CommitUnknown, detail))
            }
        }
    }

    /// For a host that has released the store and will not follow: resolves when the requests that
    /// it holds have somewhere to go, and no follower would send it one without asking first.
    pub async fn await_successor(&self) {
        let quiet = Instant::now() + FRESH * 2;
        let track = async {
            while let Ok(roster) = self.fresh_roster().await {
                let lease = &roster.state.lease;
                if lease.nonce != 0 {
                    self.set_owner(lease.holder.clone(), lease.nonce);
                } else if roster
                    .candidates()
                    .iter()
                    .all(|it| it.nonce == self.member.nonce())
                {
                    return;
                }
                sleep(RETRY).await;
            }
        };
        tokio::select! {
            () = track => {}
            _ = self.next_owner() => {}
        }
        sleep_until(quiet).await;
    }

    /// The name of the next owner that serves, if one does in time.
    async fn next_owner(&self) -> Option<String> {
        let found = async {
            loop {
                if let Some(owner) = self.look_at_owner().await {
                    return owner;
                }
                sleep(RETRY).await;
            }
        };
        timeout(self.patience(), found).await.ok()
    }

    async fn fresh_roster(&self) -> Result<Arc<Roster>, String> {
        let member = Arc::clone(&self.member);
        match timeout(
            ROSTER_TIME,
            tokio::task::spawn_blocking(move || member.refresh()),
        )
        .await
        {
            Ok(Ok(read)) => read.map_err(|error| format!("the hosts cannot be listed: {error}")),
            _ => Err("the database does not answer".to_owned()),
        }
    }
}
