//! Binds the operators on columns: `equals`, `in`, `range`, `near`, `geoWithin` and `geoShape`.

use std::ops::Bound;

use document::DocumentError;

use super::bind::Binder;
use super::plan::{NumberField, Plan, ValueTest};
use crate::definition::{FieldType, ValueType};
use crate::index::ValueRange;
use crate::query::geo::GeoTest;
use crate::query::operator::Origin;
use crate::syntax::{Result, invalid};
use crate::value::{Kind, Number, Scalar, encode_double};

pub(super) fn needs_type(path: &str, type_name: &str) -> DocumentError {
    invalid(format!("Path '{path}' needs to be indexed as {type_name}"))
}

/// The encoded values that equal `value`. If an `int64` field cannot hold the value, the range is
/// empty but positioned where the value would sort, so it can still serve as a bound.
pub(super) fn equal_range(value_type: ValueType, value: &Scalar<String>) -> ValueRange {
    let mut encoded = Vec::new();
    value_type.encode(value, &mut encoded);
    if let (Kind::Integer, Scalar::Number(Number::Double(number))) = (value_type.kind, value) {
        let stored = i128::from(*number as i64);
        let order = (*number as i128).cmp(&stored).then(
            number
                .partial_cmp(&number.trunc())
                .unwrap_or(std::cmp::Ordering::Greater),
        );
        if order.is_ne() {
            let start = if order.is_gt() {
                ValueRange::after(&encoded)
            } else {
                encoded
            };
            return ValueRange {
                end: Some(start.clone()),
                start,
            };
        }
    }
    ValueRange::only(encoded)
}

/// The range between two bounds, each given as the range of values that equal it.
pub(super) fn between(lower: Bound<ValueRange>, upper: Bound<ValueRange>) -> ValueRange {
    let start = match lower {
        Bound::Unbounded => Vec::new(),
        Bound::Included(equal) => equal.start,
        Bound::Excluded(equal) => equal.end.unwrap_or_default(),
    };
    let end = match upper {
        Bound::Unbounded => None,
        Bound::Included(equal) => equal.end,
        Bound::Excluded(equal) => Some(equal.start),
    };
    ValueRange { start, end }
}

