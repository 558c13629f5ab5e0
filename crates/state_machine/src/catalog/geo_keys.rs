//! The keys of a document in a geospatial index: every combination of its cells and of the values
//! of the other fields. Unlike in other indexes, parallel arrays are allowed.

use bson::{RawBsonRef, RawDocument};
use document::key_encoding::{self, Direction};
use document::number::Numeric;
use document::path::{KeyRules, LeafArrays, Path, index_keys_by};
use document::{DocumentError, display, raw};
use geometry::{CellId, FlatPoint, Geometry, Grid};

use super::geo::{GeoIndex, encode_cell};

/// The maximum length of an `_id`, a location or a parse error that an error message quotes.
const QUOTED_BYTES_MAX: usize = 400;

impl GeoIndex {
    /// The sorted keys of `document`, and whether they make the index multikey. Key generation
    /// stops soon after it exceeds a limit of `rules`.
    pub(super) fn keys(
        &self,
        document: &RawDocument,
        fields: &[(Path, Direction)],
        rules: &KeyRules<'_>,
    ) -> Result<(Vec<Vec<u8>>, bool), DocumentError> {
        let (mut located, mut multikey) = (Vec::new(), false);
        for position in self.positions() {
            let cells = self.cells(document, &fields[*position].0)?;
            let is_shape = |cell: &CellId| cell.level() < self.space().level_max();
            // Two locations make the index multikey even if they share a cell, because each may
            // satisfy a different query condition.
            multikey |= cells.len() > 1 || cells.iter().any(is_shape);
            located.push(cells);
        }
        if !self.is_first_version && located.iter().all(Vec::is_empty) {
            return Ok((Vec::new(), false));
        }
        let mut located = located.into_iter();
        let mut keys = vec![Vec::new()];
        for (position, field) in fields.iter().enumerate() {
            let parts = if self.positions().contains(&position) {
                encode_cells(located.next().unwrap_or_default())
            } else {
                let (parts, has_array) =
                    index_keys_by(document, std::slice::from_ref(field), rules)?;
                multikey |= has_array;
                parts
            };
            keys = combine(&keys, &parts, rules);
        }
        Ok((keys, multikey))
    }

    /// The cells of all locations at `path`, with duplicates.
    fn cells(&self, document: &RawDocument, path: &Path) -> Result<Vec<CellId>, DocumentError> {
        let mut values = Vec::new();
        path.any(document, LeafArrays::Whole, &mut |value| {
            values.extend(value);
            false
        });
        let mut cells = Vec::new();
        if self.plane().is_none() && values.iter().all(|value| is_absent(*value)) {
            return Ok(cells);
        }
        for value in values {
            let added = match self.plane() {
                Some(grid) => add_plane_cells(grid, value, &mut cells),
                None => self.sphere_cells(value).map(|more| cells.extend(more)),
            };
            added.map_err(|(code, fault)| {
                let id = raw::field(document, "_id").unwrap_or(RawBsonRef::Null);
                let [id, value, fault] =
                    [display::value(id), display::value(value), fault].map(shortened);
                let path = path.as_str();
                let message =
                    format!("Can't extract geo keys: {{ _id: {id}, {path}: {value} }}  {fault}");
                DocumentError::location(code, message)
            })?;
        }
        Ok(cells)
    }

    fn sphere_cells(&self, value: RawBsonRef<'_>) -> Result<Vec<CellId>, Fault> {
        let cells = Geometry::parse_stored(value).and_then(|geometry| geometry.cells());
        let cells = cells.map_err(|error| (16755, error.to_string()))?;
        let kind = value
            .as_document()
            .and_then(|it| raw::field(it, "type")?.as_str());
        let is_new = |kind: &str| kind.starts_with("Multi") || kind == "GeometryCollection";
        if self.is_first_version && kind.is_some_and(is_new) {
            let fault = "given geometry can't be indexed in the old index format";
            return Err((16755, fault.to_owned()));
        }
        Ok(cells)
    }
}

/// MongoDB's error code and message for an invalid location.
type Fault = (i32, String);

fn is_absent(value: RawBsonRef<'_>) -> bool {
    matches!(value, RawBsonRef::Null | RawBsonRef::Undefined)
        || raw::as_container(value).is_some_and(RawDocument::is_empty)
}

/// Adds the cells of a coordinate pair, or of an array or object of pairs. Other values have no
/// cells.
fn add_plane_cells(
    grid: Grid,
    value: RawBsonRef<'_>,
    cells: &mut Vec<CellId>,
) -> Result<(), Fault> {
    let Some(container) = raw::as_container(value) else {
        return Ok(());
    };
    let first = raw::elements(container).next();
    if first.is_some_and(|first| Numeric::of(first.value()).is_some()) {
        cells.push(plane_cell(grid, container)?);
        return Ok(());
    }
    for member in raw::elements(container) {
        let fault = "location object expected, location array not in correct format";
        let pair = raw::as_container(member.value()).ok_or_else(|| (16804, fault.to_owned()))?;
        if !pair.is_empty() {
            cells.push(plane_cell(grid, pair)?);
        }
    }
    Ok(())
}

fn plane_cell(grid: Grid, pair: &RawDocument) -> Result<CellId, Fault> {
    let mut numbers = raw::elements(pair).map(|it| Numeric::of(it.value()).map(Numeric::as_double));
    match (numbers.next(), numbers.next()) {
        (Some(Some(x)), Some(Some(y))) => grid.cell(FlatPoint { x, y }).ok_or_else(|| {
            let [min, max] = grid.bounds();
            (13027, format!("point not in interval of [ {min}, {max} ]"))
        }),
        (_, None) => Err((13068, "geo field only has 1 element".to_owned())),
        _ => Err((
            13026,
            "geo values must be 'legacy coordinate pairs' for 2d indexes".to_owned(),
        )),
    }
}

/// The distinct encoded cells, ascending; null for a field without a location.
fn encode_cells(mut cells: Vec<CellId>) -> Vec<Vec<u8>> {
    if cells.is_empty() {
        let mut null = Vec::new();
        key_encoding::encode(RawBsonRef::Null, Direction::Ascending, &mut null);
        return vec![null];
    }
    cells.sort_unstable();
    cells.dedup();
    let encode = |cell: CellId| {
        let mut part = Vec::new();
        encode_cell(cell.bits(), &mut part);
        part
    };
    cells.into_iter().map(encode).collect()
}

/// The cross product of `keys` and `parts`, concatenated, in ascending order. Stops after the first
/// key that exceeds a limit of `rules`.
fn combine(keys: &[Vec<u8>], parts: &[Vec<u8>], rules: &KeyRules<'_>) -> Vec<Vec<u8>> {
    let (mut combined, mut bytes) = (Vec::new(), 0_usize);
    for key in keys {
        for part in parts {
            let length = key.len() + part.len();
            combined.push([&key[..], part].concat());
            bytes += length;
            let fits = length <= rules.key_bytes_max
                || rules.long_keys.is_some_and(|budget| budget.spend(length));
            if !fits || combined.len() > rules.keys_max || bytes > rules.total_bytes_max {
                return combined;
            }
        }
    }
    combined
}

fn shortened(mut text: String) -> String {
    if text.len() > QUOTED_BYTES_MAX {
        text.truncate(text.floor_char_boundary(QUOTED_BYTES_MAX));
        text.push_str("...");
    }
    text
}
