//! Keyfile authentication: the members' shared secret, and HMAC proofs of knowing it.
//!
//! The file has MongoDB's format: one secret, in which whitespace is ignored, or a YAML list of
//! secrets for key rotation. Each end sends a proof for every secret that it has, and accepts the
//! other end if any of that end's proofs matches.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use tls::{Tell, Watched};

/// The minimum length of a secret. An eavesdropper could brute-force a shorter one.
const SECRET_CHARACTERS_MIN: usize = 32;
const SECRET_CHARACTERS_MAX: usize = 1024;
/// The maximum number of secrets in a key file. A key rotation needs only two.
const SECRETS_MAX: usize = 4;
/// The permission bits that a key file must not have: any access by group or others.
const FORBIDDEN_MODE_BITS: u32 = 0o077;
/// The forbidden permission bits for a root-owned key file, which may be group-readable.
const FORBIDDEN_MODE_BITS_ROOT_OWNED: u32 = 0o037;
const ROOT: u32 = 0;
/// The HMAC's domain separation prefix. It invalidates proofs made by another protocol version, or
/// by another program that has the same secret.
const CONTEXT: &[u8] = b"Collection Store peer 1";

/// The size of the nonce that each end generates per connection.
pub const NONCE_BYTES: usize = 32;

/// Why a key file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// The file is missing or inaccessible.
    #[error("cannot read the key file {path}: {source}")]
    Unreadable {
        /// The file's path.
        path: PathBuf,
        /// The OS error.
        source: std::io::Error,
    },
    /// The file's permissions are too open.
    #[error(
        "permissions on the key file {path} are too open (mode {mode:03o}): run chmod 600 {path}; \
         for a service, make root and the service's group its owners and run chmod 640 {path}"
    )]
    OpenToOthers {
        /// The file's path.
        path: PathBuf,
        /// The file's permission bits.
        mode: u32,
    },
    /// The file's content is invalid.
    #[error("the key file {path} {reason}; generate a key with: openssl rand -base64 48")]
    Malformed {
        /// The file's path.
        path: PathBuf,
        /// What is wrong with the content.
        reason: String,
    },
}

/// A key file, reloaded when it changes.
pub struct KeyFile {
    path: PathBuf,
    secrets: Watched<Vec<Secret>>,
}

struct Secret(Vec<u8>);

/// The prover's role. It is part of the HMAC input, which prevents reflection attacks.
#[derive(Clone, Copy)]
pub enum End {
    Dialler = 1,
    Acceptor = 2,
}

/// The per-connection inputs of a proof.
pub struct Occasion<'a> {
    pub of_dialler: &'a [u8],
    pub of_acceptor: &'a [u8],
    /// The TLS channel binding, if any, which keeps a man in the middle from relaying a proof.
    pub binding: Option<[u8; 32]>,
}

impl KeyFile {
    /// Loads the key file. Errors of later reloads are reported to the callback `tell`.
    pub fn load(path: &Path, tell: Tell) -> Result<KeyFile, KeyFileError> {
        Self::load_with(path, parse, tell)
    }

    /// Like [`KeyFile::load`], with the caller's syntax and length limits: `split` returns the
    /// secrets in the file's text, or an error message that completes the sentence "the key file
    /// ...".
    pub fn load_split(
        path: &Path,
        split: impl Fn(&str) -> Result<Vec<String>, String> + Send + Sync + 'static,
        tell: Tell,
    ) -> Result<KeyFile, KeyFileError> {
        let parse = move |text: &[u8]| {
            let text = std::str::from_utf8(text).map_err(|_| "is not text".to_owned())?;
            let secrets = split(text)?.into_iter().map(|it| Secret(it.into_bytes()));
            let secrets: Vec<Secret> = secrets.collect();
            match secrets.len() {
                1..=SECRETS_MAX => Ok(secrets),
                count => Err(format!("contains {count} secrets (limit {SECRETS_MAX})")),
            }
        };
        Self::load_with(path, parse, tell)
    }

    fn load_with(
        path: &Path,
        parse: impl Fn(&[u8]) -> Result<Vec<Secret>, String> + Send + Sync + 'static,
        tell: Tell,
    ) -> Result<KeyFile, KeyFileError> {
        let read = {
            let path = path.to_owned();
            move || read(&path, &parse)
        };
        Ok(KeyFile {
            path: path.to_owned(),
            secrets: Watched::load(vec![path.to_owned()], read, tell)?,
        })
    }

    /// One HMAC for each secret in the file.
    pub(crate) fn prove(&self, end: End, occasion: &Occasion<'_>) -> Vec<Vec<u8>> {
        let secrets = self.secrets.current();
        let codes = secrets.iter().map(|secret| {
            let code = secret.code(end, occasion).finalize();
            code.into_bytes().to_vec()
        });
        codes.collect()
    }

