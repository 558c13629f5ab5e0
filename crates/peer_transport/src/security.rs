//! A member's TLS and key file settings. The crate documentation states the rules.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tls::Encryption;

use crate::key_file::KeyFile;
use crate::sources::Sources;

/// How members authenticate each other. Clones share their state; the default is no authentication.
#[derive(Clone, Debug, Default)]
pub struct Security(Arc<Inner>, Sources);

#[derive(Debug, Default)]
struct Inner {
    encryption: Option<Encryption>,
    key_file: Option<KeyFile>,
    /// Whether unauthenticated peers are still accepted, because not all members have a key file
    /// yet.
    is_lenient: AtomicBool,
}

/// A configuration error: the certificate cannot distinguish members from clients, and there is no
/// key file.
#[derive(Debug, thiserror::Error)]
#[error(
    "the certificate {subject} has no O, OU or DC attribute to distinguish members from clients; \
     add one that all members share and no client has, or use --key-file"
)]
pub struct NothingTellsMembers {
    subject: String,
}

impl Security {
    /// Combines the TLS settings and the key file, each of which is optional.
    pub fn new(
        encryption: Option<Encryption>,
        key_file: Option<KeyFile>,
    ) -> Result<Security, NothingTellsMembers> {
        if let (Some(encryption), None) = (&encryption, &key_file) {
            let subject = &encryption.credentials.current().subject;
            if !subject.names_group() {
                return Err(NothingTellsMembers {
                    subject: subject.as_str().to_owned(),
                });
            }
        }
        let inner = Inner {
            encryption,
            key_file,
            is_lenient: AtomicBool::new(false),
        };
        Ok(Security(Arc::new(inner), Sources::Any))
    }

    /// Accepts inbound connections only from `sources`.
    #[must_use]
    pub fn accepting(self, sources: Sources) -> Security {
        Security(self.0, sources)
    }

    /// The accepted sources of inbound connections.
    #[must_use]
    pub fn sources(&self) -> Sources {
        self.1
    }

    /// Whether this member has a key file.
    #[must_use]
    pub fn has_key_file(&self) -> bool {
        self.0.key_file.is_some()
    }

    pub(crate) fn encryption(&self) -> Option<&Encryption> {
        self.0.encryption.as_ref()
    }

    pub(crate) fn key_file(&self) -> Option<&KeyFile> {
        self.0.key_file.as_ref()
    }

    /// Whether keyfile authentication is enforced.
    pub(crate) fn demands_proof(&self) -> bool {
        self.has_key_file() && !self.0.is_lenient.load(Ordering::Acquire)
    }

    /// Sets whether unauthenticated peers are accepted, and returns whether the setting changed.
    pub(crate) fn set_lenient(&self, is_lenient: bool) -> bool {
        self.0.is_lenient.swap(is_lenient, Ordering::AcqRel) != is_lenient
    }
}
