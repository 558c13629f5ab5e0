//! Rejects a document from a sort with a limit by the start of its key. Under a collation, the
//! whole key of a long text costs far more than reading its document.

use bson::RawDocument;
use bson::raw::RawBsonRef;
use document::key_encoding;

use super::{PathEnd, SortSpec, follow};

/// The length of the start of a key that is compared.
const COMPARED_BYTES: usize = 32;
/// A document that is not rejected pays for the start twice, so the whole key must be far longer.
const TEXT_BYTES_MIN: usize = 40 * COMPARED_BYTES;

impl SortSpec {
    /// True only if `document` has a key, and that key is above `cutoff`.
    #[inline]
    pub fn is_surely_after(&self, document: &RawDocument, cutoff: Option<&[u8]>) -> bool {
        self.collation.is_some()
            && cutoff.is_some_and(|cutoff| {
                let cutoff = &cutoff[..cutoff.len().min(COMPARED_BYTES)];
                self.key_start(document).is_some_and(|it| *it > *cutoff)
            })
    }

    /// The first [`COMPARED_BYTES`] of the key, if they stem from a long text.
    fn key_start(&self, document: &RawDocument) -> Option<Vec<u8>> {
        let (first, others) = self.fields.split_first()?;
        let PathEnd::Value(text @ RawBsonRef::String(characters)) = follow(document, &first.path)
        else {
            return None;
        };
        // With arrays, the whole key may fail.
        let is_single = |path| matches!(follow(document, path), PathEnd::Value(_));
        if characters.len() < TEXT_BYTES_MIN
            || self.is_by_score()
            || !others.iter().all(|it| is_single(&it.path))
        {
            return None;
        }
        let start = self.collation.as_ref()?.of_prefix(text, COMPARED_BYTES);
        // The encoding of a shorter key would end within the compared bytes.
        if start.as_ref().as_str()?.len() <= COMPARED_BYTES {
            return None;
        }
        let mut key = Vec::with_capacity(4 * COMPARED_BYTES);
        key_encoding::encode(start.as_ref(), first.direction, &mut key);
        key.truncate(COMPARED_BYTES);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;
    use document::Collation;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_start_of_a_key_is_that_of_the_whole_key(
            text in "([aAéch 019я\u{301}\u{0}-]{0,40}|-{300}){1,20}",
            direction in prop::sample::select(&[1, -1][..]),
            collation in prop::sample::select(vec![
                rawdoc! { "locale": "en", "strength": 2, "numericOrdering": true },
                rawdoc! { "locale": "fr_CA", "caseLevel": true },
                rawdoc! { "locale": "cs", "strength": 1, "alternate": "shifted" },
                rawdoc! { "locale": "ru", "strength": 5 },
            ]),
        ) {
            let collation = Collation::parse(&collation).expect("a collation");
            let sort = SortSpec::parse(&rawdoc! { "t": direction, "n": 1 }).expect("a sort");
            let sort = sort.with_collation(collation.as_ref());
            let document = rawdoc! { "t": text + &"-".repeat(TEXT_BYTES_MIN), "n": 1 };
            let key = sort.key(&document).expect("no arrays");
            prop_assert!(key.starts_with(&sort.key_start(&document).unwrap_or_default()));
            prop_assert!(!sort.is_surely_after(&document, Some(&key)));
        }
    }

    #[test]
    fn a_long_text_is_rejected_unless_its_key_may_fail() {
        let collation = Collation::parse(&rawdoc! { "locale": "en" }).expect("a collation");
        let sort = SortSpec::parse(&rawdoc! { "t": 1, "x": 1, "y": 1 }).expect("a sort");
        let sort = sort.with_collation(collation.as_ref());
        let cutoff = sort
            .key(&rawdoc! { "t": "a".repeat(TEXT_BYTES_MIN) })
            .expect("a key");
        let is_after = |it: &RawDocument| sort.is_surely_after(it, Some(&cutoff));
        assert!(is_after(&rawdoc! { "t": "B".repeat(TEXT_BYTES_MIN) }));
        assert!(!is_after(&rawdoc! { "t": "A".repeat(TEXT_BYTES_MIN) }));
        assert!(!is_after(
            &rawdoc! { "t": "B".repeat(TEXT_BYTES_MIN), "x": [1], "y": [1] }
        ));
    }
}
