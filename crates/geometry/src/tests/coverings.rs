//! Seeded property tests: a covering contains every geometry that a predicate accepts.

use splitmix::Random;

use super::*;
use crate::cell::Cell;
use crate::{Annulus, CellId, Grid, Point};

const SEEDS: u64 = 100;
/// Centers for the scenes: the origin, the antimeridian, the poles, a corner and an edge of the
/// cube, and an ordinary place.
const CENTERS: [Position; 7] = [
    [0., 0.],
    [180., 0.],
    [0., 90.],
    [-70., -90.],
    [45., 35.264_389_682_754_654],
    [-135., 0.],
    [13.4, 52.5],
];

/// A generator of random shapes. They take their vertices from a few positions, so that they often
/// share vertices and edges.
struct Scene {
    random: Random,
    positions: Vec<Position>,
    spread: f64,
}

impl Scene {
    fn new(seed: u64) -> Scene {
        let mut random = Random::new(seed);
        let center = *random.choose(&CENTERS).unwrap();
        let spread = *random.choose(&[1e-7, 1e-3, 2., 90.]).unwrap();
        let steps = *random.choose(&[2, 1 << 20]).unwrap();
        let mut position = || {
            let [x, y] = center.map(|middle| {
                middle + spread * (random.below(2 * steps + 1) as f64 / steps as f64 - 1.)
            });
            let x = if x.abs() > 180. {
                x - 360_f64.copysign(x)
            } else {
                x
            };
            [x, y.clamp(-180. - y, 180. - y)]
        };
        let positions = (0..10).map(|_| position()).collect();
        Scene {
            random,
            positions,
            spread,
        }
    }

    fn vertices(&mut self, count: usize) -> Vec<Position> {
        self.random.shuffle(&mut self.positions);
        self.positions[..count].to_vec()
    }

    fn shape(&mut self) -> RawBson {
        loop {
            let vertices = self.vertices(4);
            let shape = match self.random.below(6) {
                0 => point(vertices[0]),
                1 => object("MultiPoint", positions(&vertices)),
                2 => line(&vertices[..3]),
                3 => polygon(&[&vertices[..3]]),
                4 => polygon(&[&vertices]),
                _ => collection([polygon(&[&vertices[..3]]), line(&vertices[2..])]),
            };
            if try_stored(&shape).is_ok() {
                return shape;
            }
        }
    }

    fn spherical_regions(&mut self) -> Vec<Region> {
        let vertices = self.vertices(3);
        let radius = self.spread.to_radians();
        let operands = [
            ("$geometry", self.shape()),
            ("$geometry", self.shape()),
            ("$geometry", big_polygon(&[&vertices])),
            ("$centerSphere", rawbson!([pair(vertices[0]), radius])),
        ];
        let parse = |(name, value): &(&str, RawBson)| Region::parse(name, value.as_raw_bson_ref());
        operands.iter().filter_map(|it| parse(it).ok()).collect()
    }
}

fn overlap(covering: &[CellId], keys: &[CellId]) -> bool {
    assert!(covering.is_sorted_by(|a, b| a.range_max() < b.range_min()));
    let nest = |a: CellId, b: CellId| a.contains(b) || b.contains(a);
    keys.iter()
        .any(|key| covering.iter().any(|cell| nest(*cell, *key)))
}

#[test]
fn spherical_coverings_contain_every_match() {
    let mut matches = 0;
    for seed in 0..SEEDS {
        let mut scene = Scene::new(seed);
        let geometries: Vec<Geometry> = (0..8).map(|_| stored(&scene.shape())).collect();
        let keys: Vec<Vec<CellId>> = geometries.iter().map(|it| it.cells().unwrap()).collect();
        let cells_max = *scene.random.choose(&[1, 16, 64]).unwrap();
        for region in scene.spherical_regions() {
            let covering = region.cover(cells_max).unwrap();
            assert!(covering.len() <= cells_max.max(6), "seed {seed}");
            for (geometry, keys) in geometries.iter().zip(&keys) {
                let is_within = region.matches(Relation::Within, geometry);
                let intersects = region.matches(Relation::Intersects, geometry);
                assert!(!is_within || intersects || region.is_cap(), "seed {seed}");
                if is_within || intersects {
                    matches += 1;
                    assert!(overlap(&covering, keys), "seed {seed}");
                }
            }
        }
        let [x, y] = scene.positions[0];
        let center = Point::from_degrees(x, y).unwrap();
        for (geometry, keys) in geometries.iter().zip(&keys) {
            let distance = geometry.distance(center).unwrap();
            let (min, max) = (distance, distance);
            let covering = Annulus { center, min, max }.cover(cells_max);
            assert!(overlap(&covering, keys), "seed {seed}");
            assert!(keys.iter().any(|key| key.distance(center) <= distance));
        }
    }
    assert!(matches > 10 * SEEDS, "{matches}");
}

