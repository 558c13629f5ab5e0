//! Privileges (actions on resources): those that roles grant, and those that commands require.

use bson::raw::{RawBsonRef, RawDocument};
use database::values;
use document::raw::DocumentWriter;
use state_machine::Namespace;

use super::actions;
use super::actions::Actions;
use crate::failure::{Code, Failure};
use crate::request::unknown_field;

/// The resource that a privilege applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resource {
    /// `anyResource`.
    Any,
    /// `{cluster: true}`.
    Cluster,
    /// Collections, by database and name. An empty string is a wildcard, but does not match
    /// `system.` collections, which must be named.
    Collections {
        /// The database pattern.
        database: String,
        /// The collection pattern.
        collection: String,
    },
}

/// The resource that a command accesses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// The cluster as a whole.
    Cluster,
    /// Every database except `local` and `config`.
    AnyDatabase,
    /// The database as a whole.
    Database(String),
    /// One collection.
    Collection {
        /// The collection's database.
        database: String,
        /// The collection's name.
        collection: String,
    },
}

/// Actions granted on a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Privilege {
    /// Where the actions are allowed.
    pub resource: Resource,
    /// The allowed actions.
    pub actions: Actions,
}

/// The condition that a user's privileges must meet for a command to run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Need {
    /// The user has all these actions on the target.
    Holds(Target, Actions),
    /// The user cannot read this collection, so data placed there is not disclosed to the user.
    CannotRead(Target),
    /// The user cannot read any view that this database has or could have.
    CannotReadViews(String),
    /// Every condition is met.
    All(Vec<Need>),
    /// At least one condition is met.
    Any(Vec<Need>),
}

impl Need {
    /// Met by every authenticated user.
    pub const LOGIN: Need = Need::All(Vec::new());

    /// Requires `actions` on the cluster.
    pub fn cluster(actions: Actions) -> Need {
        Need::Holds(Target::Cluster, actions)
    }

    /// Requires `actions` on [`Target::AnyDatabase`].
    pub fn any_database(actions: Actions) -> Need {
        Need::Holds(Target::AnyDatabase, actions)
    }

    /// Requires `actions` on a whole database.
    pub fn database(database: &str, actions: Actions) -> Need {
        Need::Holds(Target::Database(database.to_owned()), actions)
    }

    /// Requires `actions` on a collection.
    pub fn collection(namespace: &Namespace, actions: Actions) -> Need {
        Need::Holds(
            Target::collection(&namespace.database, &namespace.collection),
            actions,
        )
    }

    /// Requires `find` on a collection.
    pub fn read(namespace: &Namespace) -> Need {
        Need::collection(namespace, actions!("find"))
    }

    /// Requires that the user cannot read a collection; see [`Need::CannotRead`].
    pub fn cannot_read(namespace: &Namespace) -> Need {
        Need::CannotRead(Target::collection(
            &namespace.database,
            &namespace.collection,
        ))
    }

    /// Requires every one of `needs`.
    pub fn all(needs: impl IntoIterator<Item = Need>) -> Need {
        Need::All(needs.into_iter().collect())
    }

    /// Requires both this condition and `other`.
    pub fn and(self, other: Need) -> Need {
        Need::All(vec![self, other])
    }

    /// Requires this condition or `other`.
    pub fn or(self, other: Need) -> Need {
        Need::Any(vec![self, other])
    }
}

impl Target {
    /// One collection.
    pub fn collection(database: &str, collection: &str) -> Target {
        Target::Collection {
            database: database.to_owned(),
            collection: collection.to_owned(),
        }
    }
}

/// Whether the pattern `database` matches `asked`. An empty pattern matches every database except
/// `local` and `config`.
fn is_in(database: &str, asked: &str) -> bool {
    database == asked || (database.is_empty() && !matches!(asked, "local" | "config"))
}

impl Resource {
    pub(crate) fn database(database: &str) -> Resource {
        Resource::Collections {
            database: database.to_owned(),
            collection: String::new(),
        }
    }

    pub(crate) fn collection(database: &str, collection: &str) -> Resource {
        Resource::Collections {
            database: database.to_owned(),
            collection: collection.to_owned(),
        }
    }

    fn covers(&self, target: &Target) -> bool {
        match (self, target) {
            (Resource::Any, _) | (Resource::Cluster, Target::Cluster) => true,
            (
                Resource::Collections {
                    database,
                    collection,
                },
                Target::Collection {
                    database: asked_database,
                    collection: asked,
                },
            ) => {
                if collection.is_empty() {
                    is_in(database, asked_database) && !asked.starts_with("system.")
                } else {
                    // A collection name without a database also matches in `local` and `config`.
                    collection == asked && (database.is_empty() || database == asked_database)
                }
            }
            (_, Target::AnyDatabase) => *self == Resource::database(""),
            (
                Resource::Collections {
                    database,
                    collection,
                },
                Target::Database(asked),
            ) => collection.is_empty() && is_in(database, asked),
            _ => false,
        }
    }

    fn may_cover_view_in(&self, database: &str) -> bool {
        match self {
            Resource::Any => true,
            Resource::Cluster => false,
            // A view's name cannot start with `system.`.
            Resource::Collections { collection, .. } => {
                !collection.starts_with("system.")
                    && self.covers(&Target::collection(database, collection))
            }
        }
    }

