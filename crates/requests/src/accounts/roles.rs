//! Built-in roles, and the user-defined roles in `admin.system.roles`.

use std::collections::VecDeque;

use bson::RawDocumentBuf;
use bson::raw::{RawBsonRef, RawDocument};
use database::values;
use document::raw::DocumentWriter;
use state_machine::{Namespace, Snapshot};

use super::builtin_roles::{self, OF_ADMIN, OF_DATABASES};
use super::privileges::{Grants, Privilege};
use super::restrictions::Restrictions;
use super::{DATABASE, ROLES};
use crate::failure::{Code, Failure};

/// A role's name and database.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoleName {
    /// The name within the database.
    pub role: String,
    /// The database that defines the role.
    pub database: String,
}

/// A user-defined role.
#[derive(Debug, Clone, Default)]
pub struct RoleRecord {
    /// The role's own privileges, without inherited ones.
    pub privileges: Vec<Privilege>,
    /// The roles that this role inherits from directly.
    pub roles: Vec<RoleName>,
    /// The role's own `authenticationRestrictions`, without inherited ones.
    pub restrictions: Restrictions,
}

impl std::fmt::Display for RoleName {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}@{}", self.role, self.database)
    }
}

impl RoleName {
    /// Builds a role name, without checking that the role exists.
    pub fn new(role: &str, database: &str) -> RoleName {
        RoleName {
            role: role.to_owned(),
            database: database.to_owned(),
        }
    }

    /// The `_id` of the role's document.
    pub fn id(&self) -> String {
        format!("{}.{}", self.database, self.role)
    }

    /// Parses `{role, db}`, or a plain name, which means a role of `database`.
    pub fn parse(value: RawBsonRef<'_>, database: &str) -> Result<RoleName, Failure> {
        if let RawBsonRef::String(role) = value {
            return Ok(RoleName::new(role, database));
        }
        let given = values::document("roles", value)?;
        match (given.get("role")?, given.get("db")?) {
            (Some(RawBsonRef::String(role)), Some(RawBsonRef::String(database))) => {
                Ok(RoleName::new(role, database))
            }
            _ => Err(Failure::bad_value(
                "a role is a name, or a document with the strings 'role' and 'db'",
            )),
        }
    }

    /// Parses a `roles` array, in which a plain name means a role of `database`.
    pub fn parse_all(value: RawBsonRef<'_>, database: &str) -> Result<Vec<RoleName>, Failure> {
        let listed = values::array("roles", value)?.into_iter();
        listed
            .map(|role| RoleName::parse(role?, database))
            .collect()
    }

    /// Appends `{role, db}` to the open array.
    pub fn push(&self, fields: &mut DocumentWriter) {
        fields.push_open_document();
        fields.string("role", &self.role);
        fields.string("db", &self.database);
        fields.close();
    }

    /// Whether MongoDB predefines the role.
    pub fn is_built_in(&self) -> bool {
        builtin_roles::grants(&self.role, &self.database).is_some()
    }

    /// Fails if the role does not exist.
    pub fn check(&self, snapshot: &Snapshot) -> Result<(), Failure> {
        // Reject an empty database name: it acts as a wildcard, and would turn `read` into
        // `readAnyDatabase`.
        if self.database.is_empty() {
            return Err(self.not_found());
        }
        match self.is_built_in() || record(snapshot, self)?.is_some() {
            true => Ok(()),
            false => Err(self.not_found()),
        }
    }

    /// The `RoleNotFound` error.
    pub fn not_found(&self) -> Failure {
        Failure::new(
            Code::RoleNotFound,
            format!("Could not find role: {}@{}", self.role, self.database),
        )
    }
}

/// Writes a list of roles.
pub fn write_names(fields: &mut DocumentWriter, name: &str, roles: &[RoleName]) {
    fields.open_array(name);
    roles.iter().for_each(|role| role.push(fields));
    fields.close();
}