#[test]
fn grid_coverings_contain_every_match() {
    for seed in 0..SEEDS {
        let mut scene = Scene::new(seed);
        let bits = *scene.random.choose(&[1, 8, 26, 32]).unwrap();
        let grid = Grid::new(bits, -180., *scene.random.choose(&[180., 333.3]).unwrap()).unwrap();
        let (vertices, spread) = (scene.vertices(5), scene.spread);
        let center = pair(vertices[0]);
        for region in [
            region("$box", &positions(&vertices[..2])),
            region("$polygon", &positions(&vertices)),
            region("$center", &rawbson!([center.clone(), spread])),
            region(
                "$centerSphere",
                &rawbson!([center.clone(), spread.to_radians()]),
            ),
        ] {
            let covering = grid.cover(&region, 32).unwrap();
            for position in &scene.positions {
                let geometry = stored(&pair(*position));
                let key = grid.cell(geometry.flat_point().unwrap()).unwrap();
                let is_covered = covering.iter().any(|cell| cell.contains(key));
                let matches = region.matches(Relation::Within, &geometry);
                assert!(is_covered || !matches, "seed {seed}");
            }
        }
        let [center, other] = [0, 1].map(|at| stored(&pair(vertices[at])).flat_point().unwrap());
        let (min, max) = (center.distance(other), center.distance(other));
        let covering = grid.cover_annulus(&Annulus { center, min, max }, 32);
        assert!(
            overlap(&covering, &[grid.cell(other).unwrap()]),
            "seed {seed}"
        );
    }
}

#[test]
fn cell_ids_nest() {
    for position in CENTERS {
        let leaf = stored(&pair(position)).cells().unwrap()[0];
        assert_eq!((leaf.level(), leaf.children()), (CellId::LEVEL_MAX, None));
        assert_eq!(leaf.ancestors().count(), 30);
        let mut child = leaf;
        for parent in leaf.ancestors() {
            assert!(parent.children().unwrap().contains(&child) && parent.contains(leaf));
            assert_eq!(Cell::of(parent).id(), parent);
            assert_eq!(CellId::from_bits(parent.bits()), Some(parent));
            child = parent;
        }
    }
}

/// Indexes store these cells, and log entries depend on these results and work charges. A change
/// needs a new `document::Edition`; do not just accept the new fingerprint.
#[test]
fn fingerprint() {
    let mut digest = 0;
    let mut add = |value: u64| digest = splitmix::mix64(digest ^ value);
    let ((), steps) = super::growth::counted(|| {
        for seed in 0..40 {
            let mut scene = Scene::new(seed);
            let geometry = stored(&scene.shape());
            for cell in geometry.cells().unwrap() {
                add(cell.bits());
            }
            let [x, y] = scene.positions[0];
            let from = Point::from_degrees(x, y).unwrap();
            add(geometry.distance(from).unwrap().to_bits());
            let grid = Grid::new(26, -180., 180.).unwrap();
            add(grid.cell(crate::FlatPoint { x, y }).unwrap().bits());
            for region in scene.spherical_regions() {
                add(u64::from(region.matches(Relation::Within, &geometry)));
                add(u64::from(region.matches(Relation::Intersects, &geometry)));
            }
        }
    });
    assert_eq!((digest, steps), (16_805_919_096_352_051_446, 53_055));
}
