//! Collations: language-dependent orders of strings, with MongoDB's options.
//!
//! A collation maps a string to its sort key. Keys compare bytewise in the collation's order, and
//! are equal for strings that the collation considers equal. [`Collation::of`] replaces all strings
//! in a value, including nested ones, with their keys, so comparison, bounds, encoding and hashing
//! need not know about collations. Each byte of ICU4X's key becomes the character with that code point,
//! so keys are valid strings and keep their order.
//!
//! The collation rules (CLDR, through ICU4X) are compiled in, so all members of one release agree.
//! Indexes store sort keys, which may differ between versions of the rules. The version is
//! therefore pinned in the workspace's `Cargo.toml`, and is part of [`Collation::document`].

mod comparison;
mod options;
mod supplement;
mod tailoring;
#[cfg(test)]
mod tests;
mod warm_up;

use std::sync::Arc;

use bson::raw::{CString, RawArrayBuf, RawBson, RawBsonRef, RawDocument, RawDocumentBuf, cstr};
use icu_collator::CollatorBorrowed;

use self::options::Options;
use self::supplement::Supplement;
use self::tailoring::{KeyOptions, Table};
use crate::{DocumentError, raw};
pub use warm_up::prepare;

/// The version of the collation rules, as reported in a collation's `version` field.
const VERSION: &str = "icu4x-2.4";

/// The collation version of every MongoDB release that has collations.
pub const MONGODB_VERSION: &str = "57.1";

/// MongoDB's name for the locale that orders ASCII by code point. Indexes and log entries that
/// store this spelling sort like `en` instead, because the language tag built from it does not
/// select ICU4X's POSIX tailoring.
const POSIX: &str = "en_US_POSIX";
/// The spelling of the same locale that does select the POSIX tailoring, in every release.
const TAILORED_POSIX: &str = "en_US_posix";

/// Languages that sort upper case first by default. A stored `caseFirst: "off"` selects that
/// default, because it adds nothing to the language tag.
const UPPER_FIRST: [&str; 2] = ["da", "mt"];
/// A suffix of the locale that does turn `caseFirst` off, in every release.
const CASE_FIRST_OFF: &str = "@collation=standard-kf-false";

/// A collation other than the simple one. Cheap to clone.
#[derive(Clone)]
pub struct Collation {
    inner: Arc<Inner>,
}

struct Inner {
    document: RawDocumentBuf,
    collator: Collator,
}

enum Collator {
    Icu(Box<CollatorBorrowed<'static>>),
    Supplemented(&'static Table, KeyOptions),
}

impl std::fmt::Debug for Collation {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.inner.document.fmt(formatter)
    }
}

impl PartialEq for Collation {
    fn eq(&self, other: &Self) -> bool {
        self.inner.document == other.inner.document
    }
}

impl Collation {
    /// Parses a `collation` document; `None` for the simple collation, which compares bytes, and
    /// for an empty document.
    pub fn parse(specification: &RawDocument) -> Result<Option<Collation>, DocumentError> {
        if specification.is_empty() {
            return Ok(None);
        }
        let options = Options::parse(specification)?;
        if options.locale == "simple" {
            return Ok(None);
        }
        Ok(Some(Collation {
            inner: Arc::new(Inner {
                collator: options.collator(specification)?,
                document: options.document(),
            }),
        }))
    }

    /// All options with defaults filled in, as `listIndexes` reports them.
    pub fn document(&self) -> &RawDocument {
        &self.inner.document
    }

    /// `value` with its strings replaced by their sort keys.
    pub fn of<'v>(&self, value: RawBsonRef<'v>) -> CollatedValue<'v> {
        match value {
            RawBsonRef::String(text) | RawBsonRef::Symbol(text) => {
                CollatedValue::Key(RawBson::String(self.key(text)))
            }
            RawBsonRef::Document(document) if holds_strings(value) => {
                CollatedValue::Key(RawBson::Document(self.of_document(document)))
            }
            RawBsonRef::Array(array) if holds_strings(value) => {
                let members = raw::members(array);
                let members: RawArrayBuf =
                    members.map(|member| self.of(member).into_owned()).collect();
                CollatedValue::Key(RawBson::Array(members))
            }
            value => CollatedValue::Same(value),
        }
    }

    fn of_document(&self, document: &RawDocument) -> RawDocumentBuf {
        let mut collated = RawDocumentBuf::new();
        for element in raw::elements(document) {
            // A field name from a document contains no NUL byte.
            if let Ok(name) = CString::try_from(element.name) {
                collated.append(name, self.of(element.value()).into_owned());
            }
        }
        collated
    }

    fn key(&self, text: &str) -> String {
        let collator = match &self.inner.collator {
            Collator::Icu(collator) => collator,
            Collator::Supplemented(table, options) => return table.key(text, options),
        };
        let mut key: Vec<u8> = Vec::with_capacity(text.len() * 3 + 8);
        let Ok(()) = collator.write_sort_key_to(text, &mut key);
        let mut characters =
            String::with_capacity(key.len() + key.iter().filter(|it| !it.is_ascii()).count());
        characters.extend(key.into_iter().map(char::from));
        characters
    }
}

