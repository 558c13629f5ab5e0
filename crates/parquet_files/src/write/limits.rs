//! The limits of a schema, and the reasons for storing a field as JSON text.

use bson::spec::ElementType;
use document::display::type_name;

use crate::decimal::PRECISION;

/// The maximum number of columns in a file.
pub(super) const COLUMNS_MAX: usize = 1000;
/// The maximum number of top-level fields with their own column. One column is reserved for the
/// rest.
pub(super) const TOP_LEVEL_FIELDS_MAX: usize = COLUMNS_MAX - 1;
/// A nested document with more distinct field names than this is treated as a map, and stored as
/// JSON text.
pub(super) const NESTED_FIELDS_MAX: usize = 256;
/// The maximum number of nested fields that inference tracks before it applies [`COLUMNS_MAX`].
pub(super) const TRACKED_FIELDS_MAX: usize = 20 * COLUMNS_MAX;
/// The maximum nesting depth of structs and lists.
pub(super) const DEPTH_MAX: usize = 16;
/// The length limit of a field name, because the footer repeats each name for every row group.
pub(super) const NAME_BYTES_MAX: usize = 255;
/// The limit on a list's cells (elements times columns) in one row, which readers hold in memory.
/// Only lists whose elements lack most fields can reach it, because a document cannot hold that
/// many values.
pub(super) const LIST_CELLS_MAX: u64 = 8 << 20;

/// Why a field has no column of a native type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Reason {
    #[error("it has mixed types ({0} and {1})")]
    Mixed(&'static str, &'static str),
    #[error("it has mixed binary subtypes")]
    Subtypes,
    #[error("it mixes doubles with integers beyond 2^53")]
    LargeInteger,
    #[error("its decimals need more than {PRECISION} digits, or include NaN, Infinity or -0")]
    Decimal,
    #[error("it has dates outside the years 1 to 9999")]
    Date,
    #[error("Parquet has no {} type", type_name(*.0))]
    NoType(ElementType),
    #[error("it has only empty documents")]
    Empty,
    #[error("it has more than {NESTED_FIELDS_MAX} distinct field names")]
    Map,
    #[error("the file would have more than {COLUMNS_MAX} columns")]
    Columns,
    #[error("it is nested more than {DEPTH_MAX} levels deep")]
    Depth,
    #[error("it has long arrays of documents that lack most fields")]
    Sparse,
    #[error("a field name is empty or longer than {NAME_BYTES_MAX} bytes")]
    NameLength,
    #[error("the field names {0:?} and {1:?} differ only in case")]
    Case(String, String),
    #[error("a document has the field {0:?} twice")]
    Duplicate(String),
    #[error("its documents differ in field order, null fields or numeric types")]
    InexactId,
}
