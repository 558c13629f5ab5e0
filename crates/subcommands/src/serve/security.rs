//! Loads the TLS certificates and the keyfile at startup, so that errors in them are reported
//! before the node starts.

use std::path::PathBuf;
use std::sync::Arc;

use node::{KeyFile, KeyFileError, NothingTellsMembers, Notices, Part, Security};
use tls::{Credentials, Encryption, Peers, Tell, TlsError, Trust};

use super::options::{ServeOptions, TlsMode, Topology};

/// The security configuration of a node's ports.
pub(super) struct Protection {
    /// The TLS configuration for client connections.
    pub encryption: Option<Encryption>,
    /// The authentication and TLS configuration for peer connections.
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
                Some(split) => KeyFile::load_split(path, split, access_logger(notices)),
                None => KeyFile::load(path, access_logger(notices)),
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
    let trust = if options.tls_use_system_ca {
        Trust::System
    } else {
        let what = "the CA certificates that verify other members";
        Trust::File(needed(authorities, "tls-ca-file", what)?)
    };
    let peers = match options.topology {
        Topology::Standalone => Peers::None,
        Topology::Automatic | Topology::ReplicaSet => Peers::Members,
    };
    let credentials = Credentials::load_for(peers, &certificate, trust, access_logger(notices))?;
    Ok(Some(Encryption {
        credentials: Arc::new(credentials),
        is_required: options.tls_mode == TlsMode::Require,
    }))
}

fn access_logger(notices: &Notices) -> Tell {
    let notices = notices.clone();
    Arc::new(move |what| notices.say(Part::Access, what))
}
