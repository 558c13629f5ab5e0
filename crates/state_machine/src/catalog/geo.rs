//! `2dsphere` and `2d` indexes: their specifications, and how a cell is written in a key.
//!
//! In an index key, a location field is represented by cell ids (see the `geometry` crate) in place
//! of its values. An index that is not multikey holds only the leaf cells of single points.

use bson::raw::cstr;
use bson::spec::BinarySubtype;
use bson::{Binary, RawBinaryRef, RawBson, RawBsonRef, RawDocument, RawDocumentBuf};
use document::key_encoding::{self, Direction};
use document::number::Numeric;
use document::{Collation, DocumentError, Edition, display, raw};
use geometry::{CellId, Grid, Space};

use super::{IndexEntry, IndexKind, wildcard};
use crate::CommandError;
use crate::error::cannot_create;

/// The length of an encoded cell: a tag, a length, a subtype and the id.
pub const CELL_KEY_BYTES: usize = 1 + 4 + 1 + 8;

pub(super) const PLANE: &str = "2d";
pub(super) const SPHERE: &str = "2dsphere";
pub(super) const VERSION: &str = "2dsphereIndexVersion";
const COARSEST: &str = "coarsestIndexedLevel";
const FINEST: &str = "finestIndexedLevel";
const PLANE_OPTIONS: &[&str] = &["bits", "min", "max"];
const SPHERE_OPTIONS: &[&str] = &[VERSION, COARSEST, FINEST];
pub(super) const OPTIONS: &[&str] = &["bits", "min", "max", VERSION, COARSEST, FINEST];

/// A parsed `2dsphere` or `2d` index.
#[derive(Debug, Clone, PartialEq)]
pub struct GeoIndex {
    space: Space,
    positions: Vec<usize>,
    /// Whether `2dsphereIndexVersion` is 1. Documents without a location then have an entry too,
    /// and only points, lines and polygons are allowed.
    pub(super) is_first_version: bool,
    /// The geospatial options, as `listIndexes` shows them.
    options: RawDocumentBuf,
}

impl GeoIndex {
    /// Parses a geospatial index; `None` if the key pattern `key` has no location field.
    pub(super) fn parse(
        key: &RawDocument,
        spec: &RawDocument,
    ) -> Result<Option<GeoIndex>, CommandError> {
        let Some(kind) = kind_of(key) else {
            return Ok(None);
        };
        let mut positions = Vec::new();
        for (position, field) in raw::elements(key).enumerate() {
            let own = field.value().as_str();
            if own.is_some_and(|own| own != kind) || wildcard::is_wildcard(field.name) {
                return Err(cannot_create(
                    "Can't use more than one index plugin for a single index.",
                ));
            }
            positions.extend(own.map(|_| position));
        }
        if raw::field(spec, wildcard::PROJECTION).is_some() {
            let message = format!(
                "The field '{}' is only allowed in a wildcard index",
                wildcard::PROJECTION
            );
            return Err(DocumentError::bad_value(message).into());
        }
        let mut index = GeoIndex {
            space: Space::Sphere,
            positions,
            is_first_version: false,
            options: RawDocumentBuf::new(),
        };
        if kind == PLANE {
            index.parse_plane(spec)?;
        } else {
            index.parse_sphere(spec)?;
        }
        Ok(Some(index))
    }

    /// The space that the index's cells subdivide: the sphere or a plane.
    pub fn space(&self) -> Space {
        self.space
    }

    /// The grid of a `2d` index.
    pub fn plane(&self) -> Option<Grid> {
        match self.space {
            Space::Plane(grid) => Some(grid),
            Space::Sphere => None,
        }
    }

    /// The positions of the location fields in the key pattern, ascending. Never empty.
    pub fn positions(&self) -> &[usize] {
        &self.positions
    }

    /// `2d` or `2dsphere`.
    pub fn name(&self) -> &'static str {
        self.plane().map_or(SPHERE, |_| PLANE)
    }

    pub(super) fn options(&self) -> &RawDocument {
        &self.options
    }

    fn parse_plane(&mut self, spec: &RawDocument) -> Result<(), CommandError> {
        match self.positions[..] {
            [0] => {}
            [0, ..] => return Err(DocumentError::location(16800, "can't have 2 geo fields").into()),
            _ => return Err(DocumentError::location(16801, "2d has to be first in index").into()),
        }
        let bits = number(spec, "bits")?.map(|bits| bits as i32);
        if let Some(bits) = bits {
            self.options.append(cstr!("bits"), bits);
        }
        let (min, max) = (number(spec, "min")?, number(spec, "max")?);
        for (name, bound) in [(cstr!("min"), min), (cstr!("max"), max)] {
            if let Some(bound) = bound {
                self.options.append(name, bound);
            }
        }
        let (bits, min, max) = (
            bits.unwrap_or(26),
            min.unwrap_or(-180.0),
            max.unwrap_or(180.0),
        );
        let grid = u8::try_from(bits)
            .ok()
            .and_then(|bits| Grid::new(bits, min, max));
        self.space = Space::Plane(grid.ok_or_else(|| CommandError::InvalidOptions {
            message: format!(
                "a 2d index needs 1 to 32 bits and a finite range from min to a greater max, but \
                 has {bits} bits and [{min:?}, {max:?}]"
            ),
        })?);
        Ok(())
    }

    fn parse_sphere(&mut self, spec: &RawDocument) -> Result<(), CommandError> {
        let version = number(spec, VERSION)?.unwrap_or(3.0);
        if version.fract() != 0.0 {
            return Err(DocumentError::bad_value(format!("{VERSION} must be an integer")).into());
        }
        if !(1.0..=3.0).contains(&version) {
            return Err(cannot_create(format!(
                "unsupported geo index version {version}, only versions: [1,2,3] are supported"
            )));
        }
        self.is_first_version = version < 2.0;
        self.options
            .append(cstr!("2dsphereIndexVersion"), version as i32);
        // These levels only tune MongoDB's cell coverings and do not affect results, so they are
        // validated and listed but not used.
        let (coarsest, finest) = (number(spec, COARSEST)?, number(spec, FINEST)?);
        let (code, message) = match (coarsest, finest) {
            (Some(..0.0), _) => (16747, "coarsestIndexedLevel must be >= 0"),
            (_, Some(31.0..)) => (16748, "finestIndexedLevel must be <= 30"),
            (Some(coarsest), Some(finest)) if finest < coarsest => {
                (16749, "finestIndexedLevel must be >= coarsestIndexedLevel")
            }
            _ => {
                let names = [cstr!("coarsestIndexedLevel"), cstr!("finestIndexedLevel")];
                for (name, level) in names.into_iter().zip([coarsest, finest]) {
                    if let Some(level) = level {
                        self.options.append(name, level as i32);
                    }
                }
                return Ok(());
            }
        };
        Err(DocumentError::location(code, message).into())
    }
}

