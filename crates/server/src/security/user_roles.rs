//! The variable `$$USER_ROLES`, with which views show different data to different users.

use std::sync::Arc;

use bson::{RawArrayBuf, rawdoc};

use super::Subject;
use super::identity::{Login, UserRoles};
use super::roles::resolve;
use crate::failure::Failure;

impl Subject<'_> {
    /// The user's current roles, including inherited ones; none without a login.
    pub(crate) fn user_roles(self) -> Result<Arc<RawArrayBuf>, Failure> {
        let login = self.identity.login();
        let since = || self.security.database.accounts_version();
        let version = login.as_ref().map(|login| (login.id, since()));
        let mut cached = self.identity.user_roles.lock();
        if let Some(cached) = cached.as_ref().filter(|it| it.version == version) {
            return Ok(cached.roles.clone());
        }
        let roles = login.map(|login| self.roles_of(&login)).transpose()?;
        let roles = Arc::new(roles.unwrap_or_default());
        Ok(cached.insert(UserRoles { version, roles }).roles.clone())
    }

    fn roles_of(self, login: &Login) -> Result<RawArrayBuf, Failure> {
        let snapshot = self.security.database.local_snapshot();
        let user = login.name.find(&snapshot)?;
        let Some(user) = user.filter(|user| user.id == login.id) else {
            return Ok(RawArrayBuf::new());
        };
        let (_, mut names) = resolve(&snapshot, &user.roles)?;
        names.sort_by(|a, b| (&a.database, &a.role).cmp(&(&b.database, &b.role)));
        let documents = names.iter().map(|name| {
            let id = format!("{}.{}", name.database, name.role);
            rawdoc! { "_id": id, "role": name.role.as_str(), "db": name.database.as_str() }
        });
        Ok(documents.collect())
    }
}
