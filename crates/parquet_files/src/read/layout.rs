//! Interprets a file's schema as a tree of documents, arrays and values, including the legacy
//! layouts in the "Backward-compatibility rules" of Parquet's LogicalTypes.md.

use std::collections::BTreeSet;
use std::ops::Range;

use document::validate::NESTING_MAX;
use parquet::basic::{ConvertedType, LogicalType, Repetition};
use parquet::schema::types::Type;

use super::Nulls;
use super::values::{Conversion, Meaning};
use crate::Error;
use crate::hints::{BsonType, Hint};

/// The structure of a row.
pub(super) struct Layout {
    pub fields: Vec<Field>,
    /// The converter of each column, in file order.
    pub conversions: Vec<Conversion>,
    /// Messages about types that are not imported exactly, whatever their values are.
    pub notices: BTreeSet<String>,
}

pub(super) struct Field {
    pub name: String,
    pub node: Node,
    pub omit_null: bool,
    /// Whether the value is an object whose fields are merged into the parent document.
    pub is_inlined: bool,
}

pub(super) struct Node {
    pub kind: Kind,
    /// The lowest definition level at which this node is not null.
    pub definition: i16,
    /// The indexes of the columns below this node; never empty.
    pub columns: Range<usize>,
}

pub(super) enum Kind {
    Leaf,
    Struct(Vec<Field>),
    /// An array. It is empty if the column's definition level equals the node's `definition`.
    List {
        element: Box<Node>,
        /// The repetition level of all elements but the first.
        repetition: i16,
    },
    /// A map with text keys. Its levels work like those of a list.
    Map {
        key: Box<Node>,
        value: Box<Node>,
        repetition: i16,
    },
}

/// The path, hint and levels at a position in the schema.
#[derive(Clone)]
struct Place<'a> {
    path: String,
    hint: Option<&'a Hint>,
    definition: i16,
    repetition: i16,
}

struct Builder {
    nulls: Nulls,
    conversions: Vec<Conversion>,
    notices: BTreeSet<String>,
}

impl Layout {
    pub fn new(root: &Type, hint: Option<&Hint>, nulls: Nulls) -> Result<Layout, Error> {
        let mut builder = Builder {
            nulls,
            conversions: Vec::new(),
            notices: BTreeSet::new(),
        };
        let top = Place {
            path: String::new(),
            hint,
            definition: 0,
            repetition: 0,
        };
        Ok(Layout {
            fields: builder.fields(root, &top, 0)?,
            conversions: builder.conversions,
            notices: builder.notices,
        })
    }
}

impl Place<'_> {
    fn repeated(&self) -> Self {
        Place {
            definition: self.definition + 1,
            repetition: self.repetition + 1,
            ..self.clone()
        }
    }

    fn unsupported(&self, feature: &str) -> Error {
        Error::Unsupported(format!("column {:?}: {feature}", self.path))
    }
}

impl Builder {
    fn fields(&mut self, group: &Type, at: &Place<'_>, depth: usize) -> Result<Vec<Field>, Error> {
        let mut fields = Vec::new();
        for field in group.get_fields() {
            let name = field.name();
            let dot = if depth == 0 { "" } else { "." };
            let hint = at.hint.and_then(|hint| hint.fields.get(name));
            let place = Place {
                path: format!("{}{dot}{name}", at.path),
                hint,
                ..*at
            };
            fields.push(Field {
                name: name.to_owned(),
                node: self.node(field, place, depth + 1)?,
                omit_null: self.nulls == Nulls::Omit || hint.is_some_and(|hint| hint.omit_null),
                is_inlined: hint.is_some_and(|it| it.bson_type == Some(BsonType::OtherFields)),
            });
        }
        Ok(fields)
    }

    /// Builds the node for a schema element, adding the element's own repetition to the levels in
    /// `at`.
    fn node(&mut self, element: &Type, mut at: Place<'_>, depth: usize) -> Result<Node, Error> {
        match repetition(element) {
            Repetition::REQUIRED => self.value(element, &at, depth),
            Repetition::OPTIONAL => {
                at.definition += 1;
                self.value(element, &at, depth)
            }
            Repetition::REPEATED => {
                let element = self.value(element, &at.repeated(), depth + 1)?;
                Ok(list(element, &at))
            }
        }
    }

