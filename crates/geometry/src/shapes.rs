//! Points, lines and polygons on the sphere, and `Shapes`, the parsed form of a GeoJSON object.

use std::f64::consts::PI;

use crate::box_tree::BoxTree;
use crate::cell::{Cell, CellId, LEAF_DIAMETER_MAX, Patch};
use crate::chains::Chains;
use crate::covering::{self, Overlap};
use crate::point::Point;
use crate::polygon::Polygon;
use crate::vector::{Bounds, Vector};

#[derive(Debug)]
pub(crate) enum Shape {
    Point(Vector),
    Line(Box<Chains>),
    Polygon(Box<Polygon>),
}

/// The union of one or more shapes, which may overlap, with a spatial index over them.
#[derive(Debug)]
pub(crate) struct Shapes {
    parts: Vec<Shape>,
    tree: BoxTree,
}

impl Shape {
    pub fn is_within_cap(&self, center: Point, radius: f64) -> bool {
        let center = center.0;
        match self {
            _ if radius >= PI => true,
            Shape::Point(point) => {
                let excess = center.angle(*point) - radius;
                excess <= 0.0
                    || (excess < LEAF_DIAMETER_MAX
                        && Patch::around(*point).distance(center) <= radius)
            }
            // The point that is farthest from the center is the one nearest to its antipode.
            _ => PI - self.distance(-center) <= radius,
        }
    }

    fn distance(&self, from: Vector) -> f64 {
        match self {
            Shape::Point(point) => from.angle(*point),
            Shape::Line(line) => line.distance(from),
            Shape::Polygon(polygon) if polygon.contains_point(from) => 0.0,
            Shape::Polygon(polygon) => polygon.rings().distance(from),
        }
    }

    fn bounds(&self) -> Bounds {
        match self {
            Shape::Point(point) => Bounds::of(*point).padded(LEAF_DIAMETER_MAX),
            Shape::Line(line) => line.bounds(),
            Shape::Polygon(polygon) => polygon.bounds(),
        }
    }

    /// Whether this shape contains `other`. Always false for a point or a line.
    fn contains(&self, other: &Shape) -> bool {
        match (self, other) {
            (Shape::Polygon(_), Shape::Point(point)) => self.touches(*point),
            (Shape::Polygon(polygon), Shape::Line(line)) => polygon.contains_line(line),
            (Shape::Polygon(polygon), Shape::Polygon(other)) => polygon.contains(other),
            (Shape::Point(_) | Shape::Line(_), _) => false,
        }
    }

    fn intersects(&self, other: &Shape) -> bool {
        match (self, other) {
            (Shape::Point(point), shape) | (shape, Shape::Point(point)) => shape.touches(*point),
            (Shape::Line(one), Shape::Line(other)) => one.meets(other),
            (Shape::Line(line), Shape::Polygon(polygon))
            | (Shape::Polygon(polygon), Shape::Line(line)) => polygon.intersects_line(line),
            (Shape::Polygon(one), Shape::Polygon(other)) => one.intersects(other),
        }
    }

    /// Whether the shape has a point in the leaf cell of `point`.
    fn touches(&self, point: Vector) -> bool {
        let leaf = || Patch::around(point);
        match self {
            Shape::Point(own) => Cell::leaf(*own) == Cell::leaf(point),
            Shape::Line(line) => line.enters(&leaf()),
            Shape::Polygon(polygon) => {
                polygon.contains_point(point) || polygon.rings().enters(&leaf())
            }
        }
    }

    fn overlap(&self, patch: &Patch) -> Overlap {
        match self {
            Shape::Point(point) if patch.contains(*point) => Overlap::Partial,
            Shape::Line(line) if line.enters(patch) => Overlap::Partial,
            Shape::Point(_) | Shape::Line(_) => Overlap::None,
            Shape::Polygon(polygon) => polygon.overlap(patch),
        }
    }
}

impl Shapes {
    pub fn new(parts: Vec<Shape>) -> Shapes {
        let tree = BoxTree::new(0..parts.len(), |part| parts[part].bounds());
        Shapes { parts, tree }
    }

    pub fn parts(&self) -> &[Shape] {
        &self.parts
    }

    /// Whether a single part contains `shape`. As in MongoDB, it is not enough that several parts
    /// cover it together.
    pub fn contains(&self, shape: &Shape) -> bool {
        self.any_near(shape, |part| part.contains(shape))
    }

    pub fn intersects(&self, shape: &Shape) -> bool {
        self.any_near(shape, |part| part.intersects(shape))
    }

    pub fn distance(&self, from: Point) -> f64 {
        let distances = self.parts.iter().map(|part| part.distance(from.0));
        distances.fold(PI, f64::min)
    }

    pub fn cover(&self, level_max: u8, cells_max: usize) -> Vec<CellId> {
        covering::cover(Cell::faces(), level_max, cells_max, |cell| {
            let patch = Patch::padded(cell);
            let mut overlap = Overlap::None;
            self.tree.any(
                |node| patch.may_enter(node),
                |part| {
                    overlap = self.parts[part].overlap(&patch);
                    overlap != Overlap::None
                },
            );
            overlap
        })
    }

    fn any_near(&self, shape: &Shape, test: impl Fn(&Shape) -> bool) -> bool {
        let bounds = shape.bounds();
        self.tree.any(
            |node| node.overlaps(&bounds),
            |part| self.parts[part].bounds().overlaps(&bounds) && test(&self.parts[part]),
        )
    }
}
