//! The listener's TLS certificate and key, which are reloaded when their files change.
//!
//! Existing connections keep their certificate. If the new files are invalid, the previous
//! certificate stays in use and an alarm is raised.

use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use oncue_access::files::Stamp;
use oncue_core::alarm::Alarm;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::{TlsAcceptor, rustls};

/// How long the files may be unusable without an alarm. A renewal replaces them one at a time.
const RENEWAL_TIME: Duration = Duration::from_secs(10);

/// The maximum size of a certificate or key file, in bytes.
const MAX_FILE: u64 = 1 << 20;

/// The longest notice that is given of a certificate's expiry, in seconds.
const MAX_NOTICE: i64 = 14 * 24 * 3600;

/// The host's certificate, followed by its issuers.
type Chain = Vec<CertificateDer<'static>>;

/// An error from loading a TLS certificate or key.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The certificate or key file cannot be read.
    #[error("{what} file \"{path}\" cannot be read: {source} [invalid-configuration]")]
    Io {
        /// The kind of file: `certificate` or `key`.
        what: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The file does not contain a valid PEM certificate or key.
    #[error("{what} file \"{path}\" contains no PEM {what}: {fact} [invalid-configuration]")]
    Malformed {
        /// The kind of file: `certificate` or `key`.
        what: &'static str,
        path: PathBuf,
        /// A description of the parse error.
        fact: String,
    },
    /// The key does not belong to the first certificate of the chain.
    #[error(
        "certificate \"{certificate}\" and key \"{key}\" cannot be used together: the key does not \
         match the first certificate in the file; use the key that the certificate was issued for, \
         and put the host's certificate before its issuers [invalid-configuration]"
    )]
    KeyMismatch {
        /// The path of the certificate file.
        certificate: PathBuf,
        /// The path of the key file.
        key: PathBuf,
    },
    /// The certificate and key were rejected for another reason.
    #[error(
        "certificate \"{certificate}\" and key \"{key}\" could not be loaded: {source}. Check that \
         the certificate is valid X.509, and that the key is a valid RSA, ECDSA or Ed25519 key \
         [invalid-configuration]"
    )]
    Refused {
        /// The path of the certificate file.
        certificate: PathBuf,
        /// The path of the key file.
        key: PathBuf,
        source: rustls::Error,
    },
}

/// A listener's reloadable TLS certificate and key. Cheap to clone.
#[derive(Clone)]
pub struct Tls(Arc<TlsInner>);

struct TlsInner {
    certificate: PathBuf,
    key: PathBuf,
    config: ArcSwap<ServerConfig>,
    last_read: Mutex<LastRead>,
}

/// The most recent attempt to read the certificate and key.
struct LastRead {
    stamps: [Option<Stamp>; 2],
    /// Whether a file could not be read. The cause may be transient, such as a lack of file
    /// descriptors, so the read is retried even if the files are unchanged.
    needs_retry: bool,
    /// The certificate chain in use. A failed reload leaves it unchanged.
    chain: Chain,
    /// The time since which reloads have failed, and the latest error.
    failure: Option<(Instant, String)>,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shown = formatter.debug_struct("Tls");
        shown.field("certificate", &self.0.certificate);
        shown.finish_non_exhaustive()
    }
}

impl Tls {
    /// Loads a certificate chain and its private key from PEM files.
    ///
    /// # Errors
    /// Fails if a file cannot be read or parsed, or if the key does not match the certificate.
    pub fn load(certificate: &Path, key: &Path) -> Result<Self, TlsError> {
        let stamps = [Stamp::of(certificate), Stamp::of(key)];
        let (config, chain) = read(certificate, key)?;
        warn_about_validity(certificate, &chain);
        Ok(Self(Arc::new(TlsInner {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            config: ArcSwap::from_pointee(config),
            last_read: Mutex::new(LastRead {
                stamps,
                needs_retry: false,
                failure: None,
                chain,
            }),
        })))
    }

