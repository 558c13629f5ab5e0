//! Legacy coordinate pairs, and the shapes of the plane: `$box`, `$center` and `$polygon`.

use bson::{RawBsonRef, RawDocument};
use document::number::Numeric;
use document::{DocumentError, display, raw};

use crate::box_tree::BoxTree;
use crate::covering::{Annulus, Overlap};
use crate::point::Point;
use crate::vector::{Bounds, Vector};

/// A pair of finite coordinates. On the sphere, `x` is the longitude and `y` the latitude.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct FlatPoint {
    /// The first coordinate.
    pub x: f64,
    /// The second coordinate.
    pub y: f64,
}

/// A closed rectangle.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rectangle {
    pub min: FlatPoint,
    pub max: FlatPoint,
}

#[derive(Debug)]
pub(crate) enum FlatShape {
    Box(Rectangle),
    Disk(Annulus<FlatPoint>),
    Polygon(FlatPolygon),
}

/// A ring that may cross itself; the even-odd rule defines its interior.
#[derive(Debug)]
pub(crate) struct FlatPolygon {
    /// The vertices, with the first one repeated at the end.
    vertices: Vec<FlatPoint>,
    tree: BoxTree,
}

impl FlatPoint {
    /// Parses an array or object of exactly two numbers. Errors are `BadValue`.
    pub fn parse(value: RawBsonRef<'_>) -> Result<FlatPoint, DocumentError> {
        FlatPoint::parse_pair(Some(value))
    }

    /// Parses an array or object that starts with two numbers. Errors are `BadValue`.
    pub fn parse_leading(value: RawBsonRef<'_>) -> Result<FlatPoint, DocumentError> {
        FlatPoint::take(&mut values(point_container(Some(value))?))
    }

    /// The Euclidean distance.
    pub fn distance(self, other: FlatPoint) -> f64 {
        length(self.x - other.x, self.y - other.y)
    }

    /// The point with this longitude and latitude; `BadValue` if they are out of range.
    pub fn on_sphere(self) -> Result<Point, DocumentError> {
        Point::from_degrees(self.x, self.y).ok_or_else(|| self.out_of_range())
    }

    pub(crate) fn out_of_range(self) -> DocumentError {
        DocumentError::bad_value(format!(
            "Longitude/latitude is out of bounds, lng: {} lat: {}",
            self.x, self.y
        ))
    }

    fn parse_pair(value: Option<RawBsonRef<'_>>) -> Result<FlatPoint, DocumentError> {
        let mut values = values(point_container(value)?);
        let point = FlatPoint::take(&mut values)?;
        match values.next() {
            None => Ok(point),
            Some(_) => Err(DocumentError::bad_value(
                "Point must only contain two numeric elements",
            )),
        }
    }

    fn take<'a>(
        values: &mut impl Iterator<Item = RawBsonRef<'a>>,
    ) -> Result<FlatPoint, DocumentError> {
        let mut coordinate = || {
            let value = values.next();
            let number = value.and_then(Numeric::of).map(Numeric::as_double);
            number.ok_or_else(|| wrong_type("Point must only contain numeric elements", value))
        };
        let (x, y) = (coordinate()?, coordinate()?);
        if !x.is_finite() || !y.is_finite() {
            return Err(DocumentError::bad_value(
                "Point coordinates must be finite numbers",
            ));
        }
        Ok(FlatPoint { x, y })
    }

    fn vector(self) -> Vector {
        Vector([self.x, self.y, 0.0])
    }
}

impl Rectangle {
    pub fn center(&self) -> FlatPoint {
        let Vector([x, y, _]) = self.bounds().center();
        FlatPoint { x, y }
    }

    pub fn overlap_with(&self, annulus: &Annulus<FlatPoint>) -> Overlap {
        let [nearest, farthest] = self.distances(annulus.center);
        annulus.overlap(nearest, farthest)
    }

