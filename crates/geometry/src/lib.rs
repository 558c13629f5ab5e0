//! Geometry on the sphere and in the plane, with MongoDB's semantics.
//!
//! A [`Geometry`] is a stored value: a legacy coordinate pair or a GeoJSON object. A [`Region`] is
//! the shape in a query. On the sphere, edges are the shorter great-circle arcs and distances are
//! radians; [`EARTH_RADIUS_METERS`] converts them.
//!
//! # Indexing
//!
//! A geometry is indexed under [`Geometry::cells`]. If it matches a region, one of those cells
//! overlaps a cell of [`Region::cover`]: it is that cell, a descendant or an ancestor. The same
//! holds for [`Annulus::cover`] and a geometry whose distance is in the annulus. A [`Grid`] gives
//! the same guarantee for points in the plane. Coverings are approximate, so every candidate is
//! rechecked.
//!
//! # Boundaries
//!
//! - A point stands for its leaf cell, which is about 1 cm wide. It matches a line, polygon or cap
//!   that touches this cell.
//! - Lines and polygons are compared exactly. Polygons that only share edges or vertices do not
//!   intersect. A line along a polygon's edge is inside if the interior is on its left. Lines that
//!   share a vertex intersect.
//! - A line that ends or turns in the middle of a polygon's edge does not cross it. Any other
//!   vertex in the middle of an edge is on one side of it, decided by rounding.
//!
//! # Determinism
//!
//! Results are bit-identical on every platform, because only IEEE 754 basic operations and the
//! pinned `libm` are used. Work is charged to [`document::work`]. The validity rules, predicate
//! results, cells of stored geometries and work charges are all part of the log and index formats,
//! and must not change.
#![forbid(unsafe_code)]

mod box_tree;
mod cell;
mod chains;
mod covering;
mod edge;
mod flat;
mod geojson;
mod grid;
mod orientation;
mod point;
mod polygon;
mod region;
mod shapes;
mod space;
mod stored;
#[cfg(test)]
mod tests;
mod vector;

pub use cell::CellId;
pub use covering::Annulus;
pub use flat::FlatPoint;
pub use grid::Grid;
pub use point::{EARTH_RADIUS_METERS, Point};
pub use region::{Region, Relation};
pub use space::{Center, Space};
pub use stored::Geometry;
