//! Compares strings without building their whole sort keys.
//!
//! The key of a string is compared while it is written, up to the first difference. So the result
//! is that of the keys that indexes store, by construction.

use std::cmp::Ordering;
use std::str::Chars;

use bson::raw::{RawBson, RawBsonRef};
use icu_collator::CollationKeySink;

use super::{CollatedValue, Collation, Collator};
use crate::order;

/// The part of a key that the written bytes have not reached yet.
struct Remainder<'k>(Chars<'k>);

/// The start of a key.
struct Prefix {
    key: String,
    bytes_max: usize,
}

impl Collation {
    /// Compares `value` with another to which [`Collation::of`] has been applied.
    pub fn compare_with_collated(
        &self,
        value: RawBsonRef<'_>,
        collated: RawBsonRef<'_>,
    ) -> Ordering {
        match (&self.inner.collator, value, collated) {
            (Collator::Icu(collator), RawBsonRef::String(text), RawBsonRef::String(key)) => {
                let (Ok(ordering) | Err(ordering)) =
                    collator.write_sort_key_to(text, &mut Remainder(key.chars()));
                ordering
            }
            _ => order::compare(self.of(value).as_ref(), collated),
        }
    }

    /// Like [`Collation::of`], for comparisons with keys of at most `bytes_max` bytes. The key of a
    /// string may end once it is longer than those.
    pub fn of_prefix<'v>(&self, value: RawBsonRef<'v>, bytes_max: usize) -> CollatedValue<'v> {
        let (Collator::Icu(collator), RawBsonRef::String(text)) = (&self.inner.collator, value)
        else {
            return self.of(value);
        };
        let key = String::with_capacity(bytes_max.min(3 * text.len()) + 8);
        let mut prefix = Prefix { key, bytes_max };
        let (Ok(()) | Err(())) = collator.write_sort_key_to(text, &mut prefix);
        CollatedValue::Key(RawBson::String(prefix.key))
    }

    /// Compares two values. Of two strings, only the shorter one gets a key.
    pub fn compare(&self, left: RawBsonRef<'_>, right: RawBsonRef<'_>) -> Ordering {
        if left.as_str().map(str::len) >= right.as_str().map(str::len) {
            self.compare_with_collated(left, self.of(right).as_ref())
        } else {
            self.compare_with_collated(right, self.of(left).as_ref())
                .reverse()
        }
    }
}

impl CollationKeySink for Remainder<'_> {
    /// The first difference ends the writing.
    type Error = Ordering;
    type State = ();
    type Output = Ordering;

    fn write(&mut self, (): &mut (), bytes: &[u8]) -> Result<(), Ordering> {
        let mut orderings = bytes
            .iter()
            .map(|it| Some(char::from(*it)).cmp(&self.0.next()));
        orderings.find(|it| it.is_ne()).map_or(Ok(()), Err)
    }

    fn finish(&mut self, (): ()) -> Result<Ordering, Ordering> {
        Ok(None.cmp(&self.0.next()))
    }
}

impl CollationKeySink for Prefix {
    /// The prefix is long enough.
    type Error = ();
    type State = ();
    type Output = ();

    fn write(&mut self, (): &mut (), bytes: &[u8]) -> Result<(), ()> {
        bytes.iter().for_each(|it| self.key.push(char::from(*it)));
        (self.key.len() <= self.bytes_max).then_some(()).ok_or(())
    }

    fn finish(&mut self, (): ()) -> Result<(), ()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;
    use proptest::prelude::*;

    use super::*;
    use crate::testing::any_value;

    fn collations() -> Vec<Collation> {
        let specifications = [
            rawdoc! { "locale": "en", "strength": 1 },
            rawdoc! { "locale": "en", "strength": 2, "numericOrdering": true },
            rawdoc! { "locale": "fr_CA", "caseLevel": true, "caseFirst": "upper" },
            rawdoc! { "locale": "cs", "strength": 4, "alternate": "shifted" },
            rawdoc! { "locale": "ru", "strength": 5 },
        ];
        let parsed = specifications
            .iter()
            .map(|it| Collation::parse(it).expect("a valid collation"));
        parsed.flatten().collect()
    }

    fn check(left: RawBsonRef<'_>, right: RawBsonRef<'_>) {
        for collation in collations() {
            let keys = [left, right].map(|it| collation.of(it));
            let expected = order::compare(keys[0].as_ref(), keys[1].as_ref());
            assert_eq!(collation.compare(left, right), expected, "{collation:?}");
            let prefix = collation.of_prefix(left, keys[1].as_ref().as_str().map_or(0, str::len));
            assert_eq!(order::compare(prefix.as_ref(), keys[1].as_ref()), expected);
            assert_eq!(
                collation.compare_with_collated(left, keys[1].as_ref()),
                expected
            );
        }
    }

    proptest! {
        #[test]
        fn strings_compare_as_their_keys(
            shared in "[aAéch 019я-]{0,3}", ends in ["[aAeéÉch 019я\u{301}\u{0}-]{0,3}"; 2],
        ) {
            let [left, right] = ends.map(|it| shared.clone() + &it);
            check(RawBsonRef::String(&left), RawBsonRef::String(&right));
        }

        #[test]
        fn other_values_compare_as_their_keys(left in any_value(), right in any_value()) {
            check(left.as_raw_bson_ref(), right.as_raw_bson_ref());
        }
    }
}