    /// Reloads the certificate and key if a file has changed, a file could not be read last time,
    /// or `always` is set. Returns whether a different certificate was loaded.
    pub fn reload(&self, always: bool) -> bool {
        self.reload_with(always, read)
    }

    fn reload_with(
        &self,
        always: bool,
        read: impl FnOnce(&Path, &Path) -> Result<(ServerConfig, Chain), TlsError>,
    ) -> bool {
        let shared = &*self.0;
        let locked = shared.last_read.lock();
        let mut last = locked.unwrap_or_else(PoisonError::into_inner);
        let stamps = [Stamp::of(&shared.certificate), Stamp::of(&shared.key)];
        let is_unchanged = last.stamps == stamps && !always;
        if is_unchanged && !last.needs_retry {
            return false;
        }
        let result = read(&shared.certificate, &shared.key);
        last.stamps = stamps;
        last.needs_retry = matches!(result, Err(TlsError::Io { .. }));
        let since = last.failure.as_ref().map_or_else(Instant::now, |it| it.0);
        last.failure = (result.as_ref().err()).map(|error| (since, error.to_string()));
        match result {
            Ok((config, chain)) => {
                warn_about_validity(&shared.certificate, &chain);
                if chain == last.chain {
                    tracing::info!("the TLS certificate is unchanged");
                    return false;
                }
                last.chain = chain;
                shared.config.store(Arc::new(config));
                tracing::info!(
                    "reloaded the TLS certificate; new connections use the new \
                     certificate, and open connections are not affected"
                );
                true
            }
            // The first attempt has already logged that a file cannot be read.
            Err(TlsError::Io { .. }) if is_unchanged => false,
            Err(error) => {
                tracing::warn!("{error}; keeping the current certificate");
                false
            }
        }
    }

    /// Returns the alarm that the current certificate's validity period calls for, with its reason.
    #[must_use]
    pub fn problem(&self) -> Option<(Alarm, String)> {
        let locked = self.0.last_read.lock();
        let last = locked.unwrap_or_else(PoisonError::into_inner);
        check_validity(&self.0.certificate, &last.chain)
    }

    /// Returns the reason for an alarm if the files cannot be loaded, which would also keep the
    /// host from starting.
    #[must_use]
    pub fn reload_failure(&self) -> Option<String> {
        let locked = self.0.last_read.lock();
        let last = locked.unwrap_or_else(PoisonError::into_inner);
        let (since, error) = last.failure.as_ref()?;
        (since.elapsed() >= RENEWAL_TIME).then(|| error.clone())
    }

    /// Returns an acceptor with the current certificate that offers one ALPN protocol.
    pub(crate) fn acceptor(&self, alpn: &[u8]) -> TlsAcceptor {
        let mut config = ServerConfig::clone(&self.0.config.load());
        config.alpn_protocols = vec![alpn.to_vec()];
        TlsAcceptor::from(Arc::new(config))
    }
}

