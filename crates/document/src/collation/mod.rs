//! Collations: language-dependent orders of strings, with MongoDB's options.
//!
//! A collation maps a string to its sort key. Keys compare bytewise in the collation's order, and
//! are equal for strings that the collation considers equal. [`Collation::of`] replaces all strings
//! in a value, including nested ones, with their keys, so comparison, bounds, encoding and hashing
//! need not know about collations. Each byte of a key becomes the character with that code point,
//! so keys are valid strings and keep their order.
//!
//! The collation rules (CLDR, through ICU4X) are compiled in, so all members of one release agree.
//! Indexes store sort keys, which may differ between versions of the rules. The version is
//! therefore pinned in the workspace's `Cargo.toml`, and is part of [`Collation::document`].

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bson::raw::{CString, RawArrayBuf, RawBson, RawBsonRef, RawDocument, RawDocumentBuf, cstr};
use icu_collator::CollatorBorrowed;
use icu_collator::options::{AlternateHandling, CaseLevel, CollatorOptions, MaxVariable, Strength};
use icu_locale_core::Locale;

use crate::order::Number;
use crate::{DocumentError, ErrorKind, raw};

/// The version of the collation rules, as reported in a collation's `version` field.
const VERSION: &str = "icu4x-2.4";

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

/// Languages that MongoDB has collations for.
const LANGUAGES: &[&str] = &[
    "af", "sq", "am", "ar", "hy", "as", "az", "be", "bn", "bs", "bg", "my", "ca", "chr", "zh",
    "hr", "cs", "da", "nl", "dz", "en", "eo", "et", "ee", "fo", "fil", "fi", "fr", "gl", "ka",
    "de", "el", "gu", "ha", "haw", "he", "hi", "hu", "is", "ig", "smn", "id", "ga", "it", "ja",
    "kl", "kn", "kk", "km", "kok", "ko", "ky", "lkt", "lo", "lv", "ln", "lt", "dsb", "lb", "mk",
    "ms", "ml", "mt", "mr", "mn", "ne", "se", "nb", "nn", "or", "om", "ps", "fa", "pl", "pt", "pa",
    "ro", "ru", "sr", "si", "sk", "sl", "es", "sw", "sv", "ta", "te", "th", "bo", "to", "tr", "uk",
    "hsb", "ur", "ug", "vi", "wae", "cy", "yi", "yo", "zu",
];

/// A collation other than the simple one. Cheap to clone.
#[derive(Clone)]
pub struct Collation {
    inner: Arc<Inner>,
}

struct Inner {
    document: RawDocumentBuf,
    collator: CollatorBorrowed<'static>,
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

    /// The sort key of a string, with each byte of the key stored as one character.
    fn key(&self, text: &str) -> String {
        let mut key: Vec<u8> = Vec::with_capacity(text.len() * 2 + 4);
        let Ok(()) = self.inner.collator.write_sort_key_to(text, &mut key);
        key.into_iter().map(char::from).collect()
    }
}

