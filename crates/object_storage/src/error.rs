//! The crate's error. Every message is one line and contains no secret.

use std::fmt::Display;

/// Why a location could not be parsed or opened, or a call on a store failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The object does not exist. A missing bucket is [`Error::Failed`].
    #[error("{url} does not exist")]
    NotFound {
        /// The object's URL.
        url: String,
    },
    /// The store is unreachable or rejected the call, or the key or the settings are invalid.
    #[error("cannot {action} {url}: {cause}")]
    Failed {
        /// A verb, such as "read".
        action: &'static str,
        /// The URL of the object or directory.
        url: String,
        /// What happened and, if known, what to do.
        cause: String,
    },
    /// The object exists, and the store forbids replacing or deleting it, as a write-once bucket
    /// does until the object has reached some age.
    #[error("cannot {action} {url}: {cause}")]
    Locked {
        /// A verb, such as "overwrite".
        action: &'static str,
        /// The URL of the object or store.
        url: String,
        /// The store's reason.
        cause: String,
    },
    /// The credentials are valid, but the store does not let them delete.
    #[error("cannot delete from {url}: access denied")]
    DeleteDenied {
        /// The store's URL.
        url: String,
    },
    /// The text is not a valid location. The message omits the text, because it may contain a
    /// password.
    #[error("invalid storage location: {reason}")]
    InvalidLocation {
        /// What is wrong with the text.
        reason: String,
    },
}

impl Error {
    pub(crate) fn failed(action: &'static str, url: String, cause: impl Display) -> Error {
        Error::Failed {
            action,
            url: one_line(&url),
            cause: one_line(&cause.to_string()),
        }
    }

    pub(crate) fn locked(action: &'static str, url: &str, cause: &str) -> Error {
        Error::Locked {
            action,
            url: one_line(url),
            cause: one_line(cause),
        }
    }
}

fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}
