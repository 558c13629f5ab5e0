//! The definition of a vector index: its vector fields, filter fields and stored source.
//!
//! With `nestedRoot`, the documents in the array at that path are indexed separately. A field below
//! the root belongs to one such *child*, so that a filter can select some vectors of a document.

mod mappings;

use std::collections::BTreeSet;

use bson::raw::RawDocument;
use document::DocumentError;
use search_syntax::{Options, Setting, StoredSource, invalid, unsupported};
use vector_index::{Similarity, Vector};

use crate::{path, vector};

/// The maximum number of children indexed per document. Each nested vector costs a graph search,
/// and the indexing of a document cannot be interrupted.
const CHILDREN_MAX: usize = 10_000;

/// The maximum number of vector and filter fields, each of which is looked up in every document.
const FIELDS_MAX: usize = 1000;

/// A valid definition, with at least one vector field.
#[derive(Debug, Default)]
pub struct Definition {
    pub(crate) vectors: Vec<VectorField>,
    pub(crate) filters: Vec<FilterField>,
    pub(crate) stored_source: Option<StoredSource>,
    nested_root: Option<String>,
    /// The number of vector and filter fields listed in the definition, including repeated paths.
    listed_fields: usize,
}

/// Whether a field belongs to the document or to each of its children.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    Document,
    Child,
}

#[derive(Debug, Clone)]
pub struct FieldPath {
    /// The path from the top of the document.
    pub full: String,
    pub level: Level,
    /// The path from the document or child, according to `level`.
    pub relative: String,
}

#[derive(Debug)]
pub struct VectorField {
    pub path: FieldPath,
    pub graph: vector_index::Options,
    /// `indexingMethod: "flat"`: a query compares all vectors.
    pub is_flat: bool,
    /// `quantization: "binary"`: this field is the first to get one-bit codes.
    pub is_binary: bool,
}

#[derive(Debug)]
pub struct FilterField {
    pub path: FieldPath,
    /// Whether strings are compared in lower case.
    pub is_lowercase: bool,
}

impl Definition {
    /// Parses the definition of an index of type `vectorSearch`.
    pub fn parse(definition: &RawDocument) -> Result<Definition, DocumentError> {
        let parsed = Setting::root("definition", definition).options(Definition::read)?;
        if let Some(root) = &parsed.nested_root
            && !(parsed.vectors.iter()).any(|field| field.path.level == Level::Child)
        {
            const COMMAND_FAILED: i32 = 125;
            let message = format!("nestedRoot \"{root}\" is not a parent of any vector field");
            return Err(DocumentError::location(COMMAND_FAILED, message));
        }
        Ok(parsed)
    }

    /// The top-level fields that the index reads. Always `Some`; the `Option` matches the text
    /// index, where `None` means all fields.
    pub fn top_level_fields(&self) -> Option<BTreeSet<String>> {
        let vectors = self.vectors.iter().map(|field| &field.path.full);
        let paths = vectors.chain(self.filters.iter().map(|field| &field.path.full));
        let names = paths.filter_map(|path| path.split('.').next());
        Some(names.map(str::to_owned).collect())
    }