/// Logs a warning if the host's certificate is outside its validity period. This also covers a host
/// that raises no alarms because it does not own the store.
fn warn_about_validity(path: &Path, chain: &[CertificateDer<'_>]) {
    if let Some((alarm @ Alarm::CertificateInvalid, reason)) = check_validity(path, chain) {
        tracing::warn!("{reason}; {}", alarm.cure(""));
    }
}

/// Checks the validity periods of the host's certificate and its issuers by rustls's clock, and
/// returns the worst problem.
fn check_validity(path: &Path, chain: &[CertificateDer<'_>]) -> Option<(Alarm, String)> {
    let now = UnixTime::now().as_secs().cast_signed();
    let problems = chain.iter().enumerate().filter_map(|(index, certificate)| {
        Some((
            index,
            judge(&oncue_core::x509::validity(certificate)?, now)?,
        ))
    });
    let (index, (alarm, state)) =
        problems.min_by_key(|(_, (alarm, _))| *alarm != Alarm::CertificateInvalid)?;
    let path = path.display();
    let reason = match index {
        0 => format!("certificate \"{path}\" {state}"),
        _ => format!(
            "the issuer's certificate at position {position} in \"{path}\" {state}; replace it, or \
             remove it if clients do not need it",
            position = index + 1
        ),
    };
    Some((alarm, reason))
}

fn judge(period: &RangeInclusive<i64>, now: i64) -> Option<(Alarm, &'static str)> {
    // Short-lived certificates are renewed late, and must not raise the alarm in normal operation.
    let notice = MAX_NOTICE.min((period.end() - period.start()) / 10);
    if now > *period.end() {
        let state = "has expired, so clients that verify it cannot connect";
        Some((Alarm::CertificateInvalid, state))
    } else if now < *period.start() {
        let state = "is not valid yet, so clients may reject it";
        Some((Alarm::CertificateInvalid, state))
    } else {
        let state = "expires soon, and clients that verify it will then be unable to connect";
        (now > period.end() - notice).then_some((Alarm::CertificateExpiring, state))
    }
}

fn read_file(what: &'static str, path: &Path) -> Result<Vec<u8>, TlsError> {
    let read =
        std::fs::File::open(path).and_then(|file| oncue_core::text::read_pem(file, MAX_FILE));
    read.map_err(|source| TlsError::Io {
        what,
        path: path.to_owned(),
        source,
    })
}

fn read(certificate: &Path, key: &Path) -> Result<(ServerConfig, Chain), TlsError> {
    let malformed = |what, path: &Path, fact: String| TlsError::Malformed {
        what,
        path: path.to_owned(),
        fact,
    };
    let bytes = read_file("certificate", certificate)?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let chain = chain
        .map_err(|error| malformed("certificate", certificate, error.to_string()))
        .and_then(|chain| {
            if chain.is_empty() {
                let fact = "no certificate block was found".to_owned();
                return Err(malformed("certificate", certificate, fact));
            }
            Ok(chain)
        })?;
    let bytes = read_file("key", key)?;
    // The parser's error is not reported, because it could quote part of the key.
    let key_of_pem = PrivateKeyDer::from_pem_slice(&bytes).map_err(|_error| {
        malformed(
            "key",
            key,
            "no private key could be parsed; the file must \
             contain an unencrypted key in PEM format"
                .to_owned(),
        )
    })?;
    let refused = |source| match source {
        rustls::Error::InconsistentKeys(rustls::InconsistentKeys::KeyMismatch) => {
            TlsError::KeyMismatch {
                certificate: certificate.to_owned(),
                key: key.to_owned(),
            }
        }
        source => TlsError::Refused {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            source,
        },
    };
    ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(refused)?
        .with_no_client_auth()
        .with_single_cert(chain.clone(), key_of_pem)
        .map(|config| (config, chain))
        .map_err(refused)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Files {
        folder: tempfile::TempDir,
    }

    impl Files {
        fn new() -> Self {
            let folder = tempfile::tempdir().expect("a directory");
            let files = Self { folder };
            files.write("c.pem", "k.pem");
            files
        }

        fn path(&self, name: &str) -> PathBuf {
            self.folder.path().join(name)
        }

        fn write(&self, certificate: &str, key: &str) {
            let names = ["localhost".to_owned()];
            let made = rcgen::generate_simple_self_signed(names).expect("a certificate");
            std::fs::write(self.path(certificate), made.cert.pem()).expect("written");
            std::fs::write(self.path(key), made.signing_key.serialize_pem()).expect("written");
        }

        fn load(&self, certificate: &str, key: &str) -> Result<Tls, String> {
            let loaded = Tls::load(&self.path(certificate), &self.path(key));
            loaded.map_err(|error| error.to_string())
        }
    }

    #[test]
    fn the_notice_of_an_expiry_depends_on_the_lifetime() {
        let day = 24 * 3600;
        let alarm = |days: i64, on: i64| judge(&(0..=days * day), on * day).map(|it| it.0);
        let (soon, invalid) = (Alarm::CertificateExpiring, Alarm::CertificateInvalid);
        assert_eq!([alarm(365, 350), alarm(365, 352)], [None, Some(soon)]);
        assert_eq!([alarm(6, 5), alarm(6, 6)], [None, Some(soon)]);
        assert_eq!([alarm(6, -1), alarm(6, 7)], [Some(invalid); 2]);
    }

    #[test]
    fn an_expired_issuer_is_reported() {
        let chain = [4000, 2020].map(|year| {
            let mut params = rcgen::CertificateParams::default();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            let key = rcgen::KeyPair::generate().expect("a key");
            let certificate = params.self_signed(&key).expect("a certificate");
            certificate.der().clone()
        });
        assert_eq!(check_validity(Path::new("c.pem"), &chain[..1]), None);
        let (alarm, reason) = check_validity(Path::new("c.pem"), &chain).expect("a problem");
        assert_eq!(alarm, Alarm::CertificateInvalid);
        assert!(reason.contains("position 2"), "{reason}");
    }

    #[test]
    fn a_certificate_and_its_key_are_read() {
        let files = Files::new();
        files.load("c.pem", "k.pem").expect("a certificate");
        files.write("c2.pem", "k2.pem");
        let check = |certificate: &str, key: &str, part: &str| {
            let error = files.load(certificate, key).expect_err("refused");
            assert!(error.contains(part), "{error}");
        };
        check("c.pem", "k2.pem", "cannot be used together");
        check("c.pem", "k2.pem", "use the key that the certificate");
        check("none.pem", "k.pem", "cannot be read");
        check("k.pem", "k.pem", "contains no PEM certificate");
        check("c.pem", "c.pem", "contains no PEM key");
    }

    #[test]
    fn a_new_certificate_is_taken_and_a_bad_one_is_not() {
        let files = Files::new();
        let tls = files.load("c.pem", "k.pem").expect("a certificate");
        let first = tls.0.config.load_full();
        assert!(!tls.reload(false));
        assert!(!tls.reload(true), "the certificate is the same");
        // Half of a change: the key does not fit yet.
        files.write("c.pem", "later.pem");
        assert!(!tls.reload(false));
        assert!(Arc::ptr_eq(&first, &tls.0.config.load_full()));
        std::fs::rename(files.path("later.pem"), files.path("k.pem")).expect("renamed");
        assert!(tls.reload(false));
        assert!(!Arc::ptr_eq(&first, &tls.0.config.load_full()));
        let second = tls.0.config.load_full();
        std::fs::write(files.path("c.pem"), "nonsense").expect("written");
        assert!(!tls.reload(false));
        std::fs::remove_file(files.path("c.pem")).expect("removed");
        assert!(!tls.reload(true));
        assert!(Arc::ptr_eq(&second, &tls.0.config.load_full()));
    }

    #[test]
    fn a_renewed_certificate_is_loaded_after_a_transient_read_error() {
        let files = Files::new();
        let tls = files.load("c.pem", "k.pem").expect("a certificate");
        let first = tls.0.config.load_full();
        files.write("new-c.pem", "new-k.pem");
        std::fs::rename(files.path("new-c.pem"), files.path("c.pem")).expect("renamed");
        std::fs::rename(files.path("new-k.pem"), files.path("k.pem")).expect("renamed");
        let failing = |certificate: &Path, _: &Path| {
            Err(TlsError::Io {
                what: "certificate",
                path: certificate.to_owned(),
                source: io::Error::other("too many open files"),
            })
        };
        assert!(!tls.reload_with(false, failing));
        assert!(!tls.reload_with(false, failing));
        assert!(tls.reload(false));
        assert!(!Arc::ptr_eq(&first, &tls.0.config.load_full()));
        assert!(!tls.reload(false), "nothing has changed since");
    }
}
