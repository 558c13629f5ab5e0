//! View resolution, and the checks for cycles and nesting depth.

use std::collections::{BTreeMap, BTreeSet};

use bson::{RawArrayBuf, RawBsonRef, RawDocument};

use super::{Catalog, Namespace, View};
use crate::CommandError;
use crate::limits::VIEW_DEPTH_MAX;

impl Catalog {
    /// The underlying collection of a view and the combined pipeline that produces the view's
    /// documents; `None` if `namespace` is not a view.
    pub fn resolve_view(
        &self,
        namespace: &Namespace,
    ) -> Result<Option<(Namespace, RawArrayBuf)>, CommandError> {
        let mut behind = namespace.clone();
        let mut pipelines: Vec<&RawArrayBuf> = Vec::new();
        while let Some(view) = self.view(&behind) {
            if pipelines.len() == VIEW_DEPTH_MAX {
                return Err(CommandError::ViewTooDeep);
            }
            pipelines.push(&view.pipeline);
            behind.collection.clone_from(&view.on);
        }
        if pipelines.is_empty() {
            return Ok(None);
        }
        let mut whole = RawArrayBuf::new();
        for stage in pipelines
            .iter()
            .rev()
            .flat_map(|pipeline| pipeline.into_iter())
        {
            whole.push(stage.map_err(document::DocumentError::from)?);
        }
        Ok(Some((behind, whole)))
    }

    fn view(&self, namespace: &Namespace) -> Option<&View> {
        self.collection(namespace)?.rules.view.as_ref()
    }

    /// Rejects a view that would form a cycle or exceed the depth limit.
    pub(crate) fn check_view(
        &self,
        namespace: &Namespace,
        view: &View,
    ) -> Result<(), CommandError> {
        let mut walk = Walk {
            catalog: self,
            target: namespace,
            way: vec![namespace.to_string()],
            seen: BTreeSet::new(),
        };
        walk.follow(view)
    }

    /// Validates a view before it is proposed: rejects it if it would form a cycle, or make any
    /// view exceed the depth limit. Apply checks only the view's sources, not the views that depend
    /// on it.
    pub fn check_views_with(&self, namespace: &Namespace, view: &View) -> Result<(), CommandError> {
        self.check_view(namespace, view)?;
        let mut read_by: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for reader in self.views_of(&namespace.database) {
            if let Some(other) = &reader.rules.view
                && reader.namespace != *namespace
            {
                for name in reads(other) {
                    let readers = read_by.entry(name).or_default();
                    readers.push(&reader.namespace.collection);
                }
            }
        }
        // Breadth-first over the dependent views; this terminates because there are no cycles.
        let mut depth = self.depth(&namespace.database, view);
        let mut level = BTreeSet::from([namespace.collection.as_str()]);
        while !level.is_empty() {
            if depth > VIEW_DEPTH_MAX {
                return Err(CommandError::ViewTooDeep);
            }
            let readers = level.iter().filter_map(|name| read_by.get(*name));
            level = readers.flatten().copied().collect();
            depth += 1;
        }
        Ok(())
    }

    /// The nesting depth of `view`, including itself.
    fn depth(&self, database: &str, view: &View) -> usize {
        let mut depth = 0;
        let mut level = BTreeSet::from_iter(reads(view));
        while !level.is_empty() && depth <= VIEW_DEPTH_MAX {
            let views = level
                .iter()
                .filter_map(|name| self.view(&Namespace::new(database, name.as_str())));
            level = views.flat_map(reads).collect();
            depth += 1;
        }
        depth
    }
}

struct Walk<'a> {
    catalog: &'a Catalog,
    target: &'a Namespace,
    way: Vec<String>,
    seen: BTreeSet<String>,
}

impl Walk<'_> {
    fn follow(&mut self, view: &View) -> Result<(), CommandError> {
        for collection in reads(view) {
            let namespace = Namespace::new(&self.target.database, collection);
            self.way.push(namespace.to_string());
            if namespace == *self.target {
                return Err(CommandError::ViewCycle {
                    namespaces: self.way.join(" => "),
                });
            }
            if self.way.len() > VIEW_DEPTH_MAX + 1 {
                return Err(CommandError::ViewTooDeep);
            }
            if let Some(next) = self.catalog.view(&namespace)
                && self.seen.insert(namespace.collection.clone())
            {
                let next = next.clone();
                self.follow(&next)?;
            }
            self.way.pop();
        }
        Ok(())
    }
}

/// The collections that a view reads: its source, and those that its stages join or union.
///
/// Apply rejects a view by this list, so it must never change. Unlike the parser's, it includes the
/// names in literals, and does not depend on which stages a release can parse.
fn reads(view: &View) -> Vec<String> {
    let mut names = vec![view.on.clone()];
    collect_from_array(&view.pipeline, &mut names);
    names
}

fn collect_from_array(array: &bson::RawArray, names: &mut Vec<String>) {
    for member in array.into_iter().map_while(Result::ok) {
        collect_from_value(member, names);
    }
}

fn collect_from_value(value: RawBsonRef<'_>, names: &mut Vec<String>) {
    match value {
        RawBsonRef::Array(array) => collect_from_array(array, names),
        RawBsonRef::Document(document) => collect_from_document(document, names),
        _ => {}
    }
}

fn collect_from_document(document: &RawDocument, names: &mut Vec<String>) {
    for (name, value) in document.iter().map_while(Result::ok) {
        let named = match (name.as_str(), value) {
            ("$lookup" | "$graphLookup", RawBsonRef::Document(stage)) => stage.get("from"),
            ("$unionWith", RawBsonRef::Document(stage)) => stage.get("coll"),
            ("$unionWith", text) => Ok(Some(text)),
            _ => Ok(None),
        };
        if let Ok(Some(RawBsonRef::String(named))) = named {
            names.push(named.to_owned());
        }
        collect_from_value(value, names);
    }
}
