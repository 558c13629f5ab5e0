//! The syntax of the `facet` collector's facets.

use bson::RawBson;
use document::raw;

use crate::syntax::{Options, Result, Setting};
use crate::value::{Number, Scalar};

/// The maximum for the number of facets in a query, the number of a facet's boundaries, and
/// `numBuckets`.
const BUCKETS_MAX: usize = 1000;

#[derive(Debug)]
pub(crate) struct Facet {
    pub name: String,
    pub path: String,
    pub buckets: Buckets,
}

#[derive(Debug)]
pub(crate) enum Buckets {
    /// One bucket for each of the `count_max` most frequent strings.
    Strings { count_max: usize },
    Ranges {
        /// At least two ascending numbers or dates, each with its original BSON value, which
        /// becomes the bucket's `_id`.
        boundaries: Vec<(Scalar<String>, RawBson)>,
        default: Option<String>,
    },
}

impl Facet {
    pub(super) fn parse_all(facets: &Setting<'_>) -> Result<Vec<Facet>> {
        let entries = facets.entries()?.take(BUCKETS_MAX + 1);
        let parsed = entries.map(|(name, facet)| facet.options(|it| Facet::read(name, it)));
        let parsed: Vec<_> = parsed.collect::<Result<_>>()?;
        if !(1..=BUCKETS_MAX).contains(&parsed.len()) {
            return Err(facets.error(format_args!("must have 1 to {BUCKETS_MAX} facets")));
        }
        Ok(parsed)
    }

    fn read(name: &str, options: &mut Options<'_>) -> Result<Facet> {
        let types = ["string", "number", "date"].map(|name| (name, name));
        let buckets = match options.required("type")?.choice(&types)? {
            "string" => Buckets::Strings {
                count_max: options.integer("numBuckets", 1..=BUCKETS_MAX as u32, 10)? as usize,
            },
            type_name => Buckets::Ranges {
                boundaries: boundaries(&options.required("boundaries")?, type_name)?,
                default: options.optional("default", Setting::string)?,
            },
        };
        Ok(Facet {
            name: name.to_owned(),
            path: options.required("path")?.string()?,
            buckets,
        })
    }
}

fn boundaries(setting: &Setting<'_>, type_name: &str) -> Result<Vec<(Scalar<String>, RawBson)>> {
    let boundaries = setting.array(|boundary| match (Scalar::of(boundary.value), type_name) {
        (Some(Scalar::Number(Number::Double(number))), _) if number.is_nan() => {
            Err(boundary.error("cannot be NaN"))
        }
        (Some(scalar @ Scalar::Number(_)), "number") | (Some(scalar @ Scalar::Date(_)), "date") => {
            Ok((scalar, raw::owned(boundary.value)))
        }
        _ => Err(boundary.error(format_args!("must be a {type_name}"))),
    })?;
    if !(2..=BUCKETS_MAX).contains(&boundaries.len()) {
        return Err(setting.error(format_args!("must have 2 to {BUCKETS_MAX} elements")));
    }
    let ascends = |a: &RawBson, b: &RawBson| {
        document::order::compare(a.as_raw_bson_ref(), b.as_raw_bson_ref()).is_lt()
    };
    if !boundaries.is_sorted_by(|a, b| ascends(&a.1, &b.1)) {
        return Err(setting.error("must be distinct and in ascending order"));
    }
    Ok(boundaries)
}
