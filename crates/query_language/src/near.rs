//! `$near` and `$nearSphere`: a center, bounds on the distance, and the distance of a document.

use std::ops::RangeInclusive;

use bson::raw::{RawBsonRef, RawDocument};
use document::number::Numeric;
use document::path::{LeafArrays, Path};
use document::{DocumentError, Edition, display, raw};
use geometry::{Center, EARTH_RADIUS_METERS, FlatPoint, Geometry};

/// `$geoNear` is an older name of `$near`.
const OPERATORS: &[&str] = &["$geoNear", "$near", "$nearSphere"];

/// A search for the documents nearest to a point.
#[derive(Debug)]
pub struct Near {
    path: Path,
    center: Center,
    /// Whether the center was given as GeoJSON. Distances are then in meters, and otherwise in
    /// radians or coordinate units.
    is_geojson: bool,
    distances: RangeInclusive<f64>,
}

/// The location in a document that is nearest to the center.
#[derive(Debug, Clone, Copy)]
pub struct NearestLocation<'d> {
    /// The distance from the center, in the unit of the query.
    pub distance: f64,
    /// The location as it is stored in the document.
    pub location: RawBsonRef<'d>,
}

/// The parsed arguments of a query.
#[derive(Default)]
struct Arguments {
    /// The coordinates, and whether they were GeoJSON.
    center: Option<(FlatPoint, bool)>,
    is_spherical: bool,
    min: Option<f64>,
    max: Option<f64>,
}

impl Near {
    /// Parses the operators on `path`; `None` unless the first one is `$near` or `$nearSphere`.
    pub(crate) fn parse(
        path: &str,
        operators: &RawDocument,
        edition: Edition,
    ) -> Result<Option<Near>, DocumentError> {
        let first = raw::elements(operators).next();
        let Some(first) = first.filter(|first| is_operator(first.name)) else {
            return Ok(None);
        };
        let mut arguments = Arguments::parse_legacy(operators)?;
        if arguments.center.is_none() {
            if let Some(extra) = raw::elements(operators).nth(1) {
                return Err(DocumentError::bad_value(format!(
                    "geo near accepts just one argument when querying for a GeoJSON point. Extra \
                     field found: {}",
                    extra.name
                )));
            }
            arguments = Arguments::parse_geojson(first.value(), edition)?;
        }
        let missing = || DocumentError::bad_value("$geometry is required for geo near query");
        let (point, is_geojson) = arguments.center.ok_or_else(missing)?;
        let center = if is_geojson || arguments.is_spherical {
            let message = "Legacy point is out of bounds for spherical query";
            Center::on_sphere(point).ok_or_else(|| DocumentError::bad_value(message))?
        } else {
            Center::in_plane(point)
        };
        Ok(Some(Near {
            path: Path::parse(path),
            center,
            is_geojson,
            distances: arguments.min.unwrap_or(0.0)..=arguments.max.unwrap_or(f64::INFINITY),
        }))
    }

    /// The field with the locations.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The point that distances are measured from.
    pub fn center(&self) -> Center {
        self.center
    }

    /// Whether the center was given as GeoJSON, which only a `2dsphere` index serves.
    pub fn is_geojson(&self) -> bool {
        self.is_geojson
    }

    /// The distances that match, in the unit of the query.
    pub fn distances(&self) -> &RangeInclusive<f64> {
        &self.distances
    }

    /// The factor that converts a distance from [`Near::center`] to the unit of the query.
    pub fn scale(&self) -> f64 {
        if self.is_geojson {
            EARTH_RADIUS_METERS
        } else {
            1.0
        }
    }

    /// The location in `document` that is nearest to the center; the first one wins a tie. `None`
    /// if the document has no location.
    pub fn nearest<'d>(&self, document: &'d RawDocument) -> Option<NearestLocation<'d>> {
        let mut nearest: Option<NearestLocation<'d>> = None;
        let mut measure = |location: RawBsonRef<'d>| {
            let geometry = Geometry::parse_stored(location).ok()?;
            let distance = self.center.distance(&geometry)? * self.scale();
            if nearest.is_none_or(|nearest| distance < nearest.distance) {
                nearest = Some(NearestLocation { distance, location });
            }
            Some(())
        };
        self.path.any(document, LeafArrays::Whole, &mut |value| {
            if let (None, Some(RawBsonRef::Array(array))) = (value.and_then(&mut measure), value) {
                for member in raw::members(array) {
                    measure(member);
                }
            }
            false
        });
        nearest
    }
}

/// Whether `name` starts a proximity search.
pub(crate) fn is_operator(name: &str) -> bool {
    OPERATORS.contains(&name)
}

/// The error for a `$near` that is not a top-level conjunct, such as one below `$or`.
pub(crate) fn not_top_level() -> DocumentError {
    DocumentError::bad_value(
        "geo $near must be top-level expr, and the first operator on its field",
    )
}