    pub(crate) fn parse(resource: &RawDocument) -> Result<Resource, Failure> {
        let (mut database, mut collection) = (None, None);
        for element in resource {
            let (name, value) = element?;
            match name.as_str() {
                "db" => database = Some(values::string("resource.db", value)?.to_owned()),
                "collection" => {
                    collection = Some(values::string("resource.collection", value)?.to_owned());
                }
                "cluster" if values::boolean("resource.cluster", value)? => {
                    return Ok(Resource::Cluster);
                }
                "anyResource" if values::boolean("resource.anyResource", value)? => {
                    return Ok(Resource::Any);
                }
                other => return Err(unknown_field("resource", other)),
            }
        }
        match (database, collection) {
            (Some(database), Some(collection)) => Ok(Resource::Collections {
                database,
                collection,
            }),
            _ => Err(Failure::new(
                Code::FailedToParse,
                "resource pattern must contain 'db' and 'collection', or 'cluster: true', or 'anyResource: true'",
            )),
        }
    }

    fn write(&self, fields: &mut DocumentWriter) {
        fields.open_document("resource");
        match self {
            Resource::Any => fields.bool("anyResource", true),
            Resource::Cluster => fields.bool("cluster", true),
            Resource::Collections {
                database,
                collection,
            } => {
                fields.string("db", database);
                fields.string("collection", collection);
            }
        }
        fields.close();
    }
}

impl Privilege {
    /// Parses `{resource, actions}`.
    pub fn parse(privilege: &RawDocument) -> Result<Privilege, Failure> {
        let (mut resource, mut actions) = (None, Actions::default());
        for element in privilege {
            let (name, value) = element?;
            match name.as_str() {
                "resource" => {
                    let given = values::document("privileges.resource", value)?;
                    resource = Some(Resource::parse(given)?);
                }
                "actions" => {
                    let mut names = Vec::new();
                    for name in values::array("privileges.actions", value)? {
                        names.push(values::string("privileges.actions", name?)?);
                    }
                    actions = Actions::parse(names.into_iter())?;
                }
                other => return Err(unknown_field("privileges", other)),
            }
        }
        let resource = resource
            .ok_or_else(|| Failure::new(Code::FailedToParse, "a privilege needs a 'resource'"))?;
        Ok(Privilege { resource, actions })
    }

    /// Parses an array of privileges.
    pub fn parse_all(value: RawBsonRef<'_>) -> Result<Vec<Privilege>, Failure> {
        let listed = values::documents("privileges", value)?;
        listed.into_iter().map(Privilege::parse).collect()
    }

    /// Appends `{resource, actions}` to the open array.
    pub fn push(&self, fields: &mut DocumentWriter) {
        fields.push_open_document();
        self.resource.write(fields);
        fields.open_array("actions");
        self.actions
            .names()
            .for_each(|name| fields.push_string(name));
        fields.close();
        fields.close();
    }
}

/// The effective privileges of a user or role.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Grants(pub Vec<Privilege>);

impl Grants {
    /// Whether the privileges meet `need`.
    pub fn allow(&self, need: &Need) -> bool {
        match need {
            Need::Holds(target, actions) => self.hold(target, *actions),
            Need::CannotRead(target) => !self.hold(target, actions!("find")),
            Need::CannotReadViews(database) => !self.0.iter().any(|privilege| {
                privilege.actions.hold(actions!("find"))
                    && privilege.resource.may_cover_view_in(database)
            }),
            Need::All(needs) => needs.iter().all(|need| self.allow(need)),
            Need::Any(needs) => needs.iter().any(|need| self.allow(need)),
        }
    }

    fn hold(&self, target: &Target, actions: Actions) -> bool {
        // Several privileges may together grant what is needed.
        let granted = self.0.iter().filter(|it| it.resource.covers(target));
        let granted = granted.fold(Actions::default(), |all, it| all.and(it.actions));
        granted.hold(actions)
    }

    /// Whether any privilege applies to `database` or one of its collections.
    pub fn touch(&self, database: &str) -> bool {
        self.0.iter().any(|privilege| match &privilege.resource {
            Resource::Any => true,
            Resource::Cluster => false,
            Resource::Collections { database: own, .. } => is_in(own, database),
        })
    }

    /// Whether any privilege applies to the collection.
    pub fn touch_collection(&self, namespace: &Namespace) -> bool {
        let target = Target::collection(&namespace.database, &namespace.collection);
        self.0
            .iter()
            .any(|privilege| privilege.resource.covers(&target))
    }

    /// Adds a privilege, merging it with an existing one on the same resource.
    pub fn add(&mut self, privilege: Privilege) {
        let same = self
            .0
            .iter_mut()
            .find(|it| it.resource == privilege.resource);
        match same {
            Some(same) => same.actions = same.actions.and(privilege.actions),
            None => self.0.push(privilege),
        }
    }
}

/// Writes a list of privileges.
pub fn write_privileges(fields: &mut DocumentWriter, name: &str, all: &[Privilege]) {
    fields.open_array(name);
    all.iter().for_each(|privilege| privilege.push(fields));
    fields.close();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(resource: Resource, target: Target) -> bool {
        let actions = Actions::of(&["find"]);
        let grants = Grants(vec![Privilege { resource, actions }]);
        grants.allow(&Need::Holds(target, actions))
    }

    #[test]
    fn an_empty_collection_name_matches_all_but_system_collections() {
        let shop = || Resource::database("shop");
        assert!(allows(shop(), Target::collection("shop", "orders")));
        assert!(!allows(shop(), Target::collection("shop", "system.views")));
        assert!(!allows(shop(), Target::collection("other", "orders")));
        assert!(allows(shop(), Target::Database("shop".to_owned())));
        assert!(!allows(shop(), Target::Cluster));
        let one = || Resource::collection("shop", "orders");
        assert!(!allows(one(), Target::Database("shop".to_owned())));
        assert!(allows(
            Resource::collection("", "log"),
            Target::collection("x", "log")
        ));
        assert!(allows(
            Resource::Any,
            Target::collection("admin", "system.users")
        ));
    }
}
