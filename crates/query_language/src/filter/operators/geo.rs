//! `$geoWithin` (formerly `$within`) and `$geoIntersects`. A value that is not a valid geometry
//! does not match.

use std::sync::Arc;

use bson::raw::RawBsonRef;
use document::work::{self, Limits};
use document::{DocumentError, Edition, ErrorKind, display, raw};
use geometry::{Geometry, Region, Relation};

use crate::filter::node::{GeoCondition, Node, Predicate};
use crate::filter::place::Operand;
use crate::filter::rank::Rank;
use crate::interruption;

#[derive(Debug)]
struct GeoTest(GeoCondition);

pub(super) fn parse_within(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    parse(operand, Relation::Within)
}

pub(super) fn parse_intersects(operand: &Operand<'_>) -> Result<Node, DocumentError> {
    parse(operand, Relation::Intersects)
}

fn parse(operand: &Operand<'_>, relation: Relation) -> Result<Node, DocumentError> {
    let Operand { name, value, .. } = *operand;
    if operand.edition < Edition::Third {
        return Err(DocumentError::new(
            ErrorKind::CommandNotSupported,
            format!("{name} needs feature level 7; finish upgrading the cluster"),
        ));
    }
    if let Some(extra) = raw::elements(operand.siblings).nth(1) {
        return Err(DocumentError::bad_value(format!(
            "can't parse extra field: {}",
            display::element(extra.name, extra.value())
        )));
    }
    let RawBsonRef::Document(specifiers) = value else {
        return Err(DocumentError::bad_value("geometry must be an object"));
    };
    let mut region = None;
    for specifier in raw::elements(specifiers) {
        if region.is_some() && relation == Relation::Within {
            return Err(DocumentError::bad_value(format!(
                "{name} doesn't accept multiple shapes: {}",
                display::value(value)
            )));
        }
        // An obsolete option: a document is always returned once.
        if specifier.name != "$uniqueDocs" {
            region = Some(Region::parse(specifier.name, specifier.value())?);
        }
    }
    let region =
        region.ok_or_else(|| DocumentError::bad_value("geo query doesn't have any geometry"))?;
    if !region.supports(relation) {
        return Err(DocumentError::bad_value(format!(
            "{name} not supported with provided geometry: {}",
            display::value(value)
        )));
    }
    let condition = GeoCondition {
        path: operand.path.as_str().to_owned(),
        relation,
        region: Arc::new(region),
        operand: Arc::new(specifiers.to_owned()),
    };
    Ok(Node::Test(
        operand.path.clone(),
        Arc::new(GeoTest(condition)),
    ))
}

impl Predicate for GeoTest {
    fn rank(&self) -> Rank {
        Rank::Geo
    }

    fn matches(&self, value: Option<RawBsonRef<'_>>) -> bool {
        let GeoTest(condition) = self;
        value
            .filter(|value| raw::as_container(*value).is_some())
            .and_then(|value| Geometry::parse_stored(value).ok())
            .is_some_and(|geometry| {
                interruptibly(|| condition.region.matches(condition.relation, &geometry))
            })
    }

    fn for_path(&self, path: &document::path::Path) -> Option<Arc<dyn Predicate>> {
        Some(Arc::new(GeoTest(GeoCondition {
            path: path.as_str().to_owned(),
            ..self.0.clone()
        })))
    }

    fn geo_condition(&self) -> Option<&GeoCondition> {
        Some(&self.0)
    }
}

/// Runs a geometric test so that it can be interrupted. Comparing two shapes can take time
/// proportional to the product of their sizes, and only a `document::work` limit can stop it. So if
/// no limit is in force, the test is retried with a doubling limit until it finishes or the
/// operation is interrupted.
fn interruptibly(test: impl Fn() -> bool) -> bool {
    if work::is_metered() {
        return test();
    }
    let mut limits = Limits {
        steps: work::BASE_STEPS,
        bytes: usize::MAX,
    };
    loop {
        let (outcome, steps) = work::metered(limits, &test);
        if interruption::count(usize::try_from(steps).unwrap_or(usize::MAX)).is_err() {
            return false;
        }
        match outcome {
            Ok(matches) => return matches,
            Err(_) => limits.steps *= 2,
        }
    }
}
