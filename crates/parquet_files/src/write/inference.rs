//! Infers a schema that fits every observed document, in bounded memory.
//!
//! A field's inferred type, its `Shape`, only ever widens. The widest shape is JSON text, which
//! fits any value. The root document cannot become JSON, so the top-level fields that cannot have a
//! column of their own share one JSON column instead.

use std::collections::HashMap;

use bson::error::Result;
use bson::{RawBsonRef, RawDocument};

use super::limits::{
    COLUMNS_MAX, DEPTH_MAX, LIST_CELLS_MAX, NAME_BYTES_MAX, NESTED_FIELDS_MAX, Reason,
    TOP_LEVEL_FIELDS_MAX, TRACKED_FIELDS_MAX,
};
use super::scalars::Scalars;
use super::schema::{Field, Kind, Leaf, Node, Schema, Struct};

const OTHER_FIELDS: &str = "_other_fields";

/// The schema inferred from the documents so far.
#[derive(Default)]
pub(super) struct Inference {
    root: Fields,
    /// The number of nested fields in `root`, which `TRACKED_FIELDS_MAX` limits.
    tracked: usize,
    /// The reason why a top-level field first got no column of its own, if that has happened.
    other_fields: Option<Reason>,
}

#[derive(Default)]
enum Shape {
    /// Only nulls have been seen, or no values at all.
    #[default]
    Unknown,
    Scalars(Scalars),
    Document(Fields),
    Array(Box<Elements>),
    Json(Reason),
}

/// The fields of all documents at one path, in order of appearance.
#[derive(Default)]
struct Fields {
    documents: u64,
    fields: Vec<Observed>,
    /// The index in `fields` of each name.
    by_name: HashMap<String, usize>,
    /// The index in `fields` of each lowercased name, to detect names that differ only in case.
    /// DuckDB ignores ASCII case, and would rename such columns.
    by_lowercase_name: HashMap<String, usize>,
    /// The document number and field index of the last visit, to detect a change of field order.
    last_visit: (u64, usize),
    /// Whether a document has its fields in another order than `fields`.
    is_reordered: bool,
}

struct Observed {
    name: String,
    shape: Shape,
    /// The number of documents that have the field.
    documents: u64,
    /// The number of the last document that had the field, as counted by [`Fields::documents`].
    /// Used to detect a duplicate field.
    last_document: u64,
    has_null: bool,
}

/// The elements of all arrays at one path.
#[derive(Default)]
struct Elements {
    shape: Shape,
    last_row: u64,
    in_last_row: u64,
    per_row_max: u64,
}

/// The state of the walk over one top-level document.
struct Walk<'a> {
    row: u64,
    tracked: &'a mut usize,
}

impl Inference {
    pub fn observe(&mut self, document: &RawDocument) -> Result<()> {
        self.root.documents += 1;
        let mut walk = Walk {
            row: self.root.documents,
            tracked: &mut self.tracked,
        };
        for field in document {
            let (name, value) = field?;
            let is_full = self.root.fields.len() >= TOP_LEVEL_FIELDS_MAX;
            let limit = is_full.then_some(Reason::Columns);
            match self.root.visit(name.as_str(), value, limit) {
                Ok(shape) => shape.observe(value, 0, &mut walk)?,
                Err(reason) => self.other_fields = self.other_fields.take().or(Some(reason)),
            }
        }
        Ok(())
    }

    /// Returns the schema, and a notice for each JSON column.
    pub fn finish(mut self) -> (Schema, Vec<String>) {
        self.preserve_ids();
        self.limit_columns();
        let mut builder = Builder::default();
        let other_fields = self.other_fields.map(|reason| {
            let mut name = OTHER_FIELDS.to_owned();
            while self.root.by_lowercase_name.contains_key(&name) {
                name.push('_');
            }
            builder.notices.push(format!(
                "some top-level fields are stored together as JSON text in the column {name:?}: \
                 {reason}"
            ));
            name
        });
        let mut root = builder.fields(self.root, "");
        if other_fields.is_some() {
            builder.leaves.push(Leaf::Json);
        } else if root.fields.is_empty() {
            // DuckDB rejects a file without columns.
            root = Struct::new(vec![Field {
                name: "_id".to_owned(),
                node: builder.node(Shape::Unknown, "_id"),
                is_sparse: true,
            }]);
        }
        let schema = Schema {
            root,
            other_fields,
            leaves: builder.leaves,
        };
        (schema, builder.notices)
    }

    /// Stores an `_id` that is a subdocument as JSON if a round trip would change it, since
    /// distinct keys could become equal. A scalar `_id` keeps its value when it is widened.
    fn preserve_ids(&mut self) {
        if let Some(index) = self.root.by_name.get("_id")
            && let shape @ Shape::Document(_) = &mut self.root.fields[*index].shape
            && !shape.is_exact()
        {
            *shape = Shape::Json(Reason::InexactId);
        }
    }

