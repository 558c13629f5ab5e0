//! Loads the TLS certificates and the keyfile at startup, so that errors in them are reported
//! before the node starts.

use std::path::PathBuf;
use std::sync::Arc;

use node::{KeyFile, KeyFileError, NothingTellsMembers, Notices, Part, Security};
use tls::{Credentials, Encryption, Tell, TlsError};

use super::options::{ServeOptions, TlsMode, Topology};

/// The security configuration of a node's ports.
pub(super) struct Protection {
    /// For client connections.
    pub encryption: Option<Encryption>,
    /// For peer connections.
    pub members: Security,
}

/// Invalid security options.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProtectionError {
    #[error("--tls-mode {mode} needs --{flag} FILE: {what}")]
    Missing {
        mode: &'static str,
        flag: &'static str,
        what: &'static str,
    },
    #[error("--{flag} has no effect without --tls-mode allow or require")]
    Idle { flag: &'static str },
    #[error("--tls-certificate-key-file, --tls-ca-file: {0}")]
    Tls(#[from] TlsError),
    #[error("--tls-certificate-key-file: {0}")]
    NothingTellsMembers(#[from] NothingTellsMembers),
    #[error("--key-file: {0}")]
    KeyFile(#[from] KeyFileError),
}

impl Protection {
    pub fn load(options: &ServeOptions, notices: &Notices) -> Result<Protection, ProtectionError> {
        let encryption = encryption(options, notices)?;
        let key_file = options.key_file.as_deref();
        let key_file = key_file
            .map(|path| match options.split_key_file {
                Some(split) => KeyFile::load_split(path, split, tell(notices)),
                None => KeyFile::load(path, tell(notices)),
            })
            .transpose()?;
        // A standalone has no peer port, so its certificate need not identify a member.
        let for_members = encryption
            .clone()
            .filter(|_| options.topology != Topology::Standalone);
        Ok(Protection {
            members: Security::new(for_members, key_file)?.accepting(options.sources),
            encryption,
        })
    }
}

fn encryption(
    options: &ServeOptions,
    notices: &Notices,
) -> Result<Option<Encryption>, ProtectionError> {
    let certificate = &options.tls_certificate_key_file;
    let authorities = &options.tls_ca_file;
    let mode = match options.tls_mode {
        TlsMode::Disabled => {
            return match (certificate, authorities) {
                (None, None) if options.admin_require_tls => Err(ProtectionError::Idle {
                    flag: "admin-require-tls",
                }),
                (None, None) => Ok(None),
                // Ignoring these options would give a false sense of security.
                (Some(_), _) => Err(ProtectionError::Idle {
                    flag: "tls-certificate-key-file",
                }),
                (None, Some(_)) => Err(ProtectionError::Idle {
                    flag: "tls-ca-file",
                }),
            };
        }
        TlsMode::Allow => "allow",
        TlsMode::Require => "require",
    };
    let needed = |file: &Option<PathBuf>, flag, what| {
        let missing = ProtectionError::Missing { mode, flag, what };
        file.clone().ok_or(missing)
    };
    let certificate = needed(
        certificate,
        "tls-certificate-key-file",
        "this node's certificate and private key",
    )?;
    let authorities = needed(
        authorities,
        "tls-ca-file",
        "the CA certificates that verify other members",
    )?;
    let load = match options.topology {
        Topology::Standalone => Credentials::load_standalone,
        Topology::Automatic | Topology::ReplicaSet => Credentials::load,
    };
    Ok(Some(Encryption {
        credentials: Arc::new(load(&certificate, &authorities, tell(notices))?),
        is_required: options.tls_mode == TlsMode::Require,
    }))
}

fn tell(notices: &Notices) -> Tell {
    let notices = notices.clone();
    Arc::new(move |what| notices.say(Part::Access, what))
}
