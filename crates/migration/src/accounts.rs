//! Users and roles, with their password hashes. The change stream omits them, so they are read for
//! the report and again at cut-over, when they are copied.

use std::collections::BTreeSet;

use bson::{RawDocumentBuf, rawdoc};
use data_transfer::TransferError;

use crate::source::Deployment;
use crate::source::driver::{Failure, UNAUTHORIZED};
use crate::target::pool::Pool;
use crate::{Error, Result};

/// Hosted services forbid reading the collections, with this code or `Unauthorized`.
const ATLAS_ERROR: i32 = 8000;

#[derive(Default)]
pub(crate) struct Accounts {
    pub users: Vec<RawDocumentBuf>,
    pub roles: Vec<RawDocumentBuf>,
    pub unsupported: Vec<String>,
    pub notes: Vec<String>,
}

impl Accounts {
    pub fn read(source: &Deployment<'_>) -> Result<Accounts> {
        let mut accounts = Accounts::default();
        let (mut users, mut roles) = (
            accounts.load(source, "users")?,
            accounts.load(source, "roles")?,
        );
        let has_roles = roles.is_some();
        let defined: BTreeSet<String> = roles.iter().flatten().map(id).collect();
        for (kind, documents) in [("user", &mut users), ("role", &mut roles)] {
            if let Some(documents) = documents {
                documents.retain(|it| accounts.check(kind, it, has_roles.then_some(&defined)));
            }
        }
        (accounts.users, accounts.roles) = (users.unwrap_or_default(), roles.unwrap_or_default());
        Ok(accounts)
    }

    /// Adds them to the target. Returns a note for each that exists there and is left as it is.
    pub fn copy(&self, pool: &Pool) -> Result<Vec<String>> {
        let mut notes = Vec::new();
        for (kind, documents) in [("user", &self.users), ("role", &self.roles)] {
            if documents.is_empty() {
                continue;
            }
            let existing = pool.all("admin", &rawdoc! { "find": format!("system.{kind}s") })?;
            let existing: BTreeSet<String> = existing.iter().map(id).collect();
            for name in documents.iter().map(id).filter(|it| existing.contains(it)) {
                notes.push(format!(
                    "the {kind} {name} already exists on the target and was not changed"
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
    ) -> bool {
        let name = id(document);
        let held = match server::dry_run_account(document) {
            Ok(held) => held,
            Err(error) => {
                self.unsupported.push(format!("the {kind} {name}: {error}"));
                return false;
            }
        };
        for role in held
            .iter()
            .filter(|it| defined.is_some_and(|defined| !defined.contains(*it)))
        {
            self.unsupported
                .push(format!("the built-in role {role} of the {kind} {name}"));
        }
        // The name of an X.509 user is its certificate's subject.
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

fn id(document: &RawDocumentBuf) -> String {
    document.get_str("_id").unwrap_or_default().to_owned()
}
