//! Looks up many paths of a document in one pass, for the sources and destinations of `$rename`.

use std::collections::BTreeMap;

use bson::raw::{RawBsonRef, RawDocument};
use document::path::array_position;
use document::raw;

/// The paths that an update needs to look up, as a trie of their components.
#[derive(Debug, Clone, Default)]
pub(super) struct RequestedPaths {
    names: BTreeMap<String, RequestedPath>,
}

#[derive(Debug, Clone, Default)]
struct RequestedPath {
    /// The full path, if one ends at this node.
    path: Option<String>,
    below: RequestedPaths,
}

/// The result of looking up a path in a document.
#[derive(Debug, Clone, Copy)]
pub(super) enum Place<'a> {
    Value(RawBsonRef<'a>),
    Missing,
    /// The path enters the array with this name.
    InArray(&'a str),
}

/// Why a path that meets a scalar or an array has no value.
#[derive(Debug, Clone, Copy)]
pub(super) enum Gap<'a> {
    /// A field or position below an array does not exist.
    Absent,
    /// The field with this name and value cannot contain the next component.
    NotViable(&'a str, RawBsonRef<'a>),
}

/// The lookup results of all requested paths.
#[derive(Debug, Default)]
pub(super) struct Places<'a> {
    found: BTreeMap<&'a str, Place<'a>>,
    gaps: BTreeMap<&'a str, Gap<'a>>,
}

impl RequestedPaths {
    pub fn add(&mut self, path: &str) {
        let mut level = self;
        let mut names = path.split('.').peekable();
        while let Some(name) = names.next() {
            let requested = level.names.entry(name.to_owned()).or_default();
            if names.peek().is_none() {
                requested.path = Some(path.to_owned());
                return;
            }
            level = &mut requested.below;
        }
    }

    /// Looks the paths up in `document`.
    pub fn find<'a>(&'a self, document: &'a RawDocument) -> Places<'a> {
        let mut places = Places::default();
        self.collect(document, &mut places);
        places
    }

    /// Records the values of the paths in `document`, whose nesting bounds the recursion.
    fn collect<'a>(&'a self, document: &'a RawDocument, places: &mut Places<'a>) {
        // Of duplicate field names, the first is used.
        let mut open: BTreeMap<&str, &'a RequestedPath> = self
            .names
            .iter()
            .map(|(name, requested)| (name.as_str(), requested))
            .collect();
        let mut elements = raw::elements(document);
        while !open.is_empty()
            && let Some(element) = elements.next()
        {
            let Some(requested) = open.remove(element.name) else {
                continue;
            };
            let value = element.value();
            if let Some(path) = &requested.path {
                places.found.insert(path, Place::Value(value));
            }
            match value {
                RawBsonRef::Document(embedded) => requested.below.collect(embedded, places),
                RawBsonRef::Array(_) => {
                    requested.below.note_array(element.name, places);
                    requested.below.find_gaps(element.name, value, places);
                }
                _ => requested.below.find_gaps(element.name, value, places),
            }
        }
    }

    /// Records why the paths below the field `name`, a scalar or an array, have no value. Arrays
    /// are entered by position only.
    fn find_gaps<'a>(&'a self, name: &'a str, value: RawBsonRef<'a>, places: &mut Places<'a>) {
        let mut open: BTreeMap<&str, _> = (self.names.iter())
            .map(|(name, requested)| (name.as_str(), requested))
            .collect();
        let mut elements = raw::as_container(value).into_iter().flat_map(raw::elements);
        while !open.is_empty()
            && let Some(element) = elements.next()
        {
            if let Some(requested) = open.remove(element.name) {
                requested
                    .below
                    .find_gaps(element.name, element.value(), places);
            }
        }
        for (component, requested) in open {
            let gap = match value {
                RawBsonRef::Document(_) => Gap::Absent,
                RawBsonRef::Array(_) if array_position(component).is_some() => Gap::Absent,
                _ => Gap::NotViable(name, value),
            };
            requested.note_gap(gap, places);
        }
    }

    fn note_array<'a>(&'a self, array: &'a str, places: &mut Places<'a>) {
        for requested in self.names.values() {
            if let Some(path) = &requested.path {
                places.found.insert(path, Place::InArray(array));
            }
            requested.below.note_array(array, places);
        }
    }
}

impl RequestedPath {
    fn note_gap<'a>(&'a self, gap: Gap<'a>, places: &mut Places<'a>) {
        if let Some(path) = &self.path {
            places.gaps.insert(path, gap);
        }
        for requested in self.below.names.values() {
            requested.note_gap(gap, places);
        }
    }
}

impl<'a> Places<'a> {
    pub fn gap(&self, path: &str) -> Option<Gap<'a>> {
        self.gaps.get(path).copied()
    }

    pub fn at(&self, path: &str) -> Place<'a> {
        self.found.get(path).copied().unwrap_or(Place::Missing)
    }
}
