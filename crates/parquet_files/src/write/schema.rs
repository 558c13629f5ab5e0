//! The columns of a file that is being written, and their Parquet types. Every field is optional,
//! and arrays have the standard three-level LIST layout.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::errors::Result;
use parquet::schema::types::{Type, TypePtr};

use crate::decimal;
use crate::hints::{BsonType, Hint};

/// The schema of a file: the top-level fields, optionally followed by one JSON column for the
/// fields that have no column of their own.
pub(super) struct Schema {
    pub root: Struct,
    /// The name of the JSON column for the fields without their own column, if there are any.
    pub other_fields: Option<String>,
    /// The types of all columns, in file order.
    pub leaves: Vec<Leaf>,
}

pub(super) struct Struct {
    pub fields: Vec<Field>,
    /// The index in `fields` of each name.
    pub by_name: HashMap<String, usize>,
}

pub(super) struct Field {
    pub name: String,
    pub node: Node,
    /// Whether some documents lack the field.
    pub is_sparse: bool,
}

pub(super) struct Node {
    pub kind: Kind,
    /// The columns below this node, as indexes into [`Schema::leaves`].
    pub columns: Range<usize>,
}

pub(super) enum Kind {
    Leaf(Leaf),
    Struct(Struct),
    List(Box<Node>),
}

/// The type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leaf {
    /// The field is null or missing in every document.
    Null,
    Boolean,
    Int32,
    Int64,
    Double {
        has_nan: bool,
    },
    Decimal {
        scale: u32,
    },
    Date,
    String,
    ObjectId,
    Uuid,
    Binary {
        subtype: u8,
    },
    Json,
}

impl Schema {
    pub fn parquet_type(&self) -> Result<TypePtr> {
        let mut fields = self.root.parquet_types()?;
        if let Some(name) = &self.other_fields {
            fields.push(Leaf::Json.parquet_type(name)?);
        }
        let root = Type::group_type_builder("schema").with_fields(fields);
        root.build().map(Arc::new)
    }

    pub fn hint(&self) -> Hint {
        let mut root = self.root.hint();
        if let Some(name) = &self.other_fields {
            let hint = Hint {
                bson_type: Some(BsonType::OtherFields),
                omit_null: true,
                ..Hint::default()
            };
            root.fields.insert(name.clone(), hint);
        }
        root
    }
}

impl Struct {
    pub fn new(fields: Vec<Field>) -> Struct {
        let names = fields.iter().map(|field| field.name.clone());
        Struct {
            by_name: names.zip(0..).collect(),
            fields,
        }
    }

    fn parquet_types(&self) -> Result<Vec<TypePtr>> {
        let fields = self.fields.iter();
        fields.map(|it| it.node.parquet_type(&it.name)).collect()
    }

    fn hint(&self) -> Hint {
        let fields = self.fields.iter().map(|field| {
            let hint = Hint {
                omit_null: field.is_sparse,
                ..field.node.hint()
            };
            (field.name.clone(), hint)
        });
        Hint {
            fields: fields.collect(),
            ..Hint::default()
        }
    }
}

impl Node {
    fn parquet_type(&self, name: &str) -> Result<TypePtr> {
        let group = Type::group_type_builder(name).with_repetition(Repetition::OPTIONAL);
        let group = match &self.kind {
            Kind::Leaf(leaf) => return leaf.parquet_type(name),
            Kind::Struct(fields) => group.with_fields(fields.parquet_types()?),
            Kind::List(element) => {
                let repeated = Type::group_type_builder("list")
                    .with_repetition(Repetition::REPEATED)
                    .with_fields(vec![element.parquet_type("element")?]);
                group
                    .with_logical_type(Some(LogicalType::List))
                    .with_fields(vec![Arc::new(repeated.build()?)])
            }
        };
        group.build().map(Arc::new)
    }

    fn hint(&self) -> Hint {
        let bson_type = match &self.kind {
            Kind::Struct(fields) => return fields.hint(),
            Kind::List(element) => return element.hint(),
            Kind::Leaf(Leaf::ObjectId) => Some(BsonType::ObjectId),
            Kind::Leaf(Leaf::Binary { subtype }) => Some(BsonType::Binary(*subtype)),
            Kind::Leaf(Leaf::Json) => Some(BsonType::Json),
            Kind::Leaf(_) => None,
        };
        Hint {
            bson_type,
            ..Hint::default()
        }
    }
}

impl Leaf {
    fn parquet_type(self, name: &str) -> Result<TypePtr> {
        let of = |physical, logical| {
            Type::primitive_type_builder(name, physical)
                .with_repetition(Repetition::OPTIONAL)
                .with_logical_type(logical)
        };
        let sixteen_bytes = |logical| of(Physical::FIXED_LEN_BYTE_ARRAY, logical).with_length(16);
        let builder = match self {
            Leaf::Null => of(Physical::INT32, Some(LogicalType::Unknown)),
            Leaf::Boolean => of(Physical::BOOLEAN, None),
            Leaf::Int32 => of(Physical::INT32, None),
            Leaf::Int64 => of(Physical::INT64, None),
            Leaf::Double { .. } => of(Physical::DOUBLE, None),
            Leaf::Decimal { scale } => {
                let (scale, precision) = (scale as i32, decimal::PRECISION as i32);
                sixteen_bytes(Some(LogicalType::decimal(scale, precision)))
                    .with_scale(scale)
                    .with_precision(precision)
            }
            Leaf::Date => {
                let utc = LogicalType::timestamp(true, TimeUnit::MILLIS);
                of(Physical::INT64, Some(utc))
            }
            Leaf::String | Leaf::ObjectId => of(Physical::BYTE_ARRAY, Some(LogicalType::String)),
            Leaf::Uuid => sixteen_bytes(Some(LogicalType::Uuid)),
            Leaf::Binary { .. } => of(Physical::BYTE_ARRAY, None),
            Leaf::Json => of(Physical::BYTE_ARRAY, Some(LogicalType::Json)),
        };
        builder.build().map(Arc::new)
    }
}
