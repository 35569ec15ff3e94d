//! Verifies plugin signatures. If keys are configured, only files signed with one of them are used.
//!
//! Signatures are minisign files named `NAME.wasm.minisig` and `NAME.toml.minisig`. A manifest must
//! be signed too, because it controls the component's permissions. An archived version is stored
//! with its signature, and is verified against the current keys.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use minisign_verify::{PublicKey, Signature};
use oncue_core::code::Code;
use oncue_core::text::read_text;

use super::refusal::Refusal;

/// The suffix that is appended to a file's name to get the name of its signature.
pub(crate) const SUFFIX: &str = ".minisig";

/// The maximum size of a signature file, in bytes.
pub(crate) const MAX_SIGNATURE: u64 = 8 << 10;

/// The maximum size of a file of public keys, in bytes.
const MAX_KEYS_FILE: u64 = 64 << 10;

/// The maximum number of public keys.
const MAX_KEYS: usize = 100;

/// The public keys with which plugins must be signed. If there are none, no signature is required.
#[derive(Clone, Default)]
pub struct PluginKeys(Arc<[PublicKey]>);

impl std::fmt::Debug for PluginKeys {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "PluginKeys({})", self.0.len())
    }
}

impl PluginKeys {
    /// Parses minisign public keys. `setting` is a comma-separated list of base64 keys, or the path
    /// of a file with one key per line. Lines that begin with `untrusted comment:` or `#` are
    /// skipped.
    ///
    /// # Errors
    /// Fails if a key is invalid, the file cannot be read, or there are no keys or too many.
    pub fn parse(setting: &str) -> Result<Self, String> {
        let text = if Path::new(setting).is_file() {
            let read = fs::File::open(setting).and_then(|file| read_text(file, MAX_KEYS_FILE));
            read.map_err(|error| format!("file \"{setting}\" cannot be read: {error}"))?
        } else {
            setting.replace(',', "\n")
        };
        let lines = text.lines().map(str::trim);
        let keys = lines.filter(|line| {
            !line.is_empty() && !line.starts_with('#') && !line.starts_with("untrusted comment:")
        });
        let read = keys.map(|key| {
            PublicKey::from_base64(key)
                .map_err(|_error| format!("\"{key}\" is neither a file nor a minisign public key"))
        });
        let keys = read.collect::<Result<Vec<_>, _>>()?;
        match keys.len() {
            0 => Err(format!("\"{setting}\" has no key")),
            1..=MAX_KEYS => Ok(Self(keys.into())),
            count => Err(format!("{count} keys are given; use at most {MAX_KEYS}")),
        }
    }

    /// Returns whether no keys are configured, so that unsigned plugins are accepted.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Verifies `bytes` against the signature file next to `path`. Returns the signature, or `None`
    /// if no keys are configured.
    ///
    /// # Errors
    /// Fails if the signature is missing or invalid. The caller prefixes the message with the file
    /// name.
    pub(crate) fn check(&self, path: &Path, bytes: &[u8]) -> Result<Option<String>, Refusal> {
        let file = path.file_name().unwrap_or_default().to_string_lossy();
        self.check_with(&file, bytes, || read(&beside(path)))
    }

    /// Like [`Self::check`], but obtains the signature by calling `signature`.
    pub(crate) fn check_with(
        &self,
        file: &str,
        bytes: &[u8],
        signature: impl FnOnce() -> io::Result<String>,
    ) -> Result<Option<String>, Refusal> {
        if self.is_empty() {
            return Ok(None);
        }
        let name = format!("{file}{SUFFIX}");
        let signature = match signature() {
            Ok(signature) => signature,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let text = format!(
                    "is not signed: the setting plugin-keys requires a signature, but the \
                     signature file \"{name}\" does not exist; sign it with minisign"
                );
                return Err(Refusal::new(Code::SignatureMissing, text));
            }
            Err(error) => {
                let text = format!("has a signature file \"{name}\" that cannot be read: {error}");
                return Err(Refusal::new(Code::SignatureMissing, text));
            }
        };
        if self.have_signed(bytes, &signature) {
            return Ok(Some(signature));
        }
        let text = format!(
            "is not signed by a key in plugin-keys: \"{name}\" was made for another file or with \
             another key; sign it again"
        );
        Err(Refusal::new(Code::SignatureWrong, text))
    }

    /// Returns whether `signature` is a valid signature of `bytes` by one of the keys.
    pub(crate) fn have_signed(&self, bytes: &[u8], signature: &str) -> bool {
        let Ok(signature) = Signature::decode(signature) else {
            return false;
        };
        let mut keys = self.0.iter();
        keys.any(|key| key.verify(bytes, &signature, false).is_ok())
    }
}

