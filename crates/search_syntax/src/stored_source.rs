//! `storedSource`: the fields that `returnStoredSource` returns. The index stores nothing for it;
//! the fetched document is projected instead.

use std::collections::BTreeMap;

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::raw::{self, DocumentWriter};

use crate::options::{Result, Setting};

/// Bounds the recursion over paths and documents. No stored document is this deep.
const DEPTH_MAX: usize = 256;

/// A projection that always keeps `_id`.
#[derive(Debug)]
pub struct StoredSource {
    includes: bool,
    paths: Paths,
}

#[derive(Debug, Default)]
struct Paths {
    is_listed: bool,
    children: BTreeMap<String, Paths>,
}

impl Paths {
    /// A dotted field name stands for the path with the same spelling.
    fn below(&self, name: &str) -> Option<&Paths> {
        name.split('.').try_fold(self, |at, it| at.children.get(it))
    }
}

impl StoredSource {
    /// Parses the `storedSource` option. Returns `None` if it is `false`.
    pub fn parse(setting: &Setting<'_>) -> Result<Option<StoredSource>> {
        let mut paths = Paths::default();
        if let RawBsonRef::Boolean(all) = setting.value {
            return Ok(all.then_some(StoredSource {
                includes: false,
                paths,
            }));
        }
        let (mode, list) = setting.options(|it| it.one_of(&["include", "exclude"]))?;
        for path in list.one_or_more(Setting::string)? {
            let names = path.split('.').take(DEPTH_MAX);
            names
                .fold(&mut paths, |at, name| {
                    at.children.entry(name.to_owned()).or_default()
                })
                .is_listed = true;
        }
        // `_id` is always returned.
        let includes = mode == "include";
        paths.children.remove("_id");
        if includes {
            paths
                .children
                .entry("_id".to_owned())
                .or_default()
                .is_listed = true;
        }
        Ok(Some(StoredSource { includes, paths }))
    }

    /// The stored fields of `document`, in their original order.
    pub fn project(&self, document: &RawDocument) -> RawDocumentBuf {
        let mut out = DocumentWriter::new();
        for field in raw::elements(document) {
            self.copy(
                field.name,
                field.value(),
                self.paths.below(field.name),
                0,
                &mut out,
            );
        }
        out.finish()
    }

    /// Writes the projection of `value` to `out`, and returns whether anything was written.
    fn copy(
        &self,
        name: &str,
        value: RawBsonRef<'_>,
        paths: Option<&Paths>,
        depth: usize,
        out: &mut DocumentWriter,
    ) -> bool {
        let is_listed = paths.is_some_and(|paths| paths.is_listed);
        let (Some(paths), Some(container), false) = (
            paths,
            raw::as_container(value),
            is_listed || depth > DEPTH_MAX,
        ) else {
            if is_listed == self.includes {
                out.append(name, value);
            }
            return is_listed == self.includes;
        };
        let begun = out.begin(value.element_type(), name);
        let mut written = 0_usize;
        for field in raw::elements(container) {
            let copied = match value {
                RawBsonRef::Array(_) => self.copy(
                    &written.to_string(),
                    field.value(),
                    Some(paths),
                    depth + 1,
                    out,
                ),
                _ => self.copy(
                    field.name,
                    field.value(),
                    paths.below(field.name),
                    depth + 1,
                    out,
                ),
            };
            written += usize::from(copied);
        }
        out.end(begun);
        true
    }
}
