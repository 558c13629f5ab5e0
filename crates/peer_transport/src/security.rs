//! What members ask of each other before they listen to each other; the rule stands at the head of
//! the crate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tls::Encryption;

use crate::key_file::KeyFile;

/// How the members of a cluster know each other. Clones are the same one; the default is that
/// everybody is believed.
#[derive(Clone, Debug, Default)]
pub struct Security(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    encryption: Option<Encryption>,
    key_file: Option<KeyFile>,
    /// Not all members have a key file yet.
    is_lenient: AtomicBool,
}

/// Certificates alone would not tell members from clients.
#[derive(Debug, thiserror::Error)]
#[error(
    "the certificate {subject} has no O, OU or DC attribute to distinguish members from clients; \
     add one that all members share and no client has, or use --key-file"
)]
pub struct NothingTellsMembers {
    subject: String,
}

impl Security {
    /// Members encrypt, know a secret, both, or neither.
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
        Ok(Security(Arc::new(Inner {
            encryption,
            key_file,
            is_lenient: AtomicBool::new(false),
        })))
    }

    /// Whether this member knows a secret.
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

    /// Whether whoever cannot prove to know the secret is refused.
    pub(crate) fn demands_proof(&self) -> bool {
        self.has_key_file() && !self.0.is_lenient.load(Ordering::Acquire)
    }

    /// Returns whether that is news.
    pub(crate) fn set_lenient(&self, is_lenient: bool) -> bool {
        self.0.is_lenient.swap(is_lenient, Ordering::AcqRel) != is_lenient
    }
}
