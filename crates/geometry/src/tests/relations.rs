use super::*;
use crate::{EARTH_RADIUS_METERS, Point};

const WITHIN: [bool; 2] = [true, true];
const OVERLAPS: [bool; 2] = [false, true];
const APART: [bool; 2] = [false, false];

fn check(query: &RawBson, cases: &[(RawBson, [bool; 2])]) {
    for (number, (value, expected)) in cases.iter().enumerate() {
        assert_eq!(relations(query, value), *expected, "case {number}");
    }
}

fn square(west: i32, south: i32, side: i32) -> RawBson {
    polygon(&[&rectangle(west, south, west + side, south + side)])
}

#[test]
fn shared_edges_and_vertices() {
    check(
        &square(0, 0, 10),
        &[
            (square(0, 0, 10), WITHIN),
            (polygon(&[&[[10., 10.], [10., 0.], [0., 0.]]]), WITHIN),
            (square(10, 0, 10), APART),
            (square(10, 10, 10), APART),
            (square(5, 5, 10), OVERLAPS),
            (square(-5, -5, 20), OVERLAPS),
            (line(&[[0., 0.], [10., 0.]]), WITHIN),
            (line(&[[10., 0.], [0., 0.]]), APART),
            (line(&[[5., 5.], [10., 10.], [5., 6.]]), WITHIN),
            (line(&[[5., 5.], [10., 10.], [15., 16.]]), OVERLAPS),
            (line(&[[0., 0.], [-5., -5.]]), APART),
            (line(&[[0., 2.], [0., 5.]]), APART),
            (line(&[[0., 5.], [10., 5.], [5., 0.], [5., 5.]]), WITHIN),
            (line(&[[-5., 5.], [0., 5.], [-5., 6.]]), APART),
            (line(&[[5., 5.], [0., 5.], [-5., 6.]]), OVERLAPS),
            (point([10., 10.]), WITHIN),
            (point([0., 5.]), WITHIN),
            (point([10. + 1e-9, 5.]), WITHIN),
            (point([10. + 1e-6, 5.]), APART),
            // The northern edge is a great circle, which bulges toward the pole.
            (point([5., 10.03]), WITHIN),
        ],
    );
    check(
        &line(&[[0., 0.], [0., 10.]]),
        &[
            (line(&[[0., 10.], [5., 20.]]), OVERLAPS),
            (line(&[[-1., 5.], [1., 5.]]), OVERLAPS),
            (line(&[[179., -5.], [-179., -5.]]), APART),
            (point([0., 5.]), OVERLAPS),
        ],
    );
}

#[test]
fn holes_and_several_parts() {
    let holed = polygon(&[&rectangle(0, 0, 10, 10), &rectangle(3, 3, 6, 6)]);
    check(
        &holed,
        &[
            (holed.clone(), WITHIN),
            (square(3, 3, 3), APART),
            (square(4, 4, 1), APART),
            (square(2, 2, 5), OVERLAPS),
            (point([3., 3.]), WITHIN),
            (line(&[[6., 3.], [3., 3.]]), WITHIN),
        ],
    );
    let ends = [[1., 5.], [14., 5.]];
    check(
        &collection([square(0, 0, 10), square(5, 0, 10), point([50., 50.])]),
        &[
            (object("MultiPoint", positions(&ends)), WITHIN),
            (line(&ends), OVERLAPS),
            (point([50., 50.]), OVERLAPS),
        ],
    );
}

#[test]
fn poles_the_antimeridian_and_big_polygons() {
    check(
        &polygon(&[&[[0., 80.], [-120., 80.], [120., 80.]]]),
        &[(point([17., 90.]), WITHIN), (point([0., -90.]), APART)],
    );
    check(
        &polygon(&[&rectangle(170, -10, -170, 10)]),
        &[(pair([-180., 0.]), WITHIN), (pair([0., 0.]), APART)],
    );
    check(
        &polygon(&[&rectangle(179, 88, 180, 90)]),
        &[(point([180., 89.]), WITHIN), (point([180., 90.]), WITHIN)],
    );
    let mut clockwise = rectangle(0, 0, 10, 10);
    clockwise.reverse();
    check(
        &big_polygon(&[&clockwise]),
        &[
            (point([-170., 0.]), WITHIN),
            (point([5., 5.]), APART),
            (square(0, 0, 10), APART),
            (square(10, 0, 10), WITHIN),
            (square(-5, -5, 20), OVERLAPS),
            (polygon(&[&rectangle(-5, -5, 15, 15), &clockwise]), WITHIN),
            (line(&[[0., 0.], [10., 0.]]), OVERLAPS),
        ],
    );
}

#[test]
fn a_cap_contains_a_shape_only_with_its_interior() {
    let cap = region("$centerSphere", &rawbson!([[180, 0], 3.1]));
    assert!(cap.matches(Relation::Within, &stored(&square(10, 10, 10))));
    assert!(!cap.matches(Relation::Within, &stored(&square(-10, -10, 20))));
    assert!(!cap.matches(Relation::Within, &stored(&line(&[[-9., 1.], [9., 1.]]))));
}

#[test]
fn a_flat_polygon_excludes_slanted_edges_on_its_left() {
    let diamond = positions(&[[0., 2.], [2., 0.], [4., 2.], [2., 4.]]);
    let diamond = region("$polygon", &diamond);
    let rows = [0., 1., 2., 3., 4.].map(|y| {
        let matches = |x| diamond.matches(Relation::Within, &stored(&pair([x, y])));
        String::from_iter([0., 1., 2., 3., 4.].map(|x| if matches(x) { '#' } else { '.' }))
    });
    assert_eq!(rows, ["..#..", "..##.", "#####", "..##.", "..#.."]);
}

#[test]
fn distance_is_to_the_nearest_point() {
    let holed = polygon(&[&rectangle(-10, -10, 10, 10), &rectangle(-1, -5, 2, 5)]);
    for (value, [x, y], degrees) in [
        (pair([-179., 0.]), [179., 0.], 2.),
        (line(&[[-10., 0.], [10., 0.]]), [3., 4.], 4.),
        (line(&[[-10., 0.], [10., 0.]]), [15., 0.], 5.),
        (line(&[[-10., 0.], [10., 0.]]), [0., 90.], 90.),
        (holed.clone(), [5., 0.], 0.),
        (holed.clone(), [0., 0.], 1.),
        (collection([holed, point([14., 0.])]), [13., 0.], 1.),
    ] {
        let distance = stored(&value).distance(Point::from_degrees(x, y).unwrap());
        let error = distance.unwrap() - f64::to_radians(degrees);
        assert!(error.abs() * EARTH_RADIUS_METERS < 1e-6, "from {x}, {y}");
    }
}