    /// Lower and upper bounds on the distance from `center` to any point of the rectangle.
    pub fn distances(&self, center: FlatPoint) -> [f64; 2] {
        let (below, above) = (
            self.min.vector() - center.vector(),
            center.vector() - self.max.vector(),
        );
        let nearest = |axis: usize| below.0[axis].max(above.0[axis]).max(0.0);
        let farthest = |axis: usize| below.0[axis].abs().max(above.0[axis].abs());
        // Widen the bounds slightly, because rounding makes `length` not exactly monotonic.
        [
            length(nearest(0), nearest(1)) * (1.0 - 1e-14),
            length(farthest(0), farthest(1)) * (1.0 + 1e-14),
        ]
    }

    fn spanning(a: FlatPoint, b: FlatPoint) -> Rectangle {
        let corner = |pick: fn(f64, f64) -> f64| FlatPoint {
            x: pick(a.x, b.x),
            y: pick(a.y, b.y),
        };
        Rectangle {
            min: corner(|a, b| if a < b { a } else { b }),
            max: corner(|a, b| if a > b { a } else { b }),
        }
    }

    fn contains(&self, point: FlatPoint) -> bool {
        (self.min.x..=self.max.x).contains(&point.x) && (self.min.y..=self.max.y).contains(&point.y)
    }

    fn bounds(&self) -> Bounds {
        Bounds {
            min: self.min.vector(),
            max: self.max.vector(),
        }
    }
}

impl FlatShape {
    /// Parses the two opposite corners of a `$box`. As in MongoDB, further values are ignored.
    pub fn parse_box(corners: &RawDocument) -> Result<FlatShape, DocumentError> {
        let mut corners = values(corners);
        let first = FlatPoint::parse_pair(corners.next())?;
        let second = FlatPoint::parse_pair(corners.next())?;
        Ok(FlatShape::Box(Rectangle::spanning(first, second)))
    }

    pub fn parse_polygon(vertices: &RawDocument) -> Result<FlatShape, DocumentError> {
        let vertices = values(vertices).map(FlatPoint::parse);
        let mut vertices = vertices.collect::<Result<Vec<_>, _>>()?;
        let count = vertices.len();
        if count < 3 {
            return Err(DocumentError::bad_value(format!(
                "Polygon must have at least 3 points, instead got {count} vertices"
            )));
        }
        vertices.push(vertices[0]);
        let tree = BoxTree::new(0..count, |edge| {
            Rectangle::spanning(vertices[edge], vertices[edge + 1]).bounds()
        });
        Ok(FlatShape::Polygon(FlatPolygon { vertices, tree }))
    }

    pub fn contains(&self, point: FlatPoint) -> bool {
        match self {
            FlatShape::Box(rectangle) => rectangle.contains(point),
            FlatShape::Disk(disk) => disk.center.distance(point) <= disk.max,
            FlatShape::Polygon(polygon) => polygon.contains(point),
        }
    }

    pub fn overlap(&self, cell: &Rectangle) -> Overlap {
        match self {
            FlatShape::Box(own) if !own.bounds().overlaps(&cell.bounds()) => Overlap::None,
            FlatShape::Box(own) if own.contains(cell.min) && own.contains(cell.max) => {
                Overlap::Full
            }
            FlatShape::Box(_) => Overlap::Partial,
            FlatShape::Disk(disk) => cell.overlap_with(disk),
            FlatShape::Polygon(polygon) if polygon.may_cut(cell) => Overlap::Partial,
            FlatShape::Polygon(polygon) if polygon.contains(cell.center()) => Overlap::Full,
            FlatShape::Polygon(_) => Overlap::None,
        }
    }
}

