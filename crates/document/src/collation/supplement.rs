//! The collations that ICU4X's data lacks, or orders much differently than MongoDB. Each is a base
//! collation with [`Changes`].
//!
//! Indexes store the resulting sort keys, so a change needs a new [`VERSION`].

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use super::tailoring::{Base, Changes, Rule, Rules, Table};

/// The `version` of a collation that has a supplement. Without it, the same locale has the order of
/// earlier releases.
pub(super) const VERSION: &str = "icu4x-2.4+2";

// The rules are in `build/orders.rs`.
include!(concat!(env!("OUT_DIR"), "/changes.rs"));

/// Languages whose `search` variant keeps their usual alphabet. Most others get the English one.
const SEARCH_EXTENDS: [&str; 10] = ["az", "bs", "es", "fo", "gl", "hr", "is", "nb", "nn", "tr"];

/// How to build the order of one locale.
pub(super) struct Supplement {
    /// The BCP 47 tag of the base collation.
    pub base: &'static str,
    own: Option<&'static Changes>,
    is_search: bool,
}

impl Supplement {
    /// Returns `None` if ICU4X has MongoDB's order for the locale.
    pub fn of(locale: &str) -> Option<Supplement> {
        let (name, variant) = locale.split_once("@collation=").unwrap_or((locale, ""));
        Supplement::of_variant(name, variant)
    }

    pub fn of_variant(name: &str, variant: &str) -> Option<Supplement> {
        let language = name.split('_').next()?;
        let is_usual = matches!(variant, "" | "standard" | "search");
        let (base, own) = match (language, variant) {
            ("ca", "search") => ("ca", Some(&CATALAN_SEARCH)),
            ("cs", "search") => ("en", Some(&CZECH_SEARCH)),
            ("da", "search") => ("da", Some(&DANISH_SEARCH)),
            ("de", "search") => ("de-u-co-phonebk", None),
            ("fi", "search") => ("fi-u-co-trad", None),
            ("he" | "yi", "search") => ("en", Some(&HEBREW_SEARCH)),
            ("ko", "search") => ("en", Some(&KOREAN_SEARCH)),
            ("ko", "searchjl") => ("en", Some(&KOREAN_INITIALS)),
            ("sk", "search") => ("en", Some(&SLOVAK_SEARCH)),
            ("sr", "search") if name.starts_with("sr_Latn") => ("hr", None),
            ("sv", "search" | "standard") => ("sv-u-co-trad", None),
            ("kl", _) if is_usual => ("en", Some(&GREENLANDIC)),
            ("se", _) if is_usual => ("en", Some(&NORTHERN_SAMI)),
            ("smn", _) if is_usual => ("en", Some(&INARI_SAMI)),
            (_, "search") => {
                let extended = SEARCH_EXTENDS.into_iter().find(|it| *it == language);
                (extended.unwrap_or("en"), None)
            }
            ("haw", _) if is_usual => ("en", Some(&HAWAIIAN)),
            ("lkt", _) if is_usual => ("en", Some(&LAKOTA)),
            ("ln", _) if is_usual => ("en", Some(&LINGALA)),
            ("ln", "phonetic") => ("en", Some(&LINGALA_PHONETIC)),
            ("lv", _) if is_usual => ("en", Some(&LATVIAN)),
            ("yi", _) if is_usual => ("he", Some(&YIDDISH)),
            ("zh", "standard") => ("en", None),
            ("zh", "big5han") => ("zh", Some(&BIG5_ORDER)),
            ("zh", "gb2312han") => ("zh", Some(&GB2312_ORDER)),
            _ => return None,
        };
        Some(Supplement {
            base,
            own,
            is_search: variant == "search",
        })
    }

    /// Returns `None` if ICU4X's data lacks the base. A table lives as long as the process.
    pub fn table(&self) -> Option<&'static Table> {
        static TABLES: Mutex<Tables> = Mutex::new(BTreeMap::new());
        let mut tables = TABLES.lock().unwrap_or_else(PoisonError::into_inner);
        let name = (self.base, self.own.map(|it| it.name), self.is_search);
        if let Some(table) = tables.get(&name) {
            return Some(table);
        }
        let table = Box::leak(Box::new(Table::new(self.rules()?)));
        Some(tables.entry(name).or_insert(table))
    }

    pub fn rules(&self) -> Option<Rules> {
        let changes = [self.is_search.then_some(&SEARCH), self.own];
        Some(Rules::new(Base::load(self.base)?, changes))
    }
}

/// By base, name of the changes, and whether the variant is `search`.
type Tables = BTreeMap<(&'static str, Option<&'static str>, bool), &'static Table>;