/// Rewrites a client's collation so that [`Collation::parse`] gives it MongoDB's order. Returns
/// `None` if no rewrite is needed, or if the collation has a `version` field, which means that it
/// was copied from a listing such as `listIndexes`.
///
/// The parser itself cannot be corrected, because indexes and the log store specifications whose
/// meaning must not change. Every release interprets the rewritten form in the same way, so it
/// needs no feature level.
pub fn respelled(given: &RawDocument) -> Option<RawDocumentBuf> {
    let thai = [
        (cstr!("alternate"), RawBsonRef::String("shifted")),
        (cstr!("normalization"), RawBsonRef::Boolean(true)),
    ];
    let upper = [(cstr!("caseFirst"), RawBsonRef::String("upper"))];
    let suffixed;
    let (locale, defaults): (_, &[_]) = match given.get_str("locale").ok()? {
        _ if raw::field(given, "version").is_some() => return None,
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
pub fn make_portable(listed: &mut bson::Document) {
    let is_ours = listed
        .remove("version")
        .is_some_and(|it| it.as_str() == Some(VERSION));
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

struct Options<'d> {
    locale: &'d str,
    strength: i64,
    case_level: bool,
    case_first: &'d str,
    numeric_ordering: bool,
    alternate: &'d str,
    max_variable: &'d str,
    normalization: bool,
    backwards: Option<bool>,
}

impl<'d> Options<'d> {
    fn parse(specification: &'d RawDocument) -> Result<Options<'d>, DocumentError> {
        let mut options = Options {
            locale: "",
            strength: 3,
            case_level: false,
            case_first: "off",
            numeric_ordering: false,
            alternate: "non-ignorable",
            max_variable: "punct",
            normalization: false,
            backwards: None,
        };
        for element in raw::elements(specification) {
            let (name, value) = (element.name, element.value());
            match name {
                "locale" => options.locale = text(name, value)?,
                "strength" => {
                    options.strength = match Number::of(value).and_then(|n| n.truncate_to_i64()) {
                        Some(strength @ 1..=5) => strength,
                        Some(other) => return Err(no_such_value(name, &other.to_string())),
                        None => return Err(wrong_type(name)),
                    }
                }
                "caseLevel" => options.case_level = flag(name, value)?,
                "caseFirst" => {
                    options.case_first = one_of(name, value, &["upper", "lower", "off"])?
                }
                "numericOrdering" => options.numeric_ordering = flag(name, value)?,
                "alternate" => {
                    options.alternate = one_of(name, value, &["non-ignorable", "shifted"])?
                }
                "maxVariable" => options.max_variable = one_of(name, value, &["punct", "space"])?,
                "normalization" => options.normalization = flag(name, value)?,
                "backwards" => options.backwards = Some(flag(name, value)?),
                "version" => {
                    if text(name, value)? != VERSION {
                        return Err(DocumentError::bad_value(format!(
                            "Requested collation version is not available; this server has {VERSION}"
                        )));
                    }
                }
                other => {
                    return Err(DocumentError::location(
                        40415,
                        format!("BSON field 'collation.{other}' is an unknown field."),
                    ));
                }
            }
        }
        options.check()?;
        Ok(options)
    }

    fn check(&self) -> Result<(), DocumentError> {
        if self.locale.is_empty() {
            return Err(DocumentError::location(
                40414,
                "BSON field 'collation.locale' is missing but a required field",
            ));
        }
        if self.case_first != "off" && !self.case_level && self.strength < 3 {
            return Err(DocumentError::bad_value(
                "'caseFirst' is invalid unless 'caseLevel' is on or 'strength' is greater than 2",
            ));
        }
        if self.backwards == Some(true) && self.strength == 1 {
            return Err(DocumentError::bad_value(
                "'backwards' is invalid with 'strength' of 1",
            ));
        }
        Ok(())
    }

    /// Whether the locale compares accents backwards by default.
    fn is_backwards_by_default(&self) -> bool {
        self.locale.starts_with("fr_CA")
    }

    fn collator(
        &self,
        specification: &RawDocument,
    ) -> Result<CollatorBorrowed<'static>, DocumentError> {
        let invalid = || {
            DocumentError::bad_value(format!(
                "Field 'locale' is invalid in: {}",
                crate::display::document(specification)
            ))
        };
        if let Some(backwards) = self.backwards
            && backwards != self.is_backwards_by_default()
        {
            return Err(DocumentError::new(
                ErrorKind::CommandNotSupported,
                format!(
                    "collation.backwards: {backwards} with locale '{}' is not supported",
                    self.locale
                ),
            ));
        }
        let locale: Locale = self
            .language_tag()
            .ok_or_else(invalid)?
            .parse()
            .map_err(|_| invalid())?;
        let mut options = CollatorOptions::default();
        options.strength = Some(match self.strength {
            1 => Strength::Primary,
            2 => Strength::Secondary,
            4 => Strength::Quaternary,
            5 => Strength::Identical,
            _ => Strength::Tertiary,
        });
        options.alternate_handling = Some(match self.alternate {
            "shifted" => AlternateHandling::Shifted,
            _ => AlternateHandling::NonIgnorable,
        });
        options.max_variable = Some(match self.max_variable {
            "space" => MaxVariable::Space,
            _ => MaxVariable::Punctuation,
        });
        options.case_level = Some(match self.case_level {
            true => CaseLevel::On,
            false => CaseLevel::Off,
        });
        CollatorBorrowed::try_new((&locale).into(), options).map_err(|_| invalid())
    }

    /// Converts a MongoDB locale such as `de_AT@collation=phonebook` to a BCP 47 language tag,
    /// which also carries the `caseFirst` and `numericOrdering` options.
    fn language_tag(&self) -> Option<String> {
        let (name, keywords) = match self.locale.split_once('@') {
            Some((name, keywords)) => (name, Some(keywords)),
            None => (self.locale, None),
        };
        let language = name.split('_').next()?;
        if !LANGUAGES.contains(&language) {
            return None;
        }
        let mut tag = match name {
            POSIX => "en-US-u-va-posix".to_owned(),
            name => format!("{}-u", name.replace('_', "-")),
        };
        if let Some(keywords) = keywords {
            let kind = keywords.strip_prefix("collation=")?;
            let kind = match kind {
                "phonebook" => "phonebk",
                "traditional" => "trad",
                "dictionary" => "dict",
                "gb2312han" => "gb2312",
                kind => kind,
            };
            tag.push_str(&format!("-co-{kind}"));
        }
        if self.case_first != "off" {
            tag.push_str(&format!("-kf-{}", self.case_first));
        }
        tag.push_str(if self.numeric_ordering {
            "-kn"
        } else {
            "-kn-false"
        });
        Some(tag)
    }

    fn document(&self) -> RawDocumentBuf {
        let mut document = RawDocumentBuf::new();
        document.append(cstr!("locale"), self.locale);
        document.append(cstr!("caseLevel"), self.case_level);
        document.append(cstr!("caseFirst"), self.case_first);
        document.append(cstr!("strength"), self.strength as i32);
        document.append(cstr!("numericOrdering"), self.numeric_ordering);
        document.append(cstr!("alternate"), self.alternate);
        document.append(cstr!("maxVariable"), self.max_variable);
        document.append(cstr!("normalization"), self.normalization);
        document.append(cstr!("backwards"), self.is_backwards_by_default());
        document.append(cstr!("version"), VERSION);
        document
    }
}

fn text<'d>(name: &str, value: RawBsonRef<'d>) -> Result<&'d str, DocumentError> {
    match value {
        RawBsonRef::String(text) => Ok(text),
        _ => Err(wrong_type(name)),
    }
}

fn flag(name: &str, value: RawBsonRef<'_>) -> Result<bool, DocumentError> {
    match value {
        RawBsonRef::Boolean(flag) => Ok(flag),
        _ => Err(wrong_type(name)),
    }
}

fn one_of<'d>(
    name: &str,
    value: RawBsonRef<'d>,
    allowed: &[&str],
) -> Result<&'d str, DocumentError> {
    let given = text(name, value)?;
    match allowed.contains(&given) {
        true => Ok(given),
        false => Err(no_such_value(name, given)),
    }
}

fn wrong_type(name: &str) -> DocumentError {
    DocumentError::type_mismatch(format!("BSON field 'collation.{name}' is the wrong type"))
}

fn no_such_value(name: &str, given: &str) -> DocumentError {
    DocumentError::bad_value(format!(
        "Enumeration value '{given}' for field 'collation.{name}' is not a valid value."
    ))
}
