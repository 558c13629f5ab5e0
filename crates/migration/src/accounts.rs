//! Users and roles, with their password hashes. The change stream omits them, so they are read for
//! the report and again at cut-over, when they are copied.

use std::collections::BTreeSet;

use bson::{RawDocument, RawDocumentBuf, rawdoc};
use data_transfer::TransferError;
use state_machine::FEATURE_LEVEL_RESTRICTIONS;

use crate::source::Deployment;
use crate::source::driver::{Failure, UNAUTHORIZED};
use crate::target::pool::Pool;
use crate::{Error, Result};

/// The error code with which Atlas denies a read of the users and roles collections. Hosted
/// services may also return `Unauthorized`.
const ATLAS_ERROR: i32 = 8000;

#[derive(Default)]
pub(crate) struct Accounts {
    pub users: Vec<RawDocumentBuf>,
    pub roles: Vec<RawDocumentBuf>,
    pub unsupported: Vec<String>,
    pub notes: Vec<String>,
}

impl Accounts {
    /// Reads the source's users and roles, and keeps those that the target supports. Without a
    /// target, assumes the latest feature level.
    pub fn read(source: &Deployment<'_>, target: Option<&Pool>) -> Result<Accounts> {
        let mut accounts = Accounts::default();
        let users = accounts.load(source, "users")?;
        let roles = accounts.load(source, "roles")?;
        let has_restrictions = users.iter().chain(&roles).flatten().any(is_restricted);
        let can_restrict =
            !has_restrictions || target.is_none_or(|it| it.has_level(FEATURE_LEVEL_RESTRICTIONS));
        accounts.select(users.unwrap_or_default(), roles, can_restrict);
        Ok(accounts)
    }

    /// Keeps the accounts that can be copied. `roles` is `None` if they cannot be read.
    fn select(
        &mut self,
        mut users: Vec<RawDocumentBuf>,
        roles: Option<Vec<RawDocumentBuf>>,
        can_restrict: bool,
    ) {
        let defined = roles.as_ref().map(|it| it.iter().map(id).collect());
        let mut roles = roles.unwrap_or_default();
        let restricted = with_inheriting_roles(
            &roles,
            roles
                .iter()
                .filter(|it| is_restricted(it))
                .map(id)
                .collect(),
        );
        for (kind, documents) in [("user", &mut users), ("role", &mut roles)] {
            documents.retain(|it| self.check(kind, it, defined.as_ref(), can_restrict));
        }
        // Also skip every account that holds or inherits a skipped role with
        // `authenticationRestrictions`. Without that role, the account could log in from anywhere.
        let kept: BTreeSet<String> = roles.iter().map(id).collect();
        let lost = with_inheriting_roles(&roles, &restricted - &kept);
        for (kind, documents) in [("user", &mut users), ("role", &mut roles)] {
            documents.retain(|document| {
                let role = held_roles(document).into_iter().find(|it| lost.contains(it));
                self.unsupported.extend(role.iter().map(|role| format!(
                    "the {kind} {}: it would lose the authenticationRestrictions of the role {role}",
                    id(document)
                )));
                role.is_none()
            });
        }
        (self.users, self.roles) = (users, roles);
    }

    /// Adds the users and roles to the target. An account that already exists there is left
    /// unchanged, and a note about it is returned.
    pub fn copy(&self, pool: &Pool) -> Result<Vec<String>> {
        let mut notes = Vec::new();
        for (kind, documents) in [("user", &self.users), ("role", &self.roles)] {
            if documents.is_empty() {
                continue;
            }
            let existing = pool.all("admin", &rawdoc! { "find": format!("system.{kind}s") })?;
            let existing: BTreeSet<String> = existing.iter().map(id).collect();
            for name in documents.iter().map(id).filter(|it| existing.contains(it)) {
                let restricted = documents
                    .iter()
                    .any(|it| is_restricted(it) && id(it) == name);
                let caveat = if restricted {
                    "; its authenticationRestrictions were not copied"
                } else {
                    ""
                };
                notes.push(format!(
                    "the {kind} {name} already exists on the target and was not changed{caveat}"
                ));
            }
        }
        if !self.users.is_empty() || !self.roles.is_empty() {
            let added = pool.with(|client| {
                data_transfer::restore::add_accounts(client, &self.users, &self.roles)
            });
            added.map_err(|error| match error {
                TransferError::Client(error) => error.into(),
                other => Error::Failed(format!("cannot copy users and roles: {other}")),
            })?;
        }
        Ok(notes)
    }