    /// Whether any of the HMACs in `codes` proves that the other end knows one of our secrets.
    pub(crate) fn accepts<'c>(
        &self,
        codes: impl IntoIterator<Item = &'c [u8]>,
        end: End,
        occasion: &Occasion<'_>,
    ) -> bool {
        let secrets = self.secrets.current();
        codes.into_iter().take(SECRETS_MAX).any(|code| {
            let mut known = secrets.iter();
            known.any(|secret| secret.code(end, occasion).verify_slice(code).is_ok())
        })
    }
}

impl std::fmt::Debug for KeyFile {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("KeyFile").field(&self.path).finish()
    }
}

impl Secret {
    fn code(&self, end: End, occasion: &Occasion<'_>) -> Hmac<Sha256> {
        let mut code = Hmac::<Sha256>::new_from_slice(&self.0).expect("any length will do");
        code.update(CONTEXT);
        code.update(&[end as u8]);
        // The nonces have a fixed length, checked on receipt, so concatenation is unambiguous.
        code.update(occasion.of_dialler);
        code.update(occasion.of_acceptor);
        code.update(&occasion.binding.unwrap_or_default());
        code
    }
}

fn read(
    path: &Path,
    parse: impl Fn(&[u8]) -> Result<Vec<Secret>, String>,
) -> Result<Vec<Secret>, KeyFileError> {
    let unreadable = |source| KeyFileError::Unreadable {
        path: path.to_owned(),
        source,
    };
    let file = std::fs::metadata(path).map_err(unreadable)?;
    if is_open_to_others(file.mode(), file.uid(), platform::user_id()) {
        return Err(KeyFileError::OpenToOthers {
            path: path.to_owned(),
            mode: file.mode() & 0o777,
        });
    }
    let text = std::fs::read(path).map_err(unreadable)?;
    parse(&text).map_err(|reason| KeyFileError::Malformed {
        path: path.to_owned(),
        reason,
    })
}

/// Whether the file's permissions are too open. Group read access is allowed if root owns the file
/// and the reader is not root, because that is how packages and Kubernetes install secrets.
fn is_open_to_others(mode: u32, owner: u32, reader: u32) -> bool {
    let others = match owner == ROOT && reader != ROOT {
        true => FORBIDDEN_MODE_BITS_ROOT_OWNED,
        false => FORBIDDEN_MODE_BITS,
    };
    mode & others != 0
}

fn parse(text: &[u8]) -> Result<Vec<Secret>, String> {
    let text = std::str::from_utf8(text).map_err(|_| "is not text".to_owned())?;
    let bare = |part: &str| -> Vec<u8> {
        let part = part.trim().trim_matches(['"', '\'']);
        part.bytes()
            .filter(|byte| !byte.is_ascii_whitespace())
            .collect()
    };
    let secrets: Vec<Secret> = match text.trim_start().strip_prefix("- ") {
        None => vec![Secret(bare(text))],
        Some(list) => list.split("\n- ").map(|part| Secret(bare(part))).collect(),
    };
    if secrets.len() > SECRETS_MAX {
        return Err(format!(
            "contains {} secrets (limit {SECRETS_MAX})",
            secrets.len()
        ));
    }
    for Secret(secret) in &secrets {
        if !(SECRET_CHARACTERS_MIN..=SECRET_CHARACTERS_MAX).contains(&secret.len()) {
            return Err(format!(
                "contains a secret of {} characters; the length must be {SECRET_CHARACTERS_MIN} \
                 to {SECRET_CHARACTERS_MAX}",
                secret.len()
            ));
        }
    }
    Ok(secrets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_file_may_be_group_readable_only_if_root_owns_it() {
        const US: u32 = 1000;
        for (mode, owner, reader, is_open) in [
            (0o600, US, US, false),
            (0o640, US, US, true),
            (0o640, ROOT, US, false),
            (0o440, ROOT, US, false),
            (0o660, ROOT, US, true),
            (0o644, ROOT, US, true),
            (0o640, ROOT, ROOT, true),
        ] {
            let found = is_open_to_others(mode, owner, reader);
            assert_eq!(found, is_open, "{mode:o} of {owner} for {reader}");
        }
    }

    #[test]
    fn a_secret_may_be_wrapped_and_a_list_holds_several() {
        let secrets = |text: &str| -> Result<Vec<String>, String> {
            let secrets = parse(text.as_bytes())?;
            let texts = secrets
                .into_iter()
                .map(|Secret(bytes)| String::from_utf8(bytes).expect("text"));
            Ok(texts.collect())
        };
        let (a, b) = ("a".repeat(40), "b".repeat(40));
        assert_eq!(secrets(&a), Ok(vec![a.clone()]));
        let wrapped = format!("{}\n{}\r\n", &a[..20], &a[20..]);
        assert_eq!(secrets(&wrapped), Ok(vec![a.clone()]));
        let list = format!("- {a}\n- \"{b}\"\n");
        assert_eq!(secrets(&list), Ok(vec![a.clone(), b]));
        assert!(secrets("").is_err_and(|reason| reason.contains("0 characters")));
        assert!(secrets(&"a".repeat(31)).is_err());
        assert!(secrets(&format!("- {a}\n").repeat(5)).is_err_and(|it| it.contains("5 secrets")));
        assert!(parse(&[0xff; 64]).is_err());
    }
}
