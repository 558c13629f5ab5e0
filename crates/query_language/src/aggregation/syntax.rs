//! The grammar of pipelines, as typed views of their text, like [`crate::filter::syntax`].
//!
//! This serves the decisions that precede the parse of a request, such as which snapshot it needs
//! and whether it must wait for a search index. A parse can take long and wait for memory, whereas
//! these views only walk the text. Authorization does not rely on them, but on the parser
//! ([`foreign_reads`](super::foreign_reads)).
//!
//! The text must be well-formed BSON, whose nesting limit bounds the recursion. It need not be a
//! valid pipeline: a part of the wrong type is skipped.

use bson::raw::{RawArray, RawBsonRef, RawDocument};
use document::raw;

/// One stage of a pipeline.
#[derive(Debug, Clone, Copy)]
pub enum Stage<'a> {
    /// `$match`, with its filter.
    Match(&'a RawDocument),
    /// `$lookup`, `$graphLookup` or `$unionWith`.
    Join(Join<'a>),
    /// `$facet`, `$rankFusion` or `$scoreFusion`.
    Branches(Branches<'a>),
    /// `$project`, with its specification.
    Project(&'a RawDocument),
    /// `$unset`, with its path or array of paths.
    Unset(RawBsonRef<'a>),
    /// `$documents`.
    Documents,
    /// `$changeStream`.
    ChangeStream,
    /// `$out` or `$merge`.
    Output,
    /// Any other stage, with its name and argument.
    Other(&'a str, RawBsonRef<'a>),
}

/// A stage's read of another collection.
#[derive(Debug, Clone, Copy, Default)]
pub struct Join<'a> {
    /// `None` if `pipeline` generates its own documents.
    pub collection: Option<&'a str>,
    /// The field of `collection` that is compared with values of the input.
    pub field: Option<&'a str>,
    /// The variables of `pipeline`, with their expressions.
    pub variables: Option<&'a RawDocument>,
    /// The stages that run on `collection`.
    pub pipeline: Option<&'a RawArray>,
}

/// The pipelines of one stage that all run on its input or its collection.
#[derive(Debug, Clone, Copy)]
pub struct Branches<'a>(&'a RawDocument);

/// The stages of `pipeline`, in order.
pub fn stages(pipeline: &RawArray) -> impl Iterator<Item = Stage<'_>> {
    raw::members(pipeline).filter_map(|member| Stage::of(member.as_document()?))
}

/// Adds the collections that the joins of `pipeline` name, at any depth.
pub fn add_joined(pipeline: &RawArray, names: &mut Vec<String>) {
    for stage in stages(pipeline) {
        match stage {
            Stage::Join(join) => {
                names.extend(join.collection.map(str::to_owned));
                if let Some(inner) = join.pipeline {
                    add_joined(inner, names);
                }
            }
            Stage::Branches(branches) => {
                branches.iter().for_each(|inner| add_joined(inner, names));
            }
            _ => {}
        }
    }
}

impl<'a> Stage<'a> {
    /// `None` if `text` has no field.
    pub fn of(text: &'a RawDocument) -> Option<Stage<'a>> {
        let stage = raw::elements(text).next()?;
        let (name, argument) = (stage.name, stage.value());
        Some(Stage::known(name, argument).unwrap_or(Stage::Other(name, argument)))
    }

    /// The filter of a `$match`.
    pub fn filter(self) -> Option<&'a RawDocument> {
        match self {
            Stage::Match(filter) => Some(filter),
            _ => None,
        }
    }

    fn known(name: &str, argument: RawBsonRef<'a>) -> Option<Stage<'a>> {
        let options = argument.as_document();
        Some(match name {
            "$match" => Stage::Match(options?),
            "$unionWith" if options.is_none() => Stage::Join(Join {
                collection: Some(argument.as_str()?),
                ..Join::default()
            }),
            "$lookup" | "$graphLookup" | "$unionWith" => Stage::Join(Join::of(options?)),
            "$project" => Stage::Project(options?),
            "$unset" => Stage::Unset(argument),
            "$documents" => Stage::Documents,
            "$changeStream" => Stage::ChangeStream,
            "$out" | "$merge" => Stage::Output,
            "$facet" => Stage::Branches(Branches(options?)),
            "$rankFusion" | "$scoreFusion" => {
                let input = raw::field(options?, "input")?.as_document()?;
                Stage::Branches(Branches(raw::field(input, "pipelines")?.as_document()?))
            }
            _ => return None,
        })
    }
}

impl<'a> Join<'a> {
    fn of(options: &'a RawDocument) -> Join<'a> {
        let mut join = Join::default();
        for option in raw::elements(options) {
            match option.name {
                "from" | "coll" => join.collection = option.value().as_str(),
                "foreignField" | "connectToField" => join.field = option.value().as_str(),
                "let" => join.variables = option.value().as_document(),
                "pipeline" => join.pipeline = option.value().as_array(),
                _ => {}
            }
        }
        join
    }
}

impl<'a> Branches<'a> {
    /// The pipelines, in order.
    pub fn iter(self) -> impl Iterator<Item = &'a RawArray> {
        raw::elements(self.0).filter_map(|branch| branch.value().as_array())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bson::{RawArrayBuf, rawdoc};

    use super::*;
    use crate::Context;
    use crate::aggregation::foreign_reads;

    #[test]
    fn the_text_names_the_same_collections_as_the_parser() {
        let graph = rawdoc! { "$graphLookup": {
            "from": "a", "startWith": [{ "$literal": { "$unionWith": "no stage" } }],
            "connectFromField": "x", "connectToField": "y", "as": "z",
        } };
        let generated = rawdoc! { "$lookup": {
            "pipeline": [{ "$documents": [{}] }, { "$unionWith": "b" }], "as": "z",
        } };
        let nested = rawdoc! { "$unionWith": { "coll": "c", "pipeline": [
            { "$lookup": { "from": "d", "localField": "x", "foreignField": "y", "as": "z" } },
        ] } };
        let facet = rawdoc! { "$facet": { "from": [generated], "input": [nested] } };
        let pipeline = RawArrayBuf::from_iter([graph, facet]);
        let mut names = Vec::new();
        add_joined(&pipeline, &mut names);
        assert_eq!(names, ["a", "b", "c", "d"]);
        assert_eq!(
            foreign_reads(&pipeline, &Context::checking()),
            Ok(BTreeSet::from_iter(names))
        );
    }
}