/// Returns the path of the signature file for `path`.
pub(crate) fn beside(path: &Path) -> PathBuf {
    let mut beside = path.as_os_str().to_owned();
    beside.push(SUFFIX);
    beside.into()
}

pub(super) fn read(path: &Path) -> io::Result<String> {
    // Opening a pipe would block until it has a writer, and so stall all plugins.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    read_text(fs::File::open(path)?, MAX_SIGNATURE)
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    fn pair() -> minisign::KeyPair {
        minisign::KeyPair::generate_unencrypted_keypair().expect("a pair of keys")
    }

    fn sign(pair: &minisign::KeyPair, bytes: &[u8]) -> String {
        let signed = minisign::sign(None, &pair.sk, Cursor::new(bytes), None, None);
        signed.expect("a signature").into_string()
    }

    #[test]
    fn a_file_is_held_to_its_signature_by_the_keys() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = folder.path().join("orders.wasm");
        let (ours, other) = (pair(), pair());
        let keys = PluginKeys::parse(&ours.pk.to_base64()).expect("a key");
        let check = |bytes: &[u8], part: &str| {
            let fact = keys.check(&path, bytes).expect_err("refused").to_string();
            assert!(fact.contains(part), "{fact}");
            assert!(fact.contains("\"orders.wasm.minisig\""), "{fact}");
        };
        check(b"code", "[signature-missing]");
        let write = |text: &str| fs::write(beside(&path), text).expect("written");
        write(&sign(&other, b"code"));
        check(b"code", "[signature-wrong]");
        write("nonsense");
        check(b"code", "[signature-wrong]");
        write(&sign(&ours, b"code"));
        assert!(keys.check(&path, b"code").is_ok_and(|it| it.is_some()));
        check(b"other code", "[signature-wrong]");
        assert_eq!(PluginKeys::default().check(&path, b"other code"), Ok(None));
    }

    #[test]
    fn a_signature_that_is_no_file_is_not_waited_for() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = folder.path().join("orders.wasm");
        let keys = PluginKeys::parse(&pair().pk.to_base64()).expect("a key");
        let refused = || keys.check(&path, b"code").expect_err("refused").to_string();
        fs::create_dir(beside(&path)).expect("a directory");
        assert!(refused().contains("not a regular file"), "{}", refused());
        fs::remove_dir(beside(&path)).expect("removed");
        let made = std::process::Command::new("mkfifo")
            .arg(beside(&path))
            .status();
        assert!(made.expect("mkfifo runs").success());
        let (told, wait) = std::sync::mpsc::sync_channel(1);
        std::thread::spawn(move || told.send(keys.check(&path, b"code")));
        let answer = wait.recv_timeout(std::time::Duration::from_secs(60));
        let fact = answer.expect("an answer").expect_err("refused").to_string();
        assert!(fact.contains("not a regular file"), "{fact}");
    }

    #[test]
    fn keys_are_read_from_a_list_or_a_file() {
        let (one, two) = (pair().pk, pair().pk);
        let list = format!("{}, {}", one.to_base64(), two.to_base64());
        assert_eq!(PluginKeys::parse(&list).expect("keys").0.len(), 2);
        let folder = tempfile::tempdir().expect("a directory");
        let file = folder.path().join("keys.pub");
        let text = format!(
            "# ours\nuntrusted comment: minisign\n{}\n\n{}\n",
            one.to_base64(),
            two.to_base64()
        );
        fs::write(&file, text).expect("written");
        let read = PluginKeys::parse(file.to_str().expect("a text"));
        assert_eq!(read.expect("keys").0.len(), 2);
        let fault = PluginKeys::parse("keys.pub").expect_err("no key");
        assert!(fault.contains("neither a file nor"), "{fault}");
        assert!(PluginKeys::parse(",").is_err());
    }
}
