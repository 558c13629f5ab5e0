//! Creates a cluster's first user on a node that serves no clients yet.
//!
//! The write goes straight to the database layer, so it needs neither a login nor an initiated
//! replica set. A cluster that has ever had a user is left unchanged, which makes a retry after a
//! crash safe.

use database::{Database, OperationContext, Runtime, TokioExecutor, Uninterrupted};
use node::{Node, Notices};
use platform::{Entropy, OsEntropy};

use crate::failure::Failure;
use crate::mechanisms::Mechanisms;
use crate::security::restrictions::Restrictions;
use crate::security::roles::RoleName;
use crate::security::store::Change;
use crate::security::users::{self, Credentials, User, UserName};
use crate::security::{DATABASE, Security, USERS};
use crate::settings::Settings;

/// A user in `admin` with the role `root`. Holds SCRAM keys, not the password.
pub struct RootUser(User);

/// Why the root user was not created.
#[derive(Debug, thiserror::Error)]
pub enum RootUserError {
    /// The name is not one that `createUser` accepts.
    #[error("the user name must not be empty or contain a null character")]
    Name,
    /// SASLprep rejects the password.
    #[error("the password has characters that SCRAM-SHA-256 does not allow (RFC 4013)")]
    Password,
    /// No password mechanism is enabled, so the user could never log in.
    #[error("authenticationMechanisms enables no SCRAM mechanism")]
    NoMechanism,
    /// The write that creates the user failed.
    #[error("{0}")]
    Write(String),
}

impl RootUser {
    /// Derives the keys for the enabled SCRAM mechanisms.
    pub fn new(
        name: &str,
        password: &str,
        mechanisms: &Mechanisms,
    ) -> Result<RootUser, RootUserError> {
        if mechanisms.scram().is_empty() {
            return Err(RootUserError::NoMechanism);
        }
        if name.is_empty() || name.contains('\0') {
            return Err(RootUserError::Name);
        }
        let random = |bytes: &mut [u8]| OsEntropy.fill(bytes);
        let derive = |mechanism| Credentials::of_password(mechanism, name, password, &random);
        let credentials: Option<_> = mechanisms.scram().iter().copied().map(derive).collect();
        Ok(RootUser(User {
            name: UserName::new(name, DATABASE),
            id: users::new_id(),
            credentials: credentials.ok_or(RootUserError::Password)?,
            roles: vec![RoleName::new("root", DATABASE)],
            restrictions: Restrictions::default(),
            custom_data: None,
        }))
    }

    /// Waits until `node` is the leader, and commits the user. The node must be a sole voter that
    /// no server is using. Returns false if the cluster has had a user before.
    pub async fn create(
        &self,
        node: Node,
        settings: &Settings,
        notices: Notices,
    ) -> Result<bool, RootUserError> {
        let runtime = Runtime::new(TokioExecutor::current());
        let database = Database::new(node, settings.database(), runtime, notices);
        let mut views = database.topology().subscribe();
        // Waiting cannot fail, because the sender lives as long as `database`.
        let _ = views.wait_for(|view| view.is_primary()).await;
        let security = Security::new(database.clone(), settings);
        let context = OperationContext::new(&database, &Uninterrupted);
        let written = self.write(&security, &context).await;
        written.map_err(|failure| RootUserError::Write(failure.message))
    }

    async fn write(
        &self,
        security: &Security,
        context: &OperationContext<'_>,
    ) -> Result<bool, Failure> {
        let change = Change::begin(security, context).await?;
        if users::ever_existed(&change.snapshot) {
            return Ok(false);
        }
        let RootUser(user) = self;
        change.put(USERS, &user.name.id(), user.document()?).await?;
        Ok(true)
    }
}
