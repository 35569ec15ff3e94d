//! The server's security settings, and the task that reloads tokens and certificates and syncs the
//! audit log.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use oncue_access::Access;
use oncue_access::audit::Audit;
use oncue_access::tokens::RELOAD_INTERVAL;
use oncue_core::alarm::Alarm;
use oncue_net::Tls;
use oncue_service::Service;
use tokio::sync::Notify;

/// The interval at which a background task flushes the audit log to disk. Some requests flush their
/// audit entry before responding, and this task covers all other entries.
const AUDIT_INTERVAL: Duration = Duration::from_millis(500);

/// The server's settings for authentication, TLS and the audit log.
#[derive(Clone, Debug, Default)]
pub struct Security {
    /// The tokens and their rights.
    pub access: Access,
    /// The audit log, or `None` to keep no log.
    pub audit: Option<Audit>,
    /// The TLS certificate, or `None` to serve plain HTTP.
    pub tls: Option<Tls>,
    /// Whether a reverse proxy terminates TLS, which allows plain HTTP on a non-loopback address.
    pub is_proxied: bool,
    /// The signal that forces a reload of tokens and certificates.
    pub reload: Reload,
}

/// Wakes the task that reloads tokens and certificates. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Reload(Arc<Notify>);

/// The address of a connection's client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer(pub(crate) SocketAddr);

/// An alarm about the host's files or clients, which is sent to the queue manager when it changes.
struct HostAlarm {
    alarm: Alarm,
    /// The last fault that the queue manager received. The first result is always sent, because the
    /// alarm may be left from an earlier run.
    reported: Option<Option<String>>,
}

impl HostAlarm {
    const fn new(alarm: Alarm) -> Self {
        Self {
            alarm,
            reported: None,
        }
    }

    async fn report(&mut self, service: Option<&Service>, fault: Option<String>) {
        if let Some(service) = service
            && self.reported.as_ref() != Some(&fault)
            && service.report_fault(self.alarm, fault.clone()).await
        {
            self.reported = Some(fault);
        }
    }
}

impl Security {
    /// Requests an immediate reload of tokens and certificates, even if their files are unchanged.
    pub fn reload(&self) {
        self.reload.0.notify_one();
    }

    /// Returns whether browsers reach the host over TLS.
    pub fn is_secure(&self) -> bool {
        self.is_proxied || self.tls.is_some()
    }

    /// Runs the server's security-related background tasks until the future is dropped:
    ///
    /// - Reloads access tokens and TLS certificates when they change.
    /// - Records changes to the plugins directory in the audit log, and flushes that log.
    pub(crate) async fn keep(self, service: Service) {
        let files = self.clone().watch_files(Some(service.clone()));
        tokio::join!(files, service.audit_plugin_files());
    }

    pub(crate) async fn watch_files(self, service: Option<Service>) {
        let service = service.as_ref();
        // The loops are separate so that a slow sync cannot delay the revocation of a token.
        tokio::join!(
            self.watch_credentials(service),
            self.maintain_audit(service)
        );
    }

    async fn maintain_audit(&self, service: Option<&Service>) {
        let Some(audit) = &self.audit else {
            return;
        };
        let mut failing = HostAlarm::new(Alarm::AuditFailing);
        let mut ticks = tokio::time::interval(AUDIT_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let mut fault = audit.hang();
            if fault.is_none() && audit.needs_maintenance() {
                let log = audit.clone();
                let mut maintaining = tokio::task::spawn_blocking(move || log.maintain());
                let maintained = loop {
                    tokio::select! {
                        maintained = &mut maintaining => break maintained,
                        _ = ticks.tick() => {}
                    }
                    if let Some(hang) = audit.hang() {
                        failing.report(service, Some(hang)).await;
                    }
                };
                fault = maintained.unwrap_or_else(|error| Some(error.to_string()));
            }
            failing.report(service, fault).await;
        }
    }

    async fn watch_credentials(&self, service: Option<&Service>) {
        let mut tokens = HostAlarm::new(Alarm::TokensUnusable);
        let mut token_expiry = HostAlarm::new(Alarm::TokenExpiring);
        let mut expiring = HostAlarm::new(Alarm::CertificateExpiring);
        let mut invalid = HostAlarm::new(Alarm::CertificateInvalid);
        let mut reload = HostAlarm::new(Alarm::CertificateReloadFailed);
        let mut refused = HostAlarm::new(Alarm::ClientsRefused);
        let mut ticks = tokio::time::interval(RELOAD_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let always = tokio::select! {
                _ = ticks.tick() => false,
                () = self.reload.0.notified() => true,
            };
            let security = self.clone();
            let reloaded = tokio::task::spawn_blocking(move || security.reload_files(always)).await;
            if reloaded.is_err() {
                tracing::error!("reloading tokens and certificates panicked");
            }
            tokens.report(service, self.access.alarm()).await;
            token_expiry
                .report(service, self.access.expiry_alarm())
                .await;
            let problem = self.tls.as_ref().and_then(Tls::problem);
            for certificate in [&mut expiring, &mut invalid] {
                let own = problem.clone().filter(|it| it.0 == certificate.alarm);
                certificate.report(service, own.map(|it| it.1)).await;
            }
            let failure = self.tls.as_ref().and_then(Tls::reload_failure);
            reload.report(service, failure).await;
            let refusals = self.access.overload().alarm();
            refused.report(service, refusals).await;
        }
    }

    fn reload_files(&self, always: bool) {
        // After an error, reload even an unchanged file, because the error may be transient.
        self.reload_tokens(
            self.access.poll_revocations() || always || self.access.fault().is_some(),
        );
        self.reload_certificate(always);
    }

    /// Reloads the tokens if their file has changed, or unconditionally if `always` is set.
    pub(crate) fn reload_tokens(&self, always: bool) {
        self.access.refresh(self.audit.as_ref(), always);
    }

    fn reload_certificate(&self, always: bool) {
        let Some(tls) = &self.tls else {
            return;
        };
        if tls.reload(always)
            && let Some(audit) = &self.audit
        {
            audit.note_host("certificate-read", "");
        }
    }
}
