//! Parses and validates a `collation` document, and builds the collator for it.

use bson::raw::{RawBsonRef, RawDocument, RawDocumentBuf, cstr};
use icu_collator::CollatorBorrowed;
use icu_collator::options::{AlternateHandling, CaseLevel, CollatorOptions, MaxVariable, Strength};
use icu_locale_core::Locale;

use super::supplement::{self, Supplement};
use super::tailoring::{CaseFirst, KeyOptions};
use super::{Collator, POSIX, VERSION};
use crate::order::Number;
use crate::{DocumentError, ErrorKind, raw};

/// Languages that MongoDB has collations for.
pub(super) const LANGUAGES: &[&str] = &[
    "af", "sq", "am", "ar", "hy", "as", "az", "be", "bn", "bs", "bg", "my", "ca", "chr", "zh",
    "hr", "cs", "da", "nl", "dz", "en", "eo", "et", "ee", "fo", "fil", "fi", "fr", "gl", "ka",
    "de", "el", "gu", "ha", "haw", "he", "hi", "hu", "is", "ig", "smn", "id", "ga", "it", "ja",
    "kl", "kn", "kk", "km", "kok", "ko", "ky", "lkt", "lo", "lv", "ln", "lt", "dsb", "lb", "mk",
    "ms", "ml", "mt", "mr", "mn", "ne", "se", "nb", "nn", "or", "om", "ps", "fa", "pl", "pt", "pa",
    "ro", "ru", "sr", "si", "sk", "sl", "es", "sw", "sv", "ta", "te", "th", "bo", "to", "tr", "uk",
    "hsb", "ur", "ug", "vi", "wae", "cy", "yi", "yo", "zu",
];

pub(super) struct Options<'d> {
    pub locale: &'d str,
    pub strength: i64,
    pub case_level: bool,
    pub case_first: &'d str,
    numeric_ordering: bool,
    alternate: &'d str,
    max_variable: &'d str,
    normalization: bool,
    backwards: Option<bool>,
    supplement: Option<Supplement>,
}

impl<'d> Options<'d> {
    pub fn parse(specification: &'d RawDocument) -> Result<Options<'d>, DocumentError> {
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
            supplement: None,
        };
        let mut is_supplemented = false;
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
                "version" => match text(name, value)? {
                    VERSION => {}
                    supplement::VERSION => is_supplemented = true,
                    _ => return Err(no_such_version()),
                },
                other => {
                    return Err(DocumentError::location(
                        40415,
                        format!("BSON field 'collation.{other}' is an unknown field."),
                    ));
                }
            }
        }
        options.check()?;
        if is_supplemented {
            options.supplement = Some(Supplement::of(options.locale).ok_or_else(no_such_version)?);
        }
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

    /// Whether accents are compared backwards, as they are by default in `fr_CA` except for `search`.
    fn is_backwards(&self) -> bool {
        self.locale.starts_with("fr_CA")
            && (self.supplement.is_none() || self.backwards == Some(true))
    }

    pub fn collator(&self, specification: &RawDocument) -> Result<Collator, DocumentError> {
        let invalid = || {
            DocumentError::bad_value(format!(
                "Field 'locale' is invalid in: {}",
                crate::display::document(specification)
            ))
        };
        if let Some(backwards) = self.backwards
            && backwards != self.is_backwards()
        {
            return Err(DocumentError::new(
                ErrorKind::CommandNotSupported,
                format!(
                    "collation.backwards: {backwards} with locale '{}' is not supported",
                    self.locale
                ),
            ));
        }
        let locale = self.language_tag().and_then(|it| it.parse::<Locale>().ok());
        let locale = locale.ok_or_else(invalid)?;
        if let Some(supplement) = &self.supplement {
            let table = supplement.table().ok_or_else(invalid)?;
            return Ok(Collator::Supplemented(table, self.key_options()));
        }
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
        let collator = CollatorBorrowed::try_new((&locale).into(), options);
        Ok(Collator::Icu(Box::new(collator.map_err(|_| invalid())?)))
    }

    pub fn key_options(&self) -> KeyOptions {
        let is_shifted = self.alternate == "shifted";
        KeyOptions {
            strength: self.strength,
            case_level: self.case_level,
            case_first: match self.case_first {
                "upper" => CaseFirst::Upper,
                "lower" => CaseFirst::Lower,
                _ => CaseFirst::Off,
            },
            is_numeric: self.numeric_ordering,
            ignores_spaces: is_shifted,
            ignores_punctuation: is_shifted && self.max_variable != "space",
            is_backwards: self.is_backwards() && self.strength > 1,
        }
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

    pub fn document(&self) -> RawDocumentBuf {
        let mut document = RawDocumentBuf::new();
        document.append(cstr!("locale"), self.locale);
        document.append(cstr!("caseLevel"), self.case_level);
        document.append(cstr!("caseFirst"), self.case_first);
        document.append(cstr!("strength"), self.strength as i32);
        document.append(cstr!("numericOrdering"), self.numeric_ordering);
        document.append(cstr!("alternate"), self.alternate);
        document.append(cstr!("maxVariable"), self.max_variable);
        document.append(cstr!("normalization"), self.normalization);
        document.append(cstr!("backwards"), self.is_backwards());
        let version = self.supplement.as_ref().map(|_| supplement::VERSION);
        document.append(cstr!("version"), version.unwrap_or(VERSION));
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

fn no_such_version() -> DocumentError {
    DocumentError::bad_value(format!(
        "Requested collation version is not available; this server has {VERSION}, and {} for some locales",
        supplement::VERSION
    ))
}

fn wrong_type(name: &str) -> DocumentError {
    DocumentError::type_mismatch(format!("BSON field 'collation.{name}' is the wrong type"))
}

fn no_such_value(name: &str, given: &str) -> DocumentError {
    DocumentError::bad_value(format!(
        "Enumeration value '{given}' for field 'collation.{name}' is not a valid value."
    ))
}
