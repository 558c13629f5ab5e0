//! Users and roles during an oplog replay.
//!
//! The server accepts no direct writes to them. So the oplog is applied to the dumped accounts in
//! memory, and only their final state is imported. Messages never quote a document, because it may
//! hold credentials.

use std::collections::{BTreeMap, BTreeSet};

use bson::{Document, RawDocument, rawdoc};
use client::Client;

use super::plan::{NEW_ROLES, NEW_USERS};
use super::{access, diff};
use crate::TransferError;
use crate::dump_format::{ROLES, USERS};
use crate::supported::raw;

/// The users and the roles.
#[derive(Default)]
pub(super) struct DeferredAccounts {
    users: Accounts,
    roles: Accounts,
}

/// The accounts of one kind, by their `_id`, which is `DATABASE.NAME`.
#[derive(Default)]
pub(super) struct Accounts {
    /// `None` after an update that could not be applied.
    documents: BTreeMap<String, Option<Document>>,
    changed: BTreeSet<String>,
    is_dumped: bool,
}

impl DeferredAccounts {
    /// Stores a document of the dump that is meant for this temporary collection.
    pub fn add_dumped(&mut self, collection: &str, document: &RawDocument) {
        assert!([NEW_USERS, NEW_ROLES].contains(&collection));
        let accounts = if collection == NEW_USERS {
            &mut self.users
        } else {
            &mut self.roles
        };
        accounts.is_dumped = true;
        let id = document.get_str("_id").unwrap_or_default().to_owned();
        accounts
            .documents
            .insert(id, Document::try_from(document).ok());
    }

    /// The accounts that the source stores in this namespace, if any.
    pub fn of(&mut self, namespace: &str) -> Option<&mut Accounts> {
        match namespace.strip_prefix("admin.")? {
            USERS => Some(&mut self.users),
            ROLES => Some(&mut self.roles),
            _ => None,
        }
    }

    /// One message for each account whose final state is unknown.
    pub fn missing(&self) -> impl Iterator<Item = String> {
        let all = self.users.documents.iter().chain(&self.roles.documents);
        all.filter(|(_, document)| document.is_none())
            .map(|(id, _)| {
                format!("the user or role {id}: the dump lacks it, or its update is not supported")
            })
    }

    /// Imports the accounts. `drop` applies only to a kind that the dump has, because the oplog
    /// alone does not list all accounts.
    pub fn import(
        &self,
        client: &mut Client,
        drop: bool,
        warn: &dyn Fn(&str),
    ) -> Result<(), TransferError> {
        let (mut added, mut replacing) = ([vec![], vec![]], [vec![], vec![]]);
        for (place, kind, accounts) in [(0, "user", &self.users), (1, "role", &self.roles)] {
            let documents = accounts.documents.values().flatten().map(raw);
            let documents = documents.collect::<Result<Vec<_>, _>>()?;
            if drop && accounts.is_dumped && !documents.is_empty() {
                replacing[place] = documents;
                continue;
            }
            added[place] = documents;
            for (database, name) in accounts.changed.iter().filter_map(|it| it.split_once('.')) {
                let commands = [rawdoc! { "usersInfo": name }, rawdoc! { "rolesInfo": name }];
                let reply = client.run(database, &commands[place])?;
                if reply
                    .get_array(format!("{kind}s"))
                    .is_ok_and(|it| !it.is_empty())
                {
                    warn(&format!(
                        "kept the existing {kind} {database}.{name}, which the oplog changes"
                    ));
                }
            }
        }
        for ([users, roles], replaces) in [(added, false), (replacing, true)] {
            if !users.is_empty() || !roles.is_empty() {
                access::import(client, &users, &roles, replaces)?;
            }
        }
        Ok(())
    }
}

impl Accounts {
    /// Applies a write. `object` is the new document or an update, and `None` for a delete.
    pub fn write(&mut self, id: &str, object: Option<&RawDocument>) {
        self.changed.insert(id.to_owned());
        let old = self.documents.remove(id).flatten();
        let Some(object) = object else { return };
        let new = Document::try_from(object).ok().and_then(|object| {
            if object.contains_key("_id") {
                return Some(object);
            }
            let mut document = old?;
            diff::apply(&mut document, object.get_document("diff").ok()?)?;
            Some(document)
        });
        self.documents.insert(id.to_owned(), new);
    }

    /// Follows a drop of the collection.
    pub fn clear(&mut self) {
        self.changed
            .extend(std::mem::take(&mut self.documents).into_keys());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_needs_the_dumped_account_unless_a_delete_follows() {
        let mut all = DeferredAccounts::default();
        all.add_dumped(NEW_USERS, &rawdoc! { "_id": "d.a", "roles": ["root"] });
        let update = rawdoc! { "$v": 2, "diff": { "u": { "roles": [] } } };
        all.users.write("d.a", Some(&update));
        all.users.write("d.b", Some(&update));
        assert_eq!(all.missing().count(), 1);
        all.users.write("d.b", None);
        let left: Vec<_> = all.users.documents.into_values().collect();
        assert_eq!(left, [Some(bson::doc! { "_id": "d.a", "roles": [] })]);
    }
}
