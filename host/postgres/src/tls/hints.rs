//! Names the cause and the fix for TLS set-ups that are refused, several of which libpq supports.

use tokio_rustls::rustls::{AlertDescription, CertificateError, Error, InconsistentKeys};

use super::authority::Defect;

/// The client library's error when `channel_binding=require` cannot be met.
const NO_CHANNEL_BINDING: &str = "server did not use channel binding";

/// Explains a failed handshake. Returns `None` if no specific cause is known.
pub(crate) fn of_handshake(error: &Error) -> Option<String> {
    let text = match error {
        Error::AlertReceived(AlertDescription::HandshakeFailure) => {
            "the server refused the TLS handshake (HandshakeFailure), usually because oncue does \
             not support its type of key, such as P-521; give the server an RSA, P-256, P-384 or \
             Ed25519 key, and check that its ssl_ciphers and ssl_groups include the defaults"
        }
        Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => {
            "a certificate in the server's chain has an unsupported signature (for example SHA-1, \
             a P-521 key, or ECDSA with SHA-512). Reissue that certificate with SHA-256 or \
             SHA-384. The signing CA must have an RSA, P-256 or P-384 key"
        }
        Error::InvalidCertificate(CertificateError::Other(other)) => {
            if let Some(webpki::Error::CaUsedAsEndEntity) = other.0.downcast_ref() {
                "the server's certificate is not trusted. If it is self-signed, add it to the \
                 sslrootcert file. Otherwise, reissue it with CA:FALSE, because it has CA:TRUE, \
                 which marks a CA certificate"
            } else {
                return other.0.downcast_ref::<Defect>().map(ToString::to_string);
            }
        }
        _ => return None,
    };
    Some(text.to_owned())
}

/// Returns a hint for the operator if the login error `cause` says that `channel_binding=require`
/// could not be met.
pub(crate) fn of_login(cause: &str) -> Option<&'static str> {
    cause.contains(NO_CHANNEL_BINDING).then_some(
        "channel_binding=require cannot be met. Check that the connection uses TLS and that the \
         server's pg_hba.conf uses scram-sha-256. If both do, reissue the server's certificate \
         with SHA-256 and plain RSA (PKCS #1) or ECDSA (RSA-PSS, Ed25519 and ECDSA with SHA-512 \
         are not supported)",
    )
}

/// Explains why a client certificate or its key cannot be used.
pub(super) fn of_client_certificate(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other))
            if matches!(
                other.0.downcast_ref(),
                Some(webpki::Error::UnsupportedCertVersion)
            ) =>
        {
            "the certificate is not X.509 version 3; reissue it with an extension, such as \
             extendedKeyUsage=clientAuth in the -extfile of `openssl x509 -req`"
                .to_owned()
        }
        Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
            "the private key does not match the certificate; set sslkey to the certificate's key"
                .to_owned()
        }
        _ => error.to_string(),
    }
}