impl<'a> Binder<'a> {
    pub fn one_of(&mut self, path: &str, values: &[Scalar<String>]) -> Result<Plan<'a>> {
        let value_type = match values
            .first()
            .map(|first| (first, self.value_type(path, first)))
        {
            Some((Scalar::Null, _)) => ValueType::new(Kind::Null),
            Some((_, Some(value_type))) => value_type,
            Some((Scalar::String(_), None)) => return Err(needs_type(path, "token")),
            _ => return Ok(Plan::nothing()),
        };
        self.spend_values(values.iter())?;
        let mut ranges: Vec<_> = values
            .iter()
            .map(|value| equal_range(value_type, value))
            .collect();
        ranges.retain(|range| range.contains(&range.start));
        ranges.sort_unstable();
        ranges.dedup();
        Ok(self.values(value_type, path, ranges.into(), ValueTest::None))
    }

    pub fn range(
        &mut self,
        path: &str,
        lower: Bound<&Scalar<String>>,
        upper: Bound<&Scalar<String>>,
    ) -> Result<Plan<'a>> {
        let mut bounds = [lower, upper].into_iter().filter_map(|bound| match bound {
            Bound::Included(value) | Bound::Excluded(value) => Some(value),
            Bound::Unbounded => None,
        });
        self.spend_values(bounds.clone())?;
        let is_nan = |it: &Scalar<String>| match it {
            Scalar::Number(number) => number.as_double().is_nan(),
            _ => false,
        };
        let (false, Some(bound)) = (bounds.clone().any(is_nan), bounds.next()) else {
            return Ok(Plan::nothing());
        };
        let Some(value_type) = self.value_type(path, bound) else {
            // Atlas Search accepts a string bound on a field that is mapped as a number.
            let definition = self.corpus.definition;
            let is_number =
                definition.lookup(path).1 && definition.value_types(path).any(|it| it.is_number());
            return match bound {
                Scalar::String(_) if !is_number => Err(needs_type(path, "token")),
                _ => Ok(Plan::nothing()),
            };
        };
        let equal = |value| equal_range(value_type, value);
        let mut range = between(lower.map(equal), upper.map(equal));
        if value_type.kind == Kind::Double {
            range
                .end
                .get_or_insert_with(|| encode_double(f64::NAN).to_vec());
        }
        Ok(self.values(value_type, path, [range].into(), ValueTest::None))
    }

    pub fn near(&self, path: &str, origin: Origin, pivot: f64) -> Result<Plan<'a>> {
        let value_type = match origin {
            Origin::Number(number) => {
                self.value_type(path, &Scalar::Number(Number::Double(number)))
            }
            Origin::Date(date) => self.value_type(path, &Scalar::Date(date)),
            Origin::Point(_) => Some(self.geo_type(path, false)?),
        };
        Ok(value_type.map_or_else(Plan::nothing, |value_type| {
            let test = ValueTest::Near {
                kind: value_type.kind,
                origin,
                pivot,
            };
            self.values(value_type, path, [ValueRange::ALL].into(), test)
        }))
    }

    pub fn geo(&self, path: &str, test: &'a GeoTest) -> Result<Plan<'a>> {
        let value_type = self.geo_type(path, test.needs_shapes())?;
        // This must not depend on the rows that the search reaches, which differ between members.
        if let Some((range, error)) = test.incomparable() {
            let shapes = self.values(value_type, path, [range].into(), ValueTest::None);
            self.corpus.each_window(&shapes, None, |_, found| {
                if found.is_empty() {
                    Ok(0.0)
                } else {
                    Err(error.clone())
                }
            })?;
        }
        Ok(self.values(
            value_type,
            path,
            [test.candidates()].into(),
            ValueTest::Geo(test),
        ))
    }

    /// A field that a score function reads.
    pub fn number_field(&self, path: &str) -> Result<NumberField<'a>> {
        let value_type = self.value_type(path, &Scalar::Number(Number::Integer(0)));
        let value_type = value_type.ok_or_else(|| needs_type(path, "number"))?;
        Ok(NumberField {
            kind: value_type.kind,
            columns: self.corpus.fields(&value_type.field_name(path)),
        })
    }

    /// Charges `values` against the query's limit. Each path copies the values, so a long string
    /// counts as several.
    fn spend_values<'v>(&mut self, values: impl Iterator<Item = &'v Scalar<String>>) -> Result<()> {
        let weight = |value: &Scalar<String>| match value {
            Scalar::String(text) => 1 + text.len() / 32,
            _ => 1,
        };
        let total = values.map(weight).sum();
        self.values.spend(total)?;
        self.corpus.poll(total * 16)
    }

    fn value_type(&self, path: &str, value: &Scalar<String>) -> Option<ValueType> {
        self.corpus
            .definition
            .value_types(path)
            .find(|it| !it.is_facet_only && it.accepts(value))
    }

    fn geo_type(&self, path: &str, needs_shapes: bool) -> Result<ValueType> {
        let fits = |it: &FieldType| match it {
            FieldType::Geo { has_shapes } => *has_shapes || !needs_shapes,
            _ => false,
        };
        if !self.corpus.definition.lookup(path).0.iter().any(fits) {
            return Err(needs_type(
                path,
                if needs_shapes {
                    "geo with indexShapes: true"
                } else {
                    "geo"
                },
            ));
        }
        Ok(ValueType::new(Kind::Geo))
    }

    fn values(
        &self,
        value_type: ValueType,
        path: &str,
        ranges: Box<[ValueRange]>,
        test: ValueTest<'a>,
    ) -> Plan<'a> {
        Plan::Values {
            columns: self.corpus.fields(&value_type.field_name(path)),
            ranges,
            test,
        }
    }
}
