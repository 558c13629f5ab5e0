//! Checks that work grows about linearly with the size of a shape, and that a test against an
//! already parsed shape takes logarithmic work.

use std::f64::consts::TAU;

use document::work::{self, Limits};

use super::*;

pub(super) fn counted<T>(evaluate: impl FnOnce() -> T) -> (T, u64) {
    let (outcome, steps) = work::metered(Limits::for_input(1 << 30), evaluate);
    (outcome.unwrap(), steps)
}

/// A ring whose vertices deviate from a circle by up to `roughness` times their spacing.
fn ring(count: u64, radius: f64, roughness: f64) -> Vec<Position> {
    let spacing = TAU / count as f64;
    let vertex = |number| {
        let noise = (splitmix::number_at(1, number) % 1000) as f64 / 1000.;
        let radius = radius * (1. - noise * roughness * spacing);
        let (sin, cos) = libm::sincos(number as f64 * spacing);
        [13. + radius * cos, 52. + radius * sin]
    };
    (0..count).map(vertex).collect()
}

#[test]
fn large_polygons_take_linear_work() {
    for count in [250, 4_000] {
        let outline = polygon(&[&ring(count, 1., 5.)]);
        let (geometry, steps) = counted(|| stored(&outline));
        assert!(steps < 70 * count, "{steps} to validate {count}");
        assert!(counted(|| geometry.cells()).1 < 5_000);

        let query = region("$geometry", &outline);
        let (matches, steps) = counted(|| query.matches(Relation::Within, &geometry));
        assert!(matches && steps < 100 * count, "{steps} to compare {count}");

        let flat = region("$polygon", &positions(&ring(count, 1., 5.)));
        for (radius, is_inside) in [(0.8, true), (1.01, false)] {
            for [x, y] in ring(20, radius, 0.) {
                let triangle = polygon(&[&[[x, y], [x + 1e-3, y], [x, y + 1e-3]]]);
                for (query, value) in [
                    (&query, pair([x, y])),
                    (&flat, pair([x, y])),
                    (&query, triangle),
                ] {
                    let value = stored(&value);
                    let (matches, steps) = counted(|| query.matches(Relation::Within, &value));
                    assert_eq!(matches, is_inside);
                    assert!(steps < 400, "{steps} for one test against {count}");
                }
            }
        }
    }
}

#[test]
fn many_holes_and_parts_are_not_compared_pairwise() {
    let triangles: Vec<[Position; 3]> = (0..2_500)
        .map(|number| [f64::from(number / 50) / 10., f64::from(number % 50) / 10.])
        .map(|[x, y]| [[x + 1., y + 1.], [x + 1.05, y + 1.], [x + 1., y + 1.05]])
        .collect();
    let shell = rectangle(0, 0, 10, 10);
    let mut outlines = vec![&shell[..]];
    outlines.extend(triangles.iter().map(|it| &it[..]));
    let parts = array(triangles.iter().map(|it| rings(&[it])));
    for value in [polygon(&outlines), object("MultiPolygon", parts)] {
        let (matches, steps) = counted(|| relations(&value, &value));
        assert_eq!(matches, [true, true]);
        assert!(steps < 1_200 * 2_500, "{steps}");
    }
}

#[test]
fn an_exhausted_meter_stops_the_work() {
    let outline = polygon(&[&ring(1_000, 1., 5.)]);
    let limits = Limits {
        steps: 1_000,
        bytes: 0,
    };
    let (outcome, _) = work::metered(limits, || assert!(try_stored(&outline).is_err()));
    assert!(outcome.is_err());
}
