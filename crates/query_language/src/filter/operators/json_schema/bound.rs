//! The keywords `minimum` and `maximum`.

use std::cmp::Ordering;

use bson::raw::{RawBson, RawBsonRef};
use document::Edition;
use document::order::{self, Number};

#[derive(Debug)]
pub(super) struct Bound {
    pub limit: RawBson,
    /// How accepted numbers compare to the limit.
    pub within: Ordering,
    pub exclusive: bool,
    pub edition: Edition,
}

impl Bound {
    pub fn accepts(&self, number: RawBsonRef<'_>) -> bool {
        let limit = self.limit.as_raw_bson_ref();
        let is_nan = |value| Number::of(value).is_some_and(|number| number.is_nan());
        // As in `$lte`, NaN is neither below nor above another number.
        if self.edition >= Edition::Third && is_nan(number) != is_nan(limit) {
            return false;
        }
        let ordering = order::compare(number, limit);
        ordering == self.within || !self.exclusive && ordering.is_eq()
    }
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;

    use super::*;
    use crate::Context;
    use crate::filter::Filter;

    #[test]
    fn nan_is_below_a_maximum_only_in_earlier_editions() {
        let schema = rawdoc! { "$jsonSchema": { "properties": { "a": { "maximum": 5 } } } };
        for (edition, matches) in [(Edition::Second, true), (Edition::Third, false)] {
            let context = Context::none().in_edition(edition);
            let filter = Filter::parse_in(&schema, &context).expect("valid");
            assert_eq!(filter.matches(&rawdoc! { "a": f64::NAN }), matches);
            assert!(filter.matches(&rawdoc! { "a": 5 }));
        }
    }
}
