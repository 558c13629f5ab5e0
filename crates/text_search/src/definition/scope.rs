//! Scopes: the root documents, and the children at each `embeddedDocuments` path. Each scope has its
//! own rows, fields and [`Definition`]. A row directly follows those of its descendants.
//!
//! The names of a scope's fields start with its parent's prefix, two NULs, its relative path and a
//! NUL. They depend on no other mapping, so an index stays usable while other fields are remapped.

use std::borrow::Cow;

use super::{Definition, FieldType, Mappings};

/// The field in which a row has the number of its descendants. A root without any lacks it.
pub(crate) const DESCENDANTS: &str = "\0";
/// Names below this are [`DESCENDANTS`] or belong to inner scopes, and are hidden from paths.
pub(crate) const VISIBLE_NAME_MIN: &str = "\0\x01";

/// Both prefixes are empty for the root.
#[derive(Debug, Default)]
pub(crate) struct Scope {
    /// The path of the children, and a dot.
    pub path_prefix: String,
    pub name_prefix: String,
    pub has_children: bool,
}

impl Scope {
    pub fn is_root(&self) -> bool {
        self.name_prefix.is_empty()
    }

    /// The name that one of its fields has in a segment.
    pub fn stored_name<'n>(&self, name: &'n str) -> Cow<'n, str> {
        if self.is_root() {
            name.into()
        } else {
            [&self.name_prefix, name].concat().into()
        }
    }

    /// Sets the scopes below `mappings`, which are at `prefix` within this scope.
    pub(super) fn locate_children(&mut self, mappings: &mut Mappings, prefix: &str) {
        for (name, types) in &mut mappings.fields {
            for field_type in types {
                match field_type {
                    FieldType::Document(inner) => {
                        self.locate_children(inner, &format!("{prefix}{name}."))
                    }
                    FieldType::Embedded(child) => {
                        self.has_children = true;
                        child.scope.path_prefix = format!("{}{prefix}{name}.", self.path_prefix);
                        child.scope.name_prefix =
                            format!("{}\0\0{prefix}{name}\0", self.name_prefix);
                        child.scope.locate_children(&mut child.mappings, "");
                    }
                    _ => {}
                }
            }
        }
    }
}

impl Definition {
    /// The definition of the children at `path`, at any depth below this scope.
    pub(crate) fn embedded(&self, path: &str) -> Option<&Definition> {
        self.mappings
            .embedded(path.strip_prefix(&self.scope.path_prefix)?)
    }
}

impl Mappings {
    fn embedded(&self, path: &str) -> Option<&Definition> {
        if let Some(types) = self.fields.get(path) {
            return types.iter().find_map(FieldType::as_embedded);
        }
        let (name, rest) = path.split_once('.')?;
        self.fields.get(name)?.iter().find_map(|it| {
            let inner = it.as_embedded().map(|child| &child.mappings);
            inner.or(it.as_document())?.embedded(rest)
        })
    }
}