    /// The documents at `nestedRoot` that are searched.
    pub(crate) fn children<'d>(&self, document: &'d RawDocument) -> Vec<&'d RawDocument> {
        let mut children = Vec::new();
        if let Some(root) = &self.nested_root {
            path::each_value(document, root, |it| {
                if children.len() < CHILDREN_MAX {
                    children.extend(it.as_document());
                }
            });
        }
        children
    }

    fn read(options: &mut Options<'_>) -> Result<Definition, DocumentError> {
        // `numPartitions` is validated but ignored: it only distributes an index over MongoDB's
        // search nodes.
        options.integer("numPartitions", 1..=4, 1)?;
        let stored_source = options.optional("storedSource", |setting| {
            if setting.value.as_bool() == Some(true) {
                let problem = "cannot be true in a vector index; use \"include\" or \"exclude\"";
                return Err(setting.error(problem));
            }
            StoredSource::parse(setting)
        })?;
        let mut parsed = Definition {
            stored_source: stored_source.flatten(),
            nested_root: options.optional("nestedRoot", Setting::string)?,
            ..Definition::default()
        };
        let fields = options.required("fields")?;
        fields.array(|field| field.options(|field| parsed.add_field(field)))?;
        if parsed.vectors.is_empty() {
            return Err(fields.error("must contain a field of type vector"));
        }
        Ok(parsed)
    }

    fn add_field(&mut self, field: &mut Options<'_>) -> Result<(), DocumentError> {
        let path = field.required("path")?.string()?;
        let field_type = field.required("type")?;
        match field_type.string()?.as_str() {
            "vector" => {
                let path = self.field_path(&path)?;
                self.add_vector(VectorField::parse(path, field, "numDimensions")?)
            }
            "filter" => self.add_filter(&path, false),
            kind @ ("autoEmbed" | "text") => Err(unsupported(format_args!(
                "automated embedding (field type \"{kind}\")"
            ))),
            kind => Err(field_type.error(format!("must be vector or filter, not \"{kind}\""))),
        }
    }

    fn add_vector(&mut self, field: VectorField) -> Result<(), DocumentError> {
        let path = &field.path.full;
        if self.vectors.iter().any(|other| other.path.full == *path) {
            return Err(invalid(format!("vector field \"{path}\" is defined twice")));
        }
        self.vectors.push(field);
        self.count_field()
    }

    fn add_filter(&mut self, path: &str, is_lowercase: bool) -> Result<(), DocumentError> {
        self.count_field()?;
        // Mappings list a path once for each of its types.
        if let Some(known) = self.filters.iter_mut().find(|it| it.path.full == path) {
            known.is_lowercase |= is_lowercase;
            return Ok(());
        }
        let path = self.field_path(path)?;
        self.filters.push(FilterField { path, is_lowercase });
        Ok(())
    }

    fn count_field(&mut self) -> Result<(), DocumentError> {
        self.listed_fields += 1;
        if self.listed_fields > FIELDS_MAX {
            return Err(invalid(format!(
                "an index can have at most {FIELDS_MAX} vector and filter fields"
            )));
        }
        Ok(())
    }

    fn field_path(&self, path: &str) -> Result<FieldPath, DocumentError> {
        if path.split('.').any(str::is_empty) {
            return Err(invalid(format!("path \"{path}\" has an empty field name")));
        }
        let root = self.nested_root.as_deref();
        let below_root = root.and_then(|root| path.strip_prefix(root)?.strip_prefix('.'));
        Ok(FieldPath {
            full: path.to_owned(),
            level: below_root.map_or(Level::Document, |_| Level::Child),
            relative: below_root.unwrap_or(path).to_owned(),
        })
    }
}

impl VectorField {
    /// The usable vector of a document or child, according to the field's level.
    pub fn read(&self, row: &RawDocument) -> Option<Vector> {
        let value = path::single_value(row, &self.path.relative)?;
        vector::of_document(value, self.graph.dimensions, self.graph.similarity)
    }

    fn parse(
        path: FieldPath,
        field: &mut Options<'_>,
        dimensions_name: &str,
    ) -> Result<VectorField, DocumentError> {
        const SIMILARITIES: &[(&str, Similarity)] = &[
            ("cosine", Similarity::Cosine),
            ("dotProduct", Similarity::DotProduct),
            ("euclidean", Similarity::Euclidean),
        ];
        let length = field.required(dimensions_name)?;
        let dimensions = length.integer(1..=vector_index::DIMENSIONS_MAX as u32)? as usize;
        let similarity = field.required("similarity")?.choice(SIMILARITIES)?;
        // Scores are exact with any quantization, so "none" has int8 codes too.
        let quantizations = [("none", false), ("scalar", false), ("binary", true)];
        let is_binary = field.choice("quantization", &quantizations)?;
        if is_binary && !dimensions.is_multiple_of(8) {
            let problem = "must be a multiple of 8 for binary quantization";
            return Err(length.error(problem));
        }
        let is_flat = field.choice("indexingMethod", &[("hnsw", false), ("flat", true)])?;
        let (mut max_edges, mut edge_candidates) = (16, 100);
        if let Some(hnsw) = field.get("hnswOptions") {
            if is_flat {
                return Err(hnsw.error("requires the indexing method hnsw"));
            }
            hnsw.options(|hnsw| {
                max_edges = hnsw.integer("maxEdges", 16..=64, max_edges)?;
                edge_candidates = hnsw.integer("numEdgeCandidates", 100..=3200, edge_candidates)?;
                Ok(())
            })?;
        }
        let graph = vector_index::Options {
            dimensions,
            similarity,
            max_edges: max_edges as usize,
            edge_candidates: edge_candidates as usize,
        };
        Ok(VectorField {
            is_binary,
            path,
            graph,
            is_flat,
        })
    }
}