/// The document with this `_id` in the users or roles collection.
pub fn stored(
    snapshot: &Snapshot,
    collection: &str,
    id: &str,
) -> Result<Option<RawDocumentBuf>, Failure> {
    let namespace = Namespace::new(DATABASE, collection);
    let Some(collection) = snapshot.collection(&namespace) else {
        return Ok(None);
    };
    let found = snapshot.get(collection.id, RawBsonRef::String(id))?;
    let document = found.map(|bytes| RawDocumentBuf::from_bytes(bytes.to_vec()));
    Ok(document.transpose()?)
}

/// All documents of the users or roles collection.
pub fn all_stored(snapshot: &Snapshot, collection: &str) -> Result<Vec<RawDocumentBuf>, Failure> {
    let namespace = Namespace::new(DATABASE, collection);
    let Some(collection) = snapshot.collection(&namespace) else {
        return Ok(Vec::new());
    };
    let mut all = Vec::new();
    for entry in snapshot.scan(collection.id) {
        all.push(RawDocumentBuf::from_bytes(entry?.1.to_vec())?);
    }
    Ok(all)
}

/// Looks up a user-defined role.
pub fn record(snapshot: &Snapshot, name: &RoleName) -> Result<Option<RoleRecord>, Failure> {
    stored(snapshot, ROLES, &name.id())?
        .map(|document| RoleRecord::parse(&document, &name.database))
        .transpose()
}

impl RoleRecord {
    pub(crate) fn parse(document: &RawDocument, database: &str) -> Result<RoleRecord, Failure> {
        let mut record = RoleRecord {
            restrictions: Restrictions::of_stored(document)?,
            ..RoleRecord::default()
        };
        if let Some(privileges) = document.get("privileges")? {
            record.privileges = Privilege::parse_all(privileges)?;
        }
        if let Some(roles) = document.get("roles")? {
            record.roles = RoleName::parse_all(roles, database)?;
        }
        Ok(record)
    }
}

/// The user-defined roles of `database`, or of all databases if it is `None`.
pub fn made_in(snapshot: &Snapshot, database: Option<&str>) -> Result<Vec<RoleName>, Failure> {
    let mut names = Vec::new();
    for document in all_stored(snapshot, ROLES)? {
        let name = RoleName::new(document.get_str("role")?, document.get_str("db")?);
        if database.is_none_or(|database| database == name.database) {
            names.push(name);
        }
    }
    Ok(names)
}

/// The built-in roles of a database.
pub fn built_in(database: &str) -> Vec<RoleName> {
    let of_admin = OF_ADMIN.iter().filter(|_| database == DATABASE);
    let names = OF_DATABASES.iter().chain(of_admin);
    names.map(|role| RoleName::new(role, database)).collect()
}

/// The privileges of `roles`, including inherited ones, and the transitive closure of the roles.
pub fn resolve(
    snapshot: &Snapshot,
    roles: &[RoleName],
) -> Result<(Grants, Vec<RoleName>), Failure> {
    let (mut grants, mut seen) = (Grants::default(), Vec::new());
    let mut waiting: VecDeque<RoleName> = roles.iter().cloned().collect();
    while let Some(name) = waiting.pop_front() {
        if seen.contains(&name) {
            continue;
        }
        if let Some(built_in) = builtin_roles::grants(&name.role, &name.database) {
            built_in.0.into_iter().for_each(|it| grants.add(it));
        } else if let Some(record) = record(snapshot, &name)? {
            record.privileges.into_iter().for_each(|it| grants.add(it));
            waiting.extend(record.roles);
        }
        seen.push(name);
    }
    Ok((grants, seen))
}

/// The restrictions of each user-defined role among `roles`, including inherited roles.
pub fn restrictions(snapshot: &Snapshot, roles: &[RoleName]) -> Result<Vec<Restrictions>, Failure> {
    let mut lists = Vec::new();
    for name in resolve(snapshot, roles)?.1 {
        lists.extend(record(snapshot, &name)?.map(|record| record.restrictions));
    }
    Ok(lists)
}

/// Parses a role document from a dump.
pub fn imported(document: &RawDocument) -> Result<(RoleName, RoleRecord), Failure> {
    let name = RoleName::new(document.get_str("role")?, document.get_str("db")?);
    let record = RoleRecord::parse(document, &name.database)?;
    Ok((name, record))
}