impl Arguments {
    /// Parses `{$near: point, $maxDistance: …}`. `center` stays `None` if the operand is not a
    /// point.
    fn parse_legacy(operators: &RawDocument) -> Result<Arguments, DocumentError> {
        let mut arguments = Arguments::default();
        for element in raw::elements(operators) {
            let (name, value) = (element.name, element.value());
            match name {
                "$minDistance" => arguments.min = Some(distance(name, value, [16893, 16894])?),
                "$maxDistance" => arguments.max = Some(distance(name, value, [16895, 16896])?),
                "$uniqueDocs" => {}
                _ if is_operator(name) => {
                    arguments.is_spherical = name == "$nearSphere";
                    arguments.parse_operand(name, value)?;
                }
                _ => return Err(DocumentError::location(34413, invalid_argument(name))),
            }
        }
        Ok(arguments)
    }

    fn parse_operand(&mut self, name: &str, value: RawBsonRef<'_>) -> Result<(), DocumentError> {
        let Some(operand) = raw::as_container(value) else {
            let message = format!("{name} must be an object or an array");
            return Err(DocumentError::bad_value(message));
        };
        if let Ok(center) = parse_point(value) {
            self.center = Some(center);
            return Ok(());
        }
        // `[x, y, maximum distance]`
        let values: Vec<_> = raw::elements(operand)
            .take(4)
            .map(|it| it.value())
            .collect();
        if let ([_, _, max], Ok(point)) = (&values[..], FlatPoint::parse_leading(value))
            && Numeric::of(*max).is_some()
        {
            self.max = Some(distance("max distance", *max, [18522, 18522])?);
            self.center = Some((point, false));
        }
        Ok(())
    }

    /// Parses `{$geometry: point, $maxDistance: …}`.
    fn parse_geojson(
        operand: RawBsonRef<'_>,
        edition: Edition,
    ) -> Result<Arguments, DocumentError> {
        let mut arguments = Arguments::default();
        for element in raw::as_container(operand)
            .into_iter()
            .flat_map(raw::elements)
        {
            let (name, value) = (element.name, element.value());
            let finite = || match distance(name, value, [2, 2])? {
                distance if distance.is_finite() => Ok(Some(distance)),
                _ => Err(DocumentError::bad_value(format!("{name} must be finite"))),
            };
            let invalid = |error: DocumentError| {
                if edition >= Edition::Fourth {
                    let message = format!(
                        "invalid point in geo near query $geometry argument: {}  {}",
                        display::excerpt(value),
                        error.message
                    );
                    return DocumentError::new(error.kind, message);
                }
                error
            };
            match name {
                "$minDistance" => arguments.min = finite()?,
                "$maxDistance" => arguments.max = finite()?,
                "$geometry" if raw::as_container(value).is_none() => {}
                "$geometry" => match parse_point(value).map_err(invalid)? {
                    center @ (_, true) => arguments.center = Some(center),
                    _ => return Err(DocumentError::bad_value("$near requires geojson point")),
                },
                _ => return Err(DocumentError::bad_value(invalid_argument(name))),
            }
        }
        Ok(arguments)
    }
}

/// Parses a legacy pair or a GeoJSON point, whose `type` is optional here. Also returns whether it
/// was GeoJSON.
fn parse_point(value: RawBsonRef<'_>) -> Result<(FlatPoint, bool), DocumentError> {
    let is_geojson = |object: &&RawDocument| {
        let first = raw::elements(object).next();
        first.is_none_or(|first| Numeric::of(first.value()).is_none())
    };
    let Some(object) = value.as_document().filter(is_geojson) else {
        return Ok((FlatPoint::parse(value)?, false));
    };
    let point = match (
        raw::field(object, "type"),
        raw::field(object, "coordinates"),
    ) {
        (None, Some(coordinates)) => Some(FlatPoint::parse_leading(coordinates)?),
        (Some(RawBsonRef::String("Point")), _) => Geometry::parse_stored(value)?.flat_point(),
        _ => None,
    };
    let point = point.ok_or_else(|| {
        DocumentError::bad_value(format!(
            "invalid point in geo near query: expected a GeoJSON Point, but got {}",
            display::value(value)
        ))
    })?;
    Ok((point, true))
}

/// `codes` are the error codes for a non-numeric and a negative value.
fn distance(name: &str, value: RawBsonRef<'_>, codes: [i32; 2]) -> Result<f64, DocumentError> {
    let (code, rule) = match Numeric::of(value).map(Numeric::as_double) {
        Some(distance) if distance >= 0.0 => return Ok(distance),
        Some(_) => (codes[1], "non-negative"),
        None => (codes[0], "a number"),
    };
    Err(DocumentError::location(
        code,
        format!("{name} must be {rule}"),
    ))
}

fn invalid_argument(name: &str) -> String {
    format!("invalid argument in geo near query: {name}")
}