    fn load(&mut self, source: &Deployment<'_>, kind: &str) -> Result<Option<Vec<RawDocumentBuf>>> {
        let collection = format!("system.{kind}");
        if !source.selection.has(&format!("admin.{collection}")) {
            self.notes.push(format!(
                "{kind} are not copied, because admin.{collection} is not selected"
            ));
            return Ok(None);
        }
        match source.driver.all("admin", rawdoc! { "find": &*collection }) {
            Err(Failure {
                code: Some(UNAUTHORIZED | ATLAS_ERROR),
                ..
            }) => {
                self.notes.push(format!(
                    "{kind} are not copied, because this login cannot read admin.{collection}; \
                     grant it the role backup, or create them on the target"
                ));
                Ok(None)
            }
            found => Ok(Some(found?)),
        }
    }

    /// Returns whether the account can be copied.
    fn check(
        &mut self,
        kind: &str,
        document: &RawDocumentBuf,
        defined: Option<&BTreeSet<String>>,
        can_restrict: bool,
    ) -> bool {
        let name = id(document);
        let held = match requests::dry_run_account(document) {
            Ok(held) => held,
            Err(error) => {
                self.unsupported.push(format!("the {kind} {name}: {error}"));
                return false;
            }
        };
        if is_restricted(document) && !can_restrict {
            let reason = "authenticationRestrictions need feature level 9 on the target";
            self.unsupported
                .push(format!("the {kind} {name}: {reason}"));
            return false;
        }
        if restrictions(document).any(|it| it.get("serverAddress").is_ok_and(|it| it.is_some())) {
            self.notes.push(format!(
                "the serverAddress restriction of the {kind} {name} must include the target's addresses"
            ));
        }
        if defined.is_none() && !held.is_empty() {
            self.notes.push(format!(
                "the {kind} {name} is copied without the privileges and authenticationRestrictions of {}",
                held.join(", ")
            ));
        }
        for role in held
            .iter()
            .filter(|it| defined.is_some_and(|defined| !defined.contains(*it)))
        {
            self.unsupported
                .push(format!("the built-in role {role} of the {kind} {name}"));
        }
        // The name of an X.509 user is its certificate's subject, which contains `=`. Any other
        // `$external` user needs an unsupported mechanism.
        let user = document.get_str("user").unwrap_or_default();
        if kind == "user" && name.starts_with("$external.") {
            if !user.contains('=') {
                let reason = "Kerberos, LDAP, OIDC and AWS authentication";
                self.unsupported.push(format!("the user {name}: {reason}"));
                return false;
            }
            self.notes.push(format!(
                "the user {name} can log in only with an X.509 certificate"
            ));
        }
        true
    }
}

fn restrictions(document: &RawDocument) -> impl Iterator<Item = &RawDocument> {
    let list = document.get_array("authenticationRestrictions").into_iter();
    list.flatten().flatten().filter_map(|it| it.as_document())
}

fn is_restricted(document: &RawDocumentBuf) -> bool {
    restrictions(document).next().is_some()
}

/// The `_id`s of the roles that an account holds directly.
fn held_roles(document: &RawDocument) -> Vec<String> {
    let roles = document.get_array("roles").into_iter().flatten().flatten();
    let id = |role: &RawDocument| {
        Some(format!(
            "{}.{}",
            role.get_str("db").ok()?,
            role.get_str("role").ok()?
        ))
    };
    roles.filter_map(|it| id(it.as_document()?)).collect()
}

/// Extends `names` with the roles that inherit from any of them, directly or indirectly.
fn with_inheriting_roles(
    roles: &[RawDocumentBuf],
    mut names: BTreeSet<String>,
) -> BTreeSet<String> {
    loop {
        let count = names.len();
        for role in roles {
            if held_roles(role).iter().any(|it| names.contains(it)) {
                names.insert(id(role));
            }
        }
        if names.len() == count {
            return names;
        }
    }
}

fn id(document: &RawDocumentBuf) -> String {
    document.get_str("_id").unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use bson::{Bson, doc};

    use super::*;

    fn role(name: &str, parent: &str, restrictions: Vec<Bson>) -> RawDocumentBuf {
        let role = doc! {
            "_id": format!("admin.{name}"), "role": name, "db": "admin", "privileges": [],
            "roles": [{ "role": parent, "db": "admin" }], "authenticationRestrictions": restrictions,
        };
        RawDocumentBuf::try_from(&role).expect("a document")
    }

    #[test]
    fn roles_that_inherit_a_restricted_role_are_copied_only_with_it() {
        let roles = vec![
            role("grandchild", "child", vec![]),
            role("child", "near", vec![]),
            role(
                "near",
                "read",
                vec![doc! { "clientSource": ["10.0.0.0/8"] }.into()],
            ),
            role("other", "read", vec![]),
        ];
        for (can_restrict, copied) in [(true, 4), (false, 1)] {
            let mut accounts = Accounts::default();
            accounts.select(Vec::new(), Some(roles.clone()), can_restrict);
            let counts = (accounts.roles.len(), accounts.unsupported.len());
            assert_eq!(counts, (copied, 4 - copied), "{:?}", accounts.unsupported);
        }
    }
}
