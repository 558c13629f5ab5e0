//! Reads the values at several paths of each document into vectors, in one pass.
//!
//! A path can descend into the members of an array, as `$unwind` does. The columns below that point
//! then have one row per member. A column depends only on its path and the documents, so columns
//! that were extracted at different times can be used together.

use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument};
use bson::spec::ElementType;
use document::encoded::Encoded;

use super::builder::Builder;
use super::extracted::Extracted;
use super::vector::Declined;

/// The maximum number of columns of one extraction; the fields found are tracked in a `u64`.
pub(crate) const COLUMNS_MAX: usize = 63;
/// The bytes of documents between two checks of the vectors' size.
const CHECK_INTERVAL_BYTES: usize = 16 << 10;

/// Identifies a column.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ColumnPath {
    pub(crate) descents: Vec<Descent>,
    pub(crate) content: Content,
}

/// One step from a value to those inside it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Descent {
    Field(String),
    /// The rows that `$unwind` makes of the value.
    Members {
        preserves_empty: bool,
    },
}

/// What a column holds about the values at the end of its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Content {
    Value,
    /// The type byte as an integer; 0 for a missing value.
    Type,
    /// The number of rows of [`Descent::Members`].
    Count {
        preserves_empty: bool,
    },
}

/// The paths of some columns, merged into a tree.
#[derive(Debug)]
pub struct Extraction {
    root: Node,
    columns: usize,
    /// The columns that have a row for each member of an array.
    unwound: Vec<usize>,
}

#[derive(Debug, Default)]
struct Node {
    /// The columns that end here.
    value: Option<usize>,
    kind: Option<usize>,
    fields: Vec<(String, Node)>,
    /// Bit `n` is set if the name of one of `fields` has `n` bytes, modulo 64.
    name_lengths: u64,
    unwound: Vec<Unwound>,
}

#[derive(Debug)]
struct Unwound {
    preserves_empty: bool,
    count: Option<usize>,
    member: Node,
}

/// The vectors of the documents that were pushed so far.
pub struct Extractor<'e> {
    root: &'e Node,
    columns: Vec<Builder>,
    /// Each of [`Extraction::unwound`], with the row at which each document ends.
    ends: Vec<(usize, Vec<u32>)>,
    bytes_max: usize,
    unchecked_bytes: usize,
}

impl Extraction {
    /// `paths` must be distinct columns of one program.
    pub fn new<'p>(paths: impl IntoIterator<Item = &'p ColumnPath>) -> Extraction {
        let (mut root, mut columns) = (Node::default(), 0);
        let mut unwound = Vec::new();
        for path in paths {
            if (path.descents.iter()).any(|it| matches!(it, Descent::Members { .. })) {
                unwound.push(columns);
            }
            let node = path.descents.iter().fold(&mut root, Node::below);
            let place = match path.content {
                Content::Value => &mut node.value,
                Content::Type => &mut node.kind,
                Content::Count { preserves_empty } => &mut node.unwound(preserves_empty).count,
            };
            assert!(place.replace(columns).is_none() && columns < COLUMNS_MAX);
            columns += 1;
        }
        Extraction {
            root,
            columns,
            unwound,
        }
    }

    /// Starts a batch of about `documents` documents, whose vectors may take `bytes_max`.
    pub fn begin(&self, documents: usize, bytes_max: usize) -> Extractor<'_> {
        Extractor {
            root: &self.root,
            columns: (0..self.columns).map(|_| Builder::new(documents)).collect(),
            ends: Vec::from_iter(self.unwound.iter().map(|it| (*it, Vec::new()))),
            bytes_max,
            unchecked_bytes: 0,
        }
    }
}

impl Extractor<'_> {
    /// Adds the rows of a document.
    #[inline]
    pub fn push(&mut self, document: &RawDocument) -> Result<(), Declined> {
        let (kind, bytes) = (ElementType::EmbeddedDocument, document.as_bytes());
        self.root
            .visit(Some(Encoded { kind, bytes }), &mut self.columns);
        for (column, ends) in &mut self.ends {
            ends.push(self.columns[*column].rows() as u32);
        }
        self.unchecked_bytes += bytes.len();
        if self.unchecked_bytes > CHECK_INTERVAL_BYTES {
            self.unchecked_bytes = 0;
            self.columns.iter_mut().for_each(Builder::spoil_if_bulky);
            if self.columns.iter().map(Builder::bytes).sum::<usize>() > self.bytes_max {
                return Err(Declined::TooLarge);
            }
        }
        Ok(())
    }

    /// The columns, in the order of their paths.
    pub fn finish(self) -> impl Iterator<Item = Extracted> + use<> {
        let mut ends = self.ends.into_iter().peekable();
        let columns = self.columns.into_iter().enumerate();
        columns.map(move |(column, builder)| Extracted {
            vector: Arc::new(builder.finish()),
            ends: ends.next_if(|it| it.0 == column).map(|it| it.1.into()),
        })
    }
}