/// The BSON value that represents the cell id `bits` in an index key. It sorts in cell id order.
pub fn cell_value(bits: u64) -> RawBson {
    RawBson::Binary(Binary {
        subtype: BinarySubtype::Generic,
        bytes: bits.to_be_bytes().to_vec(),
    })
}

/// Appends the encoding of [`cell_value`].
pub fn encode_cell(bits: u64, key: &mut Vec<u8>) {
    let value = RawBsonRef::Binary(RawBinaryRef {
        subtype: BinarySubtype::Generic,
        bytes: &bits.to_be_bytes(),
    });
    key_encoding::encode(value, Direction::Ascending, key);
}

/// The cell that `key` begins with.
pub fn decode_cell(key: &[u8]) -> Option<CellId> {
    let bits = key.get(..CELL_KEY_BYTES)?.last_chunk()?;
    CellId::from_bits(u64::from_be_bytes(*bits))
}

/// The geospatial index type that `spec` requests, if any: [`PLANE`] or [`SPHERE`].
pub(super) fn kind_in(spec: &RawDocument) -> Option<&str> {
    kind_of(spec.get_document("key").ok()?)
}

/// The geospatial options that are valid for the index type of `spec`. Fails for a geospatial index
/// before the third edition, which introduced them.
pub(super) fn options_of(
    spec: &RawDocument,
    edition: Edition,
) -> Result<&'static [&'static str], CommandError> {
    match kind_in(spec) {
        None => Ok(&[]),
        Some(kind) if edition < Edition::Third => Err(CommandError::NotSupported {
            what: format!("an index of type '{kind}' below feature level 7"),
        }),
        Some(PLANE) => Ok(PLANE_OPTIONS),
        Some(_) => Ok(SPHERE_OPTIONS),
    }
}

/// Whether `name` is a geospatial option that does not apply to the index type of `spec`. MongoDB
/// silently drops such options.
pub(super) fn is_of_other_kind(name: &str, value: RawBsonRef<'_>, spec: &RawDocument) -> bool {
    let own = options_of(spec, Edition::LAST_FROZEN).unwrap_or_default();
    let is_mistyped = name == VERSION && Numeric::of(value).is_none();
    OPTIONS.contains(&name) && !own.contains(&name) && !is_mistyped
}

/// Rejects a collation on a `2d` index.
pub(super) fn check_collation(
    kind: &IndexKind,
    collation: Option<&Collation>,
) -> Result<(), CommandError> {
    match (kind, collation) {
        (IndexKind::Geo(geo), Some(_)) if geo.plane().is_some() => Err(cannot_create(
            "Index type '2d' does not support collation; specify {locale: \"simple\"} if the \
             collection has a default collation",
        )),
        _ => Ok(()),
    }
}

/// Whether `index` and `kind` are geospatial indexes of the same type with the same location
/// fields.
pub(super) fn have_same_fields(index: &IndexEntry, kind: &IndexKind) -> bool {
    matches!((&index.kind, kind), (IndexKind::Geo(one), IndexKind::Geo(other))
        if one.name() == other.name() && one.positions == other.positions)
}

/// Rejects a `2d` index that differs from `index` only in `bits`, `min` or `max`.
pub(super) fn check_same_grid(index: &IndexEntry, kind: &IndexKind) -> Result<(), CommandError> {
    match kind {
        IndexKind::Geo(geo) if geo.plane().is_some() && index.kind != *kind => {
            Err(CommandError::IndexOptionsConflict {
                message: format!(
                    "An equivalent index already exists with different options: {}",
                    display::document(&index.spec)
                ),
            })
        }
        _ => Ok(()),
    }
}

fn kind_of(key: &RawDocument) -> Option<&str> {
    let mut kinds = raw::elements(key).filter_map(|field| field.value().as_str());
    kinds.find(|kind| matches!(*kind, PLANE | SPHERE))
}

fn number(spec: &RawDocument, name: &str) -> Result<Option<f64>, DocumentError> {
    let mistyped = || DocumentError::type_mismatch(format!("The field '{name}' must be a number"));
    let number = |value| {
        Numeric::of(value)
            .map(Numeric::as_double)
            .ok_or_else(mistyped)
    };
    raw::field(spec, name).map(number).transpose()
}
