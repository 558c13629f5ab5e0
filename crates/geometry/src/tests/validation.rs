use super::*;

#[test]
fn an_error_names_the_fault() {
    let shell = &rectangle(0, 0, 10, 10)[..];
    let holed = |hole: &[Position]| polygon(&[shell, hole]);
    let two_holes = |one: [Position; 4], other: [Position; 4]| polygon(&[shell, &one, &other]);
    let bow_tie = [[0., 0.], [1., 1.], [1., 0.], [0., 1.]];
    let pinched = [[0., 0.], [1., 1.], [2., 0.], [2., 2.], [1., 1.], [0., 2.]];
    let split = [[0., 0.], [5., 2.], [10., 10.], [2., 5.]];
    let cases = [
        (rawbson!("x"), "must be an array or object"),
        (rawbson!([1]), "numeric elements, instead got type missing"),
        (rawbson!({ "a": 1, "type": "Point" }), "got type string"),
        (pair([f64::NAN, 0.]), "must be finite"),
        (point([1., 91.]), "out of bounds, lng: 1 lat: 91"),
        (object("point", pair([1., 1.])), "unknown GeoJSON type"),
        (rawbson!({ "type": "Point", "crs": {} }), "CRS must have"),
        (line(&[[0., 0.], [0., 0.]]), "at least 2 vertices"),
        (line(&[[14., 0.], [-166., 0.]]), "0 and 1 are antipodal"),
        (object("MultiPoint", array([])), "at least 1 element"),
        (object("Polygon", array([])), "no loops"),
        (object("Polygon", array([positions(shell)])), "not closed"),
        (polygon(&[&shell[..2]]), "at least 3 different vertices"),
        (polygon(&[&bow_tie]), "Edges 0 and 2 cross"),
        (polygon(&[&pinched]), "Duplicate vertices: 1 and 4"),
        (holed(&rectangle(20, 20, 30, 30)), "loop 1 is outside"),
        (holed(&rectangle(-5, -5, 30, 30)), "loop 1 is outside"),
        (holed(&rectangle(10, 10, 30, 30)), "loop 1 is outside"),
        (holed(&rectangle(5, 5, 30, 30)), "of loop 1 crosses edge"),
        (holed(&split), "more than one vertex"),
        (holed(&[[0., 0.], [10., 0.], [5., 2.]]), "oop 1 "),
        (
            two_holes(rectangle(1, 1, 8, 8), rectangle(2, 2, 3, 3)),
            "loop 2 is outside the exterior loop or inside another hole",
        ),
        (
            two_holes(rectangle(1, 1, 4, 4), rectangle(4, 1, 5, 4)),
            "edge 3 of loop 2 duplicates edge 1 of loop 1",
        ),
        (big_polygon(&[shell]), "strict winding order"),
        (big_polygon(&[shell, shell]), "Only one simple loop"),
        (collection([big_polygon(&[shell])]), "Strict winding order"),
        (collection([pair([1., 1.])]), "Element 0 of"),
        (collection([collection([point([1., 1.])])]), "be nested"),
    ];
    for (value, fault) in cases {
        let error = try_stored(&value).unwrap_err();
        assert!(error.message.contains(fault), "{fault}: {error}");
        assert_eq!(error.kind.code(), 2);
    }
}

#[test]
fn unusual_geometries_are_valid() {
    let shell = &rectangle(0, 0, 10, 10)[..];
    for value in [
        rawbson!({ "lng": 1, "lat": 2, "name": "x" }),
        object("Point", rawbson!([1, 2, "altitude"])),
        object("Point", rawbson!({ "x": 1, "y": 2 })),
        line(&[[0., 0.], [180., 0.]]),
        line(&[[0., 90.], [10., 90.]]),
        line(&[[1., 1.], [5., 5.], [1., 5.], [5., 1.], [1., 5.]]),
        polygon(&[&[[0., 0.], [1., 1.], [1., 1.], [0., 1.], [0., 0.]]]),
        polygon(&[&[[0., 0.], [1., 0.], [2., 0.]]]),
        polygon(&[&rectangle(-180, -90, 180, 90)]),
        polygon(&[shell, &[[0., 0.], [5., 2.], [2., 5.]]]),
        polygon(&[shell, &rectangle(1, 1, 4, 4), &rectangle(4, 4, 5, 5)]),
        object("MultiPolygon", array([rings(&[shell]), rings(&[shell])])),
    ] {
        assert!(!stored(&value).cells().unwrap().is_empty());
    }
}