impl Node {
    fn below(&mut self, descent: &Descent) -> &mut Node {
        let name = match descent {
            Descent::Members { preserves_empty } => {
                return &mut self.unwound(*preserves_empty).member;
            }
            Descent::Field(name) => name,
        };
        self.name_lengths |= 1 << (name.len() % 64);
        let known = self.fields.iter().position(|(it, _)| it == name);
        let position = known.unwrap_or_else(|| {
            self.fields.push((name.clone(), Node::default()));
            self.fields.len() - 1
        });
        &mut self.fields[position].1
    }

    fn unwound(&mut self, preserves_empty: bool) -> &mut Unwound {
        let is_same = |it: &Unwound| it.preserves_empty == preserves_empty;
        let position = self.unwound.iter().position(is_same).unwrap_or_else(|| {
            self.unwound.push(Unwound {
                preserves_empty,
                count: None,
                member: Node::default(),
            });
            self.unwound.len() - 1
        });
        &mut self.unwound[position]
    }

    #[inline]
    fn visit(&self, value: Option<Encoded<'_>>, columns: &mut [Builder]) {
        if let Some(column) = self.value {
            columns[column].push_encoded(value);
        }
        if self.kind.is_some() || !self.fields.is_empty() || !self.unwound.is_empty() {
            self.visit_inside(value, columns);
        }
    }

    fn visit_inside(&self, value: Option<Encoded<'_>>, columns: &mut [Builder]) {
        if let Some(column) = self.kind {
            let tag = value.map_or(0, |it| it.kind as u8);
            columns[column].push(Some(RawBsonRef::Int32(tag.into())));
        }
        if !self.fields.is_empty() && self.visit_fields(value, columns).is_none() {
            self.fields.iter().for_each(|(_, it)| it.spoil(columns));
        }
        for unwound in &self.unwound {
            match (unwound.visit(value, columns), unwound.count) {
                (Some(rows), Some(column)) => columns[column].push(Some(RawBsonRef::Int32(rows))),
                (Some(_), None) => {}
                (None, _) => unwound.spoil(columns),
            }
        }
    }

    /// `None` for an array, in which filters, expressions and stages each follow a path differently.
    fn visit_fields(&self, value: Option<Encoded<'_>>, columns: &mut [Builder]) -> Option<()> {
        let mut wanted: u64 = (1 << self.fields.len()) - 1;
        match value {
            Some(value) if value.kind == ElementType::Array => return None,
            Some(value) if value.kind == ElementType::EmbeddedDocument => {
                value.each_element(|name, value| {
                    if self.name_lengths & (1 << (name.len() % 64)) == 0 {
                        return true;
                    }
                    let is_named = |(it, _): &(String, Node)| {
                        let it = it.as_bytes();
                        it.len() == name.len() && it.last() == name.last() && it == name
                    };
                    // Of duplicate fields, only the first is ever read.
                    if let Some(position) = self.fields.iter().position(is_named)
                        && wanted & (1 << position) != 0
                    {
                        wanted &= !(1 << position);
                        self.fields[position].1.visit(Some(value), columns);
                    }
                    wanted != 0
                })?;
            }
            _ => {}
        }
        while wanted != 0 {
            let (_, absent) = &self.fields[wanted.trailing_zeros() as usize];
            absent.visit(None, columns);
            wanted &= wanted - 1;
        }
        Some(())
    }

    fn spoil(&self, columns: &mut [Builder]) {
        for column in self.value.into_iter().chain(self.kind) {
            columns[column].spoil();
        }
        self.fields.iter().for_each(|(_, it)| it.spoil(columns));
        self.unwound.iter().for_each(|it| it.spoil(columns));
    }
}

impl Unwound {
    /// Visits the rows that `$unwind` makes of `value`, and counts them.
    fn visit(&self, value: Option<Encoded<'_>>, columns: &mut [Builder]) -> Option<i32> {
        let mut only = value;
        match value.map(|it| it.kind) {
            Some(ElementType::Array) => {
                let mut rows = 0;
                only.take()?.each_element(|_, member| {
                    self.member.visit(Some(member), columns);
                    rows += 1;
                    true
                })?;
                if rows > 0 || !self.preserves_empty {
                    return Some(rows);
                }
            }
            None | Some(ElementType::Null | ElementType::Undefined) if !self.preserves_empty => {
                return Some(0);
            }
            _ => {}
        }
        self.member.visit(only, columns);
        Some(1)
    }

    fn spoil(&self, columns: &mut [Builder]) {
        if let Some(column) = self.count {
            columns[column].spoil();
        }
        self.member.spoil(columns);
    }
}
