//! TLS to the database. `sslmode` and the files mean what they mean to `psql`.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use crate::address::{FILE_BYTES_MAX, invalid};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mode {
    Disable,
    #[default]
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl FromStr for Mode {
    type Err = io::Error;

    fn from_str(text: &str) -> io::Result<Self> {
        match text {
            "disable" => Ok(Self::Disable),
            "allow" | "prefer" => Ok(Self::Prefer),
            "require" => Ok(Self::Require),
            "verify-ca" => Ok(Self::VerifyCa),
            "verify-full" => Ok(Self::VerifyFull),
            _ => Err(invalid(format!(
                "has sslmode {text:?}; use disable, prefer, require, verify-ca or verify-full"
            ))),
        }
    }
}

impl Mode {
    pub(crate) fn of_client(self) -> SslMode {
        match self {
            Self::Disable => SslMode::Disable,
            Self::Prefer => SslMode::Prefer,
            _ => SslMode::Require,
        }
    }
}

#[derive(Default)]
pub(crate) struct Trust {
    pub(crate) mode: Mode,
    pub(crate) roots: Option<PathBuf>,
    pub(crate) certificate: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
}

impl Trust {
    /// Reads the files anew, so that they can be changed.
    pub(crate) fn connector(&self) -> io::Result<MakeRustlsConnect> {
        let provider = Arc::new(ring::default_provider());
        let own_roots = self
            .roots
            .as_ref()
            .filter(|path| path.as_os_str() != "system");
        let roots = match own_roots {
            Some(path) => Some(read_pem("sslrootcert", path)?),
            None if self.mode >= Mode::VerifyCa || self.roots.is_some() => {
                Some(rustls_native_certs::load_native_certs().certs)
            }
            None => None,
        };
        let verifier = Verifier {
            roots,
            // Anybody gets a certificate from a public authority.
            checks_name: self.mode == Mode::VerifyFull || own_roots.is_none(),
            algorithms: provider.signature_verification_algorithms,
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match (&self.certificate, &self.key) {
            (None, None) => builder.with_no_client_auth(),
            (Some(certificate), Some(key)) => {
                let key = read_pem::<PrivateKeyDer<'_>>("sslkey", key)?.swap_remove(0);
                builder
                    .with_client_auth_cert(read_pem("sslcert", certificate)?, key)
                    .map_err(|error| {
                        invalid(format!("names an unusable sslcert or sslkey: {error}"))
                    })?
            }
            _ => return Err(invalid("needs sslcert and sslkey together")),
        };
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(MakeRustlsConnect::new(config))
    }
}

/// At least one item.
fn read_pem<T: PemObject>(parameter: &str, path: &Path) -> io::Result<Vec<T>> {
    let wrong = |what: String| invalid(format!("names {parameter} \"{}\": {what}", path.display()));
    let text = File::open(path)
        .and_then(|file| oncue_core::text::read_pem(file, FILE_BYTES_MAX))
        .map_err(|error| wrong(error.to_string()))?;
    match T::pem_slice_iter(text.as_ref()).collect::<Result<Vec<_>, _>>() {
        Ok(items) if !items.is_empty() => Ok(items),
        _ => Err(wrong("it holds none in PEM form".to_owned())),
    }
}

#[derive(Debug)]
struct Verifier {
    /// Without them the line is only encrypted.
    roots: Option<Vec<CertificateDer<'static>>>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(roots) = &self.roots {
            let parsed = ParsedCertificate::try_from(certificate)?;
            let mut store = RootCertStore::empty();
            store.add_parsable_certificates(roots.iter().cloned());
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &store,
                intermediates,
                now,
                algorithms,
            )?;
            if self.checks_name {
                verify_server_name(&parsed, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