    /// Builds the node for a schema element whose repetition is already included in the levels of
    /// `at`.
    fn value(&mut self, element: &Type, at: &Place<'_>, depth: usize) -> Result<Node, Error> {
        if depth > NESTING_MAX + 1 {
            return Err(at.unsupported(&format!("nesting beyond {NESTING_MAX} levels")));
        }
        let first = self.conversions.len();
        let info = element.get_basic_info();
        let mut logical_type = info.logical_type_ref();
        // A type from a newer version of Parquet falls back to its legacy or physical type.
        if let Some(LogicalType::_Unknown { .. }) = logical_type {
            logical_type = None;
            let notice = "values of an unknown logical type become their underlying Parquet type";
            self.notices
                .insert(format!("column {:?}: {notice}", at.path));
        }
        let kind = match (logical_type, info.converted_type()) {
            _ if element.is_primitive() => {
                let hint = at.hint.and_then(|hint| hint.bson_type);
                let meaning = Meaning::of(element, hint).map_err(|it| at.unsupported(&it))?;
                let conversion = Conversion::new(at.path.clone(), meaning);
                self.conversions.push(conversion);
                Kind::Leaf
            }
            _ if element.get_fields().is_empty() => return Err(at.unsupported("an empty group")),
            (Some(LogicalType::List), _) | (None, ConvertedType::LIST) => {
                return self.list(element, at, depth);
            }
            (Some(LogicalType::Map), _) | (None, ConvertedType::MAP) => {
                return self.map(element, at, depth);
            }
            // Old writers put this annotation on the map instead of its entries.
            (None, ConvertedType::MAP_KEY_VALUE) if only_repeated(element, at).is_ok() => {
                return self.map(element, at, depth);
            }
            (None, _) => Kind::Struct(self.fields(element, at, depth)?),
            (Some(LogicalType::Variant(_)), _) => return Err(at.unsupported("the type VARIANT")),
            (Some(other), _) => return Err(at.unsupported(&format!("the type {other:?}"))),
        };
        Ok(Node {
            kind,
            definition: at.definition,
            columns: first..self.conversions.len(),
        })
    }

    fn list(&mut self, group: &Type, at: &Place<'_>, depth: usize) -> Result<Node, Error> {
        let repeated = only_repeated(group, at)?;
        let is_element = repeated.is_primitive()
            || repeated.get_fields().len() != 1
            || repetition(&repeated.get_fields()[0]) == Repetition::REPEATED
            || repeated.name() == "array"
            || repeated.name() == format!("{}_tuple", group.name());
        let element = if is_element {
            self.value(repeated, &at.repeated(), depth + 1)?
        } else {
            self.node(&repeated.get_fields()[0], at.repeated(), depth + 1)?
        };
        Ok(list(element, at))
    }

    /// A map becomes a document if its keys are text, and otherwise an array of its entries.
    fn map(&mut self, group: &Type, at: &Place<'_>, depth: usize) -> Result<Node, Error> {
        let entry = only_repeated(group, at)?;
        let is_text = |key: &Type| {
            key.is_primitive()
                && repetition(key) != Repetition::REPEATED
                && Meaning::of(key, None) == Ok(Meaning::Text)
        };
        let inside = Place {
            hint: None,
            ..at.repeated()
        };
        if entry.is_group()
            && let [key, value] = entry.get_fields()
            && is_text(key)
        {
            let key = Box::new(self.node(key, inside.clone(), depth + 1)?);
            let value = Box::new(self.node(value, inside.clone(), depth + 1)?);
            return Ok(Node {
                columns: key.columns.start..value.columns.end,
                definition: at.definition,
                kind: Kind::Map {
                    key,
                    value,
                    repetition: inside.repetition,
                },
            });
        }
        Ok(list(self.value(entry, &inside, depth + 1)?, at))
    }
}

fn list(element: Node, at: &Place<'_>) -> Node {
    Node {
        columns: element.columns.clone(),
        definition: at.definition,
        kind: Kind::List {
            element: Box::new(element),
            repetition: at.repetition + 1,
        },
    }
}

fn only_repeated<'a>(group: &'a Type, at: &Place<'_>) -> Result<&'a Type, Error> {
    match group.get_fields() {
        [only] if repetition(only) == Repetition::REPEATED => Ok(only),
        _ => Err(Error::Corrupt(format!(
            "the list or map {:?} does not consist of one repeated field",
            at.path
        ))),
    }
}

fn repetition(element: &Type) -> Repetition {
    let info = element.get_basic_info();
    if info.has_repetition() {
        info.repetition()
    } else {
        Repetition::REQUIRED
    }
}