/// Rewrites a client's collation so that [`Collation::parse`] gives it MongoDB's order. Returns
/// `None` if no rewrite is needed, or if the collation has a `version` field, which means that it
/// was copied from a listing such as `listIndexes`.
///
/// The parser itself cannot be corrected, because indexes and the log store specifications whose
/// meaning must not change. Every release interprets the rewritten form in the same way, unless it
/// [selects a supplement](selects_supplement).
pub fn respelled(given: &RawDocument) -> Option<RawDocumentBuf> {
    let thai = [
        (cstr!("alternate"), RawBsonRef::String("shifted")),
        (cstr!("normalization"), RawBsonRef::Boolean(true)),
    ];
    let upper = [(cstr!("caseFirst"), RawBsonRef::String("upper"))];
    let supplemented = [(cstr!("version"), RawBsonRef::String(supplement::VERSION))];
    let suffixed;
    let (locale, defaults): (_, &[_]) = match given.get_str("locale").ok()? {
        _ if raw::field(given, "version").is_some() => return None,
        locale if Supplement::of(locale).is_some() => (locale, &supplemented),
        POSIX => (TAILORED_POSIX, &[]),
        "th" => ("th", &thai),
        locale if is_implicitly_upper_first(given) => match raw::field(given, "caseFirst") {
            None => (locale, &upper),
            Some(_) => {
                suffixed = format!("{locale}{CASE_FIRST_OFF}");
                (suffixed.as_str(), &[])
            }
        },
        _ => return None,
    };
    let mut respelled = RawDocumentBuf::new();
    for field in given {
        let (name, value) = field.ok()?;
        respelled.append(
            name,
            if name == "locale" {
                locale.into()
            } else {
                value
            },
        );
    }
    for (name, value) in defaults {
        if raw::field(given, name.as_str()).is_none() {
            respelled.append(*name, *value);
        }
    }
    Some(respelled)
}

/// Whether the parsed collation would report `caseFirst: "off"`, but sort upper case first.
fn is_implicitly_upper_first(specification: &RawDocument) -> bool {
    let locale = specification.get_str("locale").unwrap_or_default();
    locale
        .split('_')
        .next()
        .is_some_and(|language| UPPER_FIRST.contains(&language))
        && !locale.contains('@')
        && Options::parse(specification)
            .is_ok_and(|it| it.case_first == "off" && (it.case_level || it.strength >= 3))
}

/// Makes a collation from a listing such as `listIndexes` acceptable to other servers: removes the
/// `version`, which differs there, and restores MongoDB's spelling of the locale and `caseFirst`.
///
/// A locale that has a supplement gets [`MONGODB_VERSION`] if it has MongoDB's order.
pub fn make_portable(listed: &mut bson::Document) {
    let version = listed.remove("version");
    let version = version.as_ref().and_then(bson::Bson::as_str);
    if matches!(version, Some(supplement::VERSION | MONGODB_VERSION)) && has_supplement(listed) {
        listed.insert("version", MONGODB_VERSION);
    }
    let is_ours = version == Some(VERSION);
    if is_ours && RawDocumentBuf::try_from(&*listed).is_ok_and(|it| is_implicitly_upper_first(&it))
    {
        listed.insert("caseFirst", "upper");
    }
    if let Some(bson::Bson::String(locale)) = listed.get_mut("locale") {
        *locale = match locale.as_str() {
            TAILORED_POSIX => POSIX.to_owned(),
            other => other.trim_end_matches(CASE_FIRST_OFF).to_owned(),
        };
    }
}

/// Like [`make_portable`], for this server alone. A collation that lacked its supplement keeps that
/// order, in which other strings are equal, so that its unique indexes accept the same documents.
pub fn make_restorable(listed: &mut bson::Document) {
    make_portable(listed);
    if has_supplement(listed) && !listed.contains_key("version") {
        listed.insert("version", VERSION);
    }
}

fn has_supplement(listed: &bson::Document) -> bool {
    listed
        .get_str("locale")
        .is_ok_and(|it| Supplement::of(it).is_some())
}

/// Whether a specification selects a supplement, which releases below feature level 10 lack.
pub fn selects_supplement(specification: &RawDocument) -> bool {
    specification
        .get_str("version")
        .is_ok_and(|it| it == supplement::VERSION)
}

/// Whether `value` contains a string at any depth, so that a collation affects it.
pub fn holds_strings(value: RawBsonRef<'_>) -> bool {
    match value {
        RawBsonRef::String(_) | RawBsonRef::Symbol(_) => true,
        RawBsonRef::Document(document) => {
            raw::elements(document).any(|element| holds_strings(element.value()))
        }
        RawBsonRef::Array(array) => raw::members(array).any(holds_strings),
        _ => false,
    }
}

/// Applies `collation` to `value`. Without a collation, the value is unchanged.
#[inline]
pub fn collated<'v>(collation: Option<&Collation>, value: RawBsonRef<'v>) -> CollatedValue<'v> {
    match collation {
        Some(collation) => collation.of(value),
        None => CollatedValue::Same(value),
    }
}

/// A value after a collation has been applied.
#[derive(Debug)]
pub enum CollatedValue<'v> {
    /// The original value.
    Same(RawBsonRef<'v>),
    /// A copy with sort keys in place of strings.
    Key(RawBson),
}

impl CollatedValue<'_> {
    /// Borrows the value.
    pub fn as_ref(&self) -> RawBsonRef<'_> {
        match self {
            CollatedValue::Same(value) => *value,
            CollatedValue::Key(value) => value.as_raw_bson_ref(),
        }
    }

    /// Converts to an owned value.
    pub fn into_owned(self) -> RawBson {
        match self {
            CollatedValue::Same(value) => value.into(),
            CollatedValue::Key(value) => value,
        }
    }
}
