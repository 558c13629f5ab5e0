//! Bounds on the location fields of a geospatial index: the cells that cover a region.
//!
//! They are never exact, so the filter is tested on every document.

use std::ops::Bound;

use document::DocumentError;
use geometry::{CellId, Space};
use query_language::filter::Interval;
use query_language::near::Near;
use state_machine::catalog::geo::{GeoIndex, cell_value};
use state_machine::catalog::{IndexEntry, IndexKind};

use super::bounds;
use super::conjunction::Conjunction;

/// The maximum cells in a region's covering. More cells fit the region better, so fewer documents
/// are fetched, but each cell may cost a seek.
const COVERING_CELLS_MAX: usize = 48;

/// The geospatial part of `index`, if it has one.
pub(crate) fn geo(index: &IndexEntry) -> Option<&GeoIndex> {
    match &index.kind {
        IndexKind::Geo(geo) => Some(geo),
        _ => None,
    }
}

/// Narrows the bounds of each location field to the regions in `conjunction`. Returns whether any
/// region was applied; if so, documents that are absent from the index cannot match.
pub(crate) fn narrow(
    index: &IndexEntry,
    conjunction: &Conjunction<'_>,
    bounds: &mut [Vec<Interval>],
) -> bool {
    let Some(geo) = geo(index) else {
        return false;
    };
    let (conditions, mut has_region) = (conjunction.geo_conditions(), false);
    for position in geo.positions() {
        let field = index.fields[*position].0.as_str();
        let coverings = conditions
            .iter()
            .filter(|condition| condition.path == field)
            .filter_map(|condition| geo.space().cover(&condition.region, COVERING_CELLS_MAX));
        // In a multikey index, different entries of one document may satisfy different regions, so
        // the bounds cannot be intersected and only the first region is used.
        for cells in coverings.take(if index.multikey { 1 } else { usize::MAX }) {
            bounds[*position] = bounds::intersect(&bounds[*position], &intervals(index, &cells));
            has_region = true;
        }
    }
    has_region
}

/// The intervals of a location field of `index` that cover the distance range of `near`.
pub(crate) fn around(index: &IndexEntry, geo: &GeoIndex, near: &Near) -> Vec<Interval> {
    // The margin compensates for the rounding error of the division by the scale.
    let radius = near.distances().end() / near.scale() * (1.0 + 1e-12);
    let cells = geo
        .space()
        .cover_around(near.center(), radius, COVERING_CELLS_MAX);
    intervals(index, &cells)
}

/// Whether the index measures distances in the same space as `near`.
pub(crate) fn serves(geo: &GeoIndex, near: &Near) -> bool {
    match geo.space() {
        Space::Sphere => near.center().is_on_sphere(),
        Space::Plane(_) => !near.is_geojson(),
    }
}

/// Rejects a center outside the bounds of a `2d` index, as MongoDB does.
pub(crate) fn check_center(index: &IndexEntry, near: &Near) -> Result<(), DocumentError> {
    let grid = geo(index).and_then(GeoIndex::plane);
    match grid.filter(|grid| Space::Plane(*grid).leaf(near.center()).is_none()) {
        Some(grid) => {
            let [min, max] = grid.bounds();
            let message = format!("point not in interval of [ {min}, {max} ]");
            Err(DocumentError::location(16433, message))
        }
        None => Ok(()),
    }
}

/// The id intervals of `cells` and their descendants, and of their ancestors if the index can
/// contain ancestor cells. No interval is a single point, because the planner would take the field
/// for constant, although documents in one cell have different locations.
fn intervals(index: &IndexEntry, cells: &[CellId]) -> Vec<Interval> {
    let range = |cell: &CellId| (cell.range_min().bits(), cell.range_max().bits());
    let mut ranges: Vec<(u64, u64)> = cells.iter().map(range).collect();
    if index.multikey && geo(index).is_some_and(|geo| geo.plane().is_none()) {
        let ancestors = cells.iter().flat_map(|cell| cell.ancestors());
        ranges.extend(ancestors.map(|cell| (cell.bits(), cell.bits())));
        ranges.sort_unstable();
    }
    // Merge the ranges of neighboring cells. Exactly one id, that of a common ancestor, lies
    // between them.
    ranges.dedup_by(|next, previous| {
        let is_adjacent = next.0 <= previous.1 + 2;
        if is_adjacent {
            previous.1 = previous.1.max(next.1);
        }
        is_adjacent
    });
    let interval = |(first, last): (u64, u64)| Interval {
        lower: Bound::Included(cell_value(first)),
        upper: Bound::Excluded(cell_value(last + 1)),
    };
    ranges.into_iter().map(interval).collect()
}
