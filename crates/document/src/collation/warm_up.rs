//! Does the work of a process's first collated query ahead of time. No key depends on it.

use std::sync::Once;

use super::options::LANGUAGES;
use super::supplement::Supplement;
use super::tailoring::Table;
use super::{Collation, respelled};

/// Maps the code and the data of collations into memory, and caches the most common letters. It
/// takes about a millisecond, once per process.
pub fn prepare() {
    static PREPARED: Once = Once::new();
    PREPARED.call_once(|| {
        // Latin, Greek and Cyrillic.
        Table::root().prepare('\0'..'\u{530}');
        for supplement in supplements() {
            (supplement.table()).inspect(|it| it.prepare(' '..='~'));
        }
        // One character in every few pages of the data.
        let sample = String::from_iter(('\u{3400}'..'\u{d7a4}').step_by(509));
        for locale in ["en", "ko@collation=search", "zh@collation=gb2312han"] {
            let given = bson::rawdoc! { "locale": locale };
            if let Ok(Some(collation)) = Collation::parse(&respelled(&given).unwrap_or(given)) {
                std::hint::black_box([collation.key("Café"), collation.key(&sample)]);
            }
        }
    });
}

/// Every supplement, some of them several times.
pub(super) fn supplements() -> impl Iterator<Item = Supplement> {
    let variants = "standard search searchjl phonetic big5han gb2312han";
    LANGUAGES.iter().flat_map(move |language| {
        (variants.split(' ')).filter_map(|variant| Supplement::of_variant(language, variant))
    })
}