impl FlatPolygon {
    /// Tests `point` by ray casting: counts the edges at or to the right of it. As in MongoDB,
    /// vertices and horizontal and vertical edges belong to the polygon. A slanted edge belongs to
    /// it only if the interior is to the left of that edge.
    fn contains(&self, point: FlatPoint) -> bool {
        let ray = Bounds {
            min: point.vector(),
            max: Vector([f64::INFINITY, point.y, 0.0]),
        };
        let mut is_inside = false;
        let is_on_boundary = self.tree.any(
            |node| node.overlaps(&ray),
            |edge| {
                let (a, b) = (self.vertices[edge], self.vertices[edge + 1]);
                let span = Rectangle::spanning(a, b);
                if span.min.y < point.y && point.y <= span.max.y && point.x <= span.max.x {
                    is_inside ^= point.x < span.min.x || point.x <= x_at(a, b, point.y);
                }
                point == a || ((a.x == b.x || a.y == b.y) && span.contains(point))
            },
        );
        is_on_boundary || is_inside
    }

    /// A conservative intersection test: false only if no edge has a point in `cell`.
    fn may_cut(&self, cell: &Rectangle) -> bool {
        let bounds = cell.bounds();
        self.tree.any(
            |node| node.overlaps(&bounds),
            |edge| {
                let (a, b) = (self.vertices[edge], self.vertices[edge + 1]);
                let span = Rectangle::spanning(a, b);
                // `x_at` is monotonic in y, so `low` and `high` bound every crossing that
                // `contains` computes for a point in the cell.
                let low = x_at(a, b, cell.min.y.max(span.min.y));
                let high = x_at(a, b, cell.max.y.min(span.max.y));
                let passes = (low < cell.min.x && high < cell.min.x)
                    || (low > cell.max.x && high > cell.max.x);
                span.bounds().overlaps(&bounds)
                    && (!passes
                        || (cell.min.x..=cell.max.x).contains(&a.x)
                        || (cell.min.x..=cell.max.x).contains(&b.x))
            },
        )
    }
}

/// Parses `[center, radius]`, the operand of `$center` and `$centerSphere`.
pub(crate) fn parse_circle(operand: &RawDocument) -> Result<(FlatPoint, f64), DocumentError> {
    let mut values = values(operand);
    let center = FlatPoint::parse_pair(values.next())?;
    let given = values.next();
    let radius = given.and_then(Numeric::of).map(Numeric::as_double);
    let Some(radius) = radius.filter(|radius| *radius >= 0.0) else {
        return Err(DocumentError::bad_value(format!(
            "Radius must be a non-negative number: {}",
            given.map_or_else(|| "missing".to_owned(), display::value)
        )));
    };
    match values.next() {
        None => Ok((center, radius)),
        Some(_) => Err(DocumentError::bad_value(
            "Only 2 fields allowed for circular region, but more were provided",
        )),
    }
}

/// The values of an object or array.
pub(crate) fn values(container: &RawDocument) -> impl Iterator<Item = RawBsonRef<'_>> {
    raw::elements(container).map(|element| element.value())
}

pub(crate) fn wrong_type(rule: &str, value: Option<RawBsonRef<'_>>) -> DocumentError {
    let name = value.map_or("missing", |value| display::type_name(value.element_type()));
    DocumentError::bad_value(format!("{rule}, instead got type {name}"))
}

pub(crate) fn point_container(
    value: Option<RawBsonRef<'_>>,
) -> Result<&RawDocument, DocumentError> {
    let container = value.and_then(raw::as_container);
    container.ok_or_else(|| wrong_type("Point must be an array or object", value))
}

/// The x coordinate of the line through `a` and `b` at `y`; not finite if the line is horizontal.
fn x_at(a: FlatPoint, b: FlatPoint, y: f64) -> f64 {
    (y - a.y) * (b.x - a.x) / (b.y - a.y) + a.x
}

/// The length of the vector (x, y). It is exact along an axis, and avoids intermediate overflow and
/// underflow.
fn length(x: f64, y: f64) -> f64 {
    let squared = x * x + y * y;
    if x != 0.0 && y != 0.0 && squared.is_normal() {
        squared.sqrt()
    } else {
        libm::hypot(x, y)
    }
}
