//! Lists the hosts of a shared store. Any host can do this, without running a queue manager.

use std::sync::Arc;
use std::time::Duration;

use oncue_manager::contract::cluster::Member;
use oncue_manager::contract::hosts::{HostsView, hosts_view};
use tokio::sync::Mutex;

/// How long a request waits for the database before it uses the last known list of hosts.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

/// A lock that lets only one request at a time read the list of hosts from the database, so that at
/// most one thread is blocked on it.
static REFRESH_LOCK: Mutex<()> = Mutex::const_new(());

/// Returns the list of hosts, freshly read from the database so that it reflects a handover that
/// has just completed.
pub async fn view(member: &Arc<Member>) -> HostsView {
    let refresh = async {
        let (guard, member) = (REFRESH_LOCK.lock().await, Arc::clone(member));
        tokio::task::spawn_blocking(move || drop((member.refresh(), guard))).await
    };
    if member.unreachable().is_none() {
        // The view reports a failed refresh itself.
        let _ = tokio::time::timeout(REFRESH_TIMEOUT, refresh).await;
    }
    hosts_view(member)
}