    /// Turns the nested documents with the most columns into JSON until the schema fits
    /// `COLUMNS_MAX`.
    fn limit_columns(&mut self) {
        let available = COLUMNS_MAX - usize::from(self.other_fields.is_some());
        let fields = &mut self.root.fields;
        let mut widths: Vec<usize> = fields.iter().map(|it| it.shape.columns()).collect();
        while widths.iter().sum::<usize>() > available {
            let widest = (0..widths.len()).max_by_key(|index| widths[*index]);
            let widest = widest.expect("there are columns");
            assert!(widths[widest] > 1, "the top-level fields alone fit");
            fields[widest].shape.narrow();
            widths[widest] = fields[widest].shape.columns();
        }
    }
}

impl Fields {
    /// Records a field of the current document, and returns its shape. If `limit` is set, no more
    /// names can be added, and a new name fails with that reason.
    fn visit(
        &mut self,
        name: &str,
        value: RawBsonRef<'_>,
        limit: Option<Reason>,
    ) -> std::result::Result<&mut Shape, Reason> {
        let index = match (self.by_name.get(name), limit) {
            (Some(index), _) => *index,
            (None, Some(limit)) => return Err(limit),
            (None, None) => self.add(name)?,
        };
        let field = &mut self.fields[index];
        if field.last_document == self.documents {
            return Err(Reason::Duplicate(name.to_owned()));
        }
        field.last_document = self.documents;
        field.documents += 1;
        field.has_null |= matches!(value, RawBsonRef::Null);
        self.is_reordered |= (self.documents, index) < self.last_visit;
        self.last_visit = (self.documents, index);
        Ok(&mut field.shape)
    }

    fn add(&mut self, name: &str) -> std::result::Result<usize, Reason> {
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return Err(Reason::NameLength);
        }
        let lowercase = name.to_ascii_lowercase();
        if let Some(other) = self.by_lowercase_name.get(&lowercase) {
            let other = self.fields[*other].name.clone();
            return Err(Reason::Case(other, name.to_owned()));
        }
        let index = self.fields.len();
        self.by_lowercase_name.insert(lowercase, index);
        self.by_name.insert(name.to_owned(), index);
        self.fields.push(Observed {
            name: name.to_owned(),
            shape: Shape::Unknown,
            documents: 0,
            last_document: 0,
            has_null: false,
        });
        Ok(index)
    }

    /// Adds a nested document, or returns why it cannot be a struct.
    fn observe(
        &mut self,
        document: &RawDocument,
        depth: usize,
        walk: &mut Walk<'_>,
    ) -> Result<Option<Reason>> {
        self.documents += 1;
        for field in document {
            let (name, value) = field?;
            let limit = if self.fields.len() >= NESTED_FIELDS_MAX {
                Some(Reason::Map)
            } else {
                (*walk.tracked >= TRACKED_FIELDS_MAX).then_some(Reason::Columns)
            };
            let known = self.fields.len();
            match self.visit(name.as_str(), value, limit) {
                Ok(shape) => shape.observe(value, depth, walk)?,
                Err(reason) => return Ok(Some(reason)),
            }
            *walk.tracked += self.fields.len() - known;
        }
        Ok(None)
    }
}

impl Shape {
    /// Widens the shape to fit `value`, which is inside `depth` structs and lists.
    fn observe(&mut self, value: RawBsonRef<'_>, depth: usize, walk: &mut Walk<'_>) -> Result<()> {
        if let Shape::Unknown = self {
            *self = match value {
                RawBsonRef::Null => Shape::Unknown,
                RawBsonRef::Document(_) | RawBsonRef::Array(_) if depth >= DEPTH_MAX => {
                    Shape::Json(Reason::Depth)
                }
                RawBsonRef::Document(_) => Shape::Document(Fields::default()),
                RawBsonRef::Array(_) => Shape::Array(Box::default()),
                scalar => Scalars::of(scalar).map_or_else(Shape::Json, Shape::Scalars),
            };
        }
        let conflict = match (&mut *self, value) {
            (Shape::Json(_), _) | (_, RawBsonRef::Null) => None,
            (Shape::Document(fields), RawBsonRef::Document(document)) => {
                fields.observe(document, depth + 1, walk)?
            }
            (Shape::Array(elements), RawBsonRef::Array(array)) => {
                for element in array {
                    elements.count(walk.row);
                    elements.shape.observe(element?, depth + 1, walk)?;
                }
                None
            }
            (Shape::Scalars(known), value) if !is_container(value) => Scalars::of(value)
                .and_then(|new| known.merge(new))
                .map(|merged| *known = merged)
                .err(),
            (known, value) => {
                let new = document::display::type_name(value.element_type());
                Some(Reason::Mixed(known.type_name(), new))
            }
        };
        if let Some(reason) = conflict {
            *walk.tracked -= self.tracked_fields();
            *self = Shape::Json(reason);
        }
        Ok(())
    }

