//! Decides which source addresses may connect to a server that runs without authentication.
//!
//! | Setup | Addresses beyond loopback |
//! |---|---|
//! | `--insecure`, or an explicit `--noauth` | open to every source |
//! | otherwise, in the `mongo` image | open to private sources |
//! | otherwise | an error |

use node::Sources;

use super::given::Given;
use crate::serve::ServeOptions;

/// An environment variable that is set in the `mongo` image, whose users expect the server to start
/// without credentials.
pub(crate) const MONGO_IMAGE_VARIABLE: &str = "CSTORE_MONGO_IMAGE";

pub(crate) fn is_mongo_image(variable: impl Fn(&str) -> Option<String>) -> bool {
    variable(MONGO_IMAGE_VARIABLE).as_deref() == Some("1")
}

/// Whether the user has turned authentication off, as opposed to leaving it unset. `auth = false`
/// does not count, because templates for the legacy format use it to mean the default.
pub(super) fn is_authorization_disabled(given: &Given) -> bool {
    given.text("security.authorization") == Some("disabled")
        && given.name("security.authorization").trim_start_matches('-') != "auth"
}

/// Sets `options.insecure` and `options.sources`. `options.auth` must already have its final value.
pub(super) fn decide(given: &Given, is_mongo_image: bool, options: &mut ServeOptions) {
    if options.auth {
        return;
    }
    options.insecure |= is_authorization_disabled(given);
    if is_mongo_image && !options.insecure {
        options.sources = Sources::Private;
    }
}

/// The warning to log if the server listens beyond loopback; `None` with authentication.
pub(super) fn warning(options: &ServeOptions) -> Option<&'static str> {
    match (options.auth, options.sources) {
        (true, _) => None,
        (false, Sources::Any) => Some(
            "AUTHENTICATION IS OFF: any client that can reach this server can read, change and \
             delete all data",
        ),
        (false, Sources::Private) => Some(
            "AUTHENTICATION IS OFF: any client with a loopback or private address can read, change \
             and delete all data. Other addresses are rejected, but a proxy or a published port can \
             make them look private, so publish ports on 127.0.0.1 only. Set \
             MONGO_INITDB_ROOT_USERNAME and MONGO_INITDB_ROOT_PASSWORD to require a login, or \
             CSTORE_INSECURE=1 to accept every address",
        ),
    }
}