    /// Turns one nested document into JSON. Descends as long as a single field has more than half
    /// of its parent's columns.
    fn narrow(&mut self) {
        let half = self.columns() / 2;
        let inner = match self {
            Shape::Array(elements) => Some(&mut elements.shape),
            Shape::Document(fields) => {
                let mut shapes = fields.fields.iter_mut().map(|it| &mut it.shape);
                shapes.find(|shape| shape.columns() > half)
            }
            Shape::Unknown | Shape::Scalars(_) | Shape::Json(_) => None,
        };
        match inner {
            Some(inner) => inner.narrow(),
            None => *self = Shape::Json(Reason::Columns),
        }
    }

    /// Whether every observed value is read back unchanged.
    fn is_exact(&self) -> bool {
        match self {
            Shape::Document(it) => {
                let loses_null =
                    |field: &Observed| field.has_null && field.documents < it.documents;
                let mut fields = it.fields.iter();
                !it.is_reordered && fields.all(|field| !loses_null(field) && field.shape.is_exact())
            }
            Shape::Array(elements) => elements.shape.is_exact(),
            Shape::Scalars(scalars) => !scalars.is_widened,
            Shape::Unknown | Shape::Json(_) => true,
        }
    }

    fn columns(&self) -> usize {
        match self {
            Shape::Document(it) => {
                let columns = it.fields.iter().map(|field| field.shape.columns());
                columns.sum::<usize>().max(1)
            }
            Shape::Array(elements) => elements.shape.columns(),
            Shape::Unknown | Shape::Scalars(_) | Shape::Json(_) => 1,
        }
    }

    fn tracked_fields(&self) -> usize {
        match self {
            Shape::Document(it) => {
                let fields = it.fields.iter();
                fields.map(|field| 1 + field.shape.tracked_fields()).sum()
            }
            Shape::Array(elements) => elements.shape.tracked_fields(),
            Shape::Unknown | Shape::Scalars(_) | Shape::Json(_) => 0,
        }
    }

    fn type_name(&self) -> &'static str {
        match self {
            Shape::Scalars(scalars) => scalars.type_name(),
            Shape::Document(_) => "object",
            Shape::Array(_) => "array",
            Shape::Unknown | Shape::Json(_) => "any",
        }
    }
}

impl Elements {
    fn count(&mut self, row: u64) {
        if self.last_row != row {
            (self.last_row, self.in_last_row) = (row, 0);
        }
        self.in_last_row += 1;
        self.per_row_max = self.per_row_max.max(self.in_last_row);
    }
}

fn is_container(value: RawBsonRef<'_>) -> bool {
    matches!(value, RawBsonRef::Document(_) | RawBsonRef::Array(_))
}

/// Converts shapes to schema nodes, and numbers their columns.
#[derive(Default)]
struct Builder {
    leaves: Vec<Leaf>,
    notices: Vec<String>,
}

impl Builder {
    fn fields(&mut self, observed: Fields, prefix: &str) -> Struct {
        let fields = observed.fields.into_iter().map(|field| Field {
            node: self.node(field.shape, &format!("{prefix}{}", field.name)),
            is_sparse: field.documents < observed.documents,
            name: field.name,
        });
        Struct::new(fields.collect())
    }

    fn node(&mut self, shape: Shape, path: &str) -> Node {
        let first = self.leaves.len();
        let kind = match shape {
            Shape::Unknown => self.leaf(Leaf::Null),
            Shape::Scalars(scalars) => self.leaf(scalars.leaf),
            Shape::Document(it) if it.fields.is_empty() => self.json(path, &Reason::Empty),
            Shape::Document(it) => Kind::Struct(self.fields(it, &format!("{path}."))),
            Shape::Array(it) if it.per_row_max * it.shape.columns() as u64 > LIST_CELLS_MAX => {
                self.json(path, &Reason::Sparse)
            }
            Shape::Array(it) => Kind::List(Box::new(self.node(it.shape, &format!("{path}[]")))),
            Shape::Json(reason) => self.json(path, &reason),
        };
        Node {
            kind,
            columns: first..self.leaves.len(),
        }
    }

    fn json(&mut self, path: &str, reason: &Reason) -> Kind {
        let notice = format!("field {path:?} is stored as JSON text: {reason}");
        self.notices.push(notice);
        self.leaf(Leaf::Json)
    }

    fn leaf(&mut self, leaf: Leaf) -> Kind {
        self.leaves.push(leaf);
        Kind::Leaf(leaf)
    }
}
