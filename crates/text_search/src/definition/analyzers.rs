//! The syntax of a definition's custom `analyzers`, and the resolution of analyzer names.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use text_analysis::{
    Analyzer, CharFilter, Delimiters, Edit, Filter, GramSizes, NormalForm, Pattern, Replacement,
    Stemmer, Tokenizer, WORD_LENGTH_DEFAULT, WordSet,
};

use crate::syntax::{NON_NEGATIVE, Options, POSITIVE, Result, Setting};

/// These limits bound the memory of a parsed definition, and of the analysis of one text.
const ANALYZERS_MAX: usize = 64;
const PATTERNS_MAX: usize = 64;
const CHAR_FILTERS_MAX: usize = 8;
const TOKEN_FILTERS_MAX: usize = 32;
const SHINGLE_SIZES: RangeInclusive<u32> = 2..=32;
const TOKEN_LENGTHS: RangeInclusive<u32> = 1..=1 << 20;

const RESERVED_PREFIXES: [&str; 3] = ["lucene.", "builtin.", "mongodb."];
const OMIT_OR_INCLUDE: &[(&str, bool)] = &[("omit", false), ("include", true)];

/// The custom analyzers of a definition.
#[derive(Default)]
pub(super) struct Analyzers {
    by_name: BTreeMap<String, Analyzer>,
    patterns: usize,
}

impl Analyzers {
    /// Consumes the option `analyzers` of a definition.
    pub fn parse(definition: &mut Options<'_>) -> Result<Analyzers> {
        let mut analyzers = Analyzers::default();
        list(definition, "analyzers", ANALYZERS_MAX, |it| {
            analyzers.add(it)
        })?;
        Ok(analyzers)
    }

    /// The custom or built-in analyzer that `setting` names.
    pub fn resolve(&self, setting: &Setting<'_>) -> Result<Analyzer> {
        let name = setting.string()?;
        let found = self
            .by_name
            .get(&name)
            .cloned()
            .or_else(|| Analyzer::named(&name));
        found
            .ok_or_else(|| setting.error(format_args!("names an unsupported analyzer: \"{name}\"")))
    }

    /// Like [`Self::resolve`], for a use that needs a sequence of words.
    pub fn resolve_for_words(&self, setting: &Setting<'_>) -> Result<Analyzer> {
        let analyzer = self.resolve(setting)?;
        if analyzer.is_graph() {
            return Err(
                setting.error("cannot use edgeGram, nGram, shingle or daitchMokotoffSoundex")
            );
        }
        Ok(analyzer)
    }

    fn add(&mut self, options: &mut Options<'_>) -> Result<()> {
        let setting = options.required("name")?;
        let name = setting.non_empty_string()?;
        if let Some(prefix) = RESERVED_PREFIXES.iter().find(|it| name.starts_with(**it)) {
            return Err(setting.error(format_args!("cannot start with \"{prefix}\"")));
        }
        let char_filters = list(options, "charFilters", CHAR_FILTERS_MAX, char_filter)?;
        let tokenizer = options
            .required("tokenizer")?
            .options(|it| self.tokenizer(it))?;
        let filters = list(options, "tokenFilters", TOKEN_FILTERS_MAX, |it| {
            self.token_filter(it)
        })?;
        let analyzer = Analyzer::custom(
            char_filters,
            tokenizer,
            filters.into_iter().flatten().collect(),
        );
        if self.by_name.insert(name, analyzer).is_some() {
            return Err(setting.error("must be unique"));
        }
        Ok(())
    }

    fn tokenizer(&mut self, options: &mut Options<'_>) -> Result<Tokenizer> {
        let name = options.required("type")?.string()?;
        Ok(match name.as_str() {
            "standard" => Tokenizer::Standard(token_length(options)?),
            "uaxUrlEmail" => Tokenizer::UrlEmail(token_length(options)?),
            "whitespace" => Tokenizer::Whitespace(token_length(options)?),
            "keyword" => Tokenizer::Keyword,
            "edgeGram" | "nGram" => Tokenizer::Grams(gram_sizes(&name, options)?),
            "regexSplit" => Tokenizer::RegexSplit(self.pattern(options)?),
            "regexCaptureGroup" => {
                let pattern = self.pattern(options)?;
                let group = options
                    .required("group")?
                    .integer(0..=pattern.groups() as u32)?;
                Tokenizer::RegexGroup(pattern, group as usize)
            }
            _ => return unsupported(&name, options),
        })
    }

    fn token_filter(&mut self, options: &mut Options<'_>) -> Result<Option<Filter>> {
        let name = options.required("type")?.string()?;
        Ok(Some(match name.as_str() {
            "asciiFolding" => Filter::AsciiFolding {
                keeps_original: options.choice("originalTokens", OMIT_OR_INCLUDE)?,
            },
            "daitchMokotoffSoundex" => Filter::Soundex {
                keeps_original: options
                    .choice("originalTokens", &[("include", true), ("omit", false)])?,
            },
            "edgeGram" | "nGram" => Filter::Grams {
                sizes: gram_sizes(&name, options)?,
                keeps_original: options.choice("termNotInBounds", OMIT_OR_INCLUDE)?,
            },
            // The output of every filter is already flat.
            "flattenGraph" => return Ok(None),
            "keywordRepeat" => Filter::KeywordRepeat,
            "removeDuplicates" => Filter::RemoveDuplicates,
            "regex" => {
                let pattern = self.pattern(options)?;
                let template = options.required("replacement")?;
                let replaces_all = options
                    .required("matches")?
                    .choice(&[("all", true), ("first", false)])?;
                let replacement = Replacement::new(pattern, &template.string()?, replaces_all);
                Filter::Replace(replacement.map_err(|error| template.error(error))?)
            }
            "shingle" => Filter::Shingle(bounds(
                options,
                "minShingleSize",
                "maxShingleSize",
                SHINGLE_SIZES,
            )?),
            "wordDelimiterGraph" => Filter::WordDelimiter(Delimiters {
                protected: options
                    .optional("protectedWords", |it| it.options(|it| words(it, "words")))?,
                ..options
                    .optional("delimiterOptions", |it| it.options(delimiters))?
                    .unwrap_or_default()
            }),
            _ => Filter::Edit(edit(&name, options)?),
        }))
    }

    fn pattern(&mut self, options: &mut Options<'_>) -> Result<Pattern> {
        let setting = options.required("pattern")?;
        self.patterns += 1;
        if self.patterns > PATTERNS_MAX {
            return Err(setting.error(format_args!(
                "exceeds the limit of {PATTERNS_MAX} patterns in a definition"
            )));
        }
        Pattern::new(&setting.string()?).map_err(|error| setting.error(error))
    }
}

fn char_filter(options: &mut Options<'_>) -> Result<CharFilter> {
    let name = options.required("type")?.string()?;
    Ok(match name.as_str() {
        "htmlStrip" => {
            let tags = options.optional("ignoredTags", |it| it.array(Setting::string))?;
            CharFilter::HtmlStrip(WordSet::new(tags.unwrap_or_default(), true))
        }
        "icuNormalize" => CharFilter::IcuNormalize,
        "mapping" => {
            let mappings = options.required("mappings")?;
            let mut pairs = BTreeMap::new();
            for (original, replacement) in mappings.entries()? {
                if original.is_empty() {
                    return Err(mappings.error("cannot map the empty string"));
                }
                pairs.insert(original.to_owned(), replacement.string()?);
            }
            CharFilter::Mapping(pairs.into())
        }
        "persian" => CharFilter::Mapping(BTreeMap::from([("\u{200c}".into(), " ".into())]).into()),
        _ => return unsupported(&name, options),
    })
}

fn edit(name: &str, options: &mut Options<'_>) -> Result<Edit> {
    Ok(match name {
        "englishPossessive" => Edit::EnglishPossessive,
        "icuFolding" => Edit::IcuFolding,
        "icuNormalizer" => {
            let forms = [
                ("nfc", NormalForm::Nfc),
                ("nfd", NormalForm::Nfd),
                ("nfkc", NormalForm::Nfkc),
                ("nfkd", NormalForm::Nfkd),
            ];
            Edit::Normalize(options.choice("normalizationForm", &forms)?)
        }
        "length" => {
            let max = options.integer("max", NON_NEGATIVE, 255)?;
            Edit::Length(options.integer("min", 0..=max, 0)? as usize..=max as usize)
        }
        "lowercase" => Edit::Lowercase,
        "porterStemming" => Edit::Stem(Stemmer::PORTER),
        "reverse" => Edit::Reverse,
        "snowballStemming" => {
            let setting = options.required("stemmerName")?;
            let name = setting.string()?;
            let unknown =
                || setting.error(format_args!("names an unsupported stemmer: \"{name}\""));
            Edit::Stem(Stemmer::snowball(&name).ok_or_else(unknown)?)
        }
        "stopword" => Edit::Stop(words(options, "tokens")?),
        "trim" => Edit::Trim,
        _ => return unsupported(name, options),
    })
}

fn delimiters(options: &mut Options<'_>) -> Result<Delimiters> {
    let mut rules = Delimiters::default();
    for (name, flag) in [
        ("generateWordParts", &mut rules.emits_words),
        ("generateNumberParts", &mut rules.emits_numbers),
        ("concatenateWords", &mut rules.joins_words),
        ("concatenateNumbers", &mut rules.joins_numbers),
        ("concatenateAll", &mut rules.joins_all),
        ("preserveOriginal", &mut rules.keeps_original),
        ("splitOnCaseChange", &mut rules.splits_on_case),
        ("splitOnNumerics", &mut rules.splits_on_digits),
        ("stemEnglishPossessive", &mut rules.removes_possessives),
        ("ignoreKeywords", &mut rules.skips_keywords),
    ] {
        *flag = options.boolean(name, *flag)?;
    }
    Ok(rules)
}

fn words(options: &mut Options<'_>, name: &str) -> Result<WordSet> {
    let words = options.required(name)?.array(Setting::string)?;
    Ok(WordSet::new(words, options.boolean("ignoreCase", true)?))
}

fn token_length(options: &mut Options<'_>) -> Result<usize> {
    Ok(options.integer("maxTokenLength", TOKEN_LENGTHS, WORD_LENGTH_DEFAULT as u32)? as usize)
}

fn gram_sizes(name: &str, options: &mut Options<'_>) -> Result<GramSizes> {
    let (chars_min, chars_max) = bounds(options, "minGram", "maxGram", POSITIVE)?.into_inner();
    Ok(GramSizes {
        chars_min,
        chars_max,
        is_edge: name == "edgeGram",
    })
}

/// Reads a required minimum and maximum.
fn bounds(
    options: &mut Options<'_>,
    min: &str,
    max: &str,
    allowed: RangeInclusive<u32>,
) -> Result<RangeInclusive<usize>> {
    let low = options.required(min)?.integer(allowed.clone())?;
    let high = options.required(max)?.integer(allowed)?;
    if low > high {
        return Err(options.error(format_args!("cannot have \"{min}\" greater than \"{max}\"")));
    }
    Ok(low as usize..=high as usize)
}

/// Reads an optional array of at most `count_max` documents.
fn list<T>(
    options: &mut Options<'_>,
    name: &str,
    count_max: usize,
    mut read: impl FnMut(&mut Options<'_>) -> Result<T>,
) -> Result<Vec<T>> {
    let Some(array) = options.get(name) else {
        return Ok(Vec::new());
    };
    let mut count = 0;
    array.array(|member| {
        count += 1;
        if count > count_max {
            return Err(array.error(format_args!("has more than {count_max} entries")));
        }
        member.options(&mut read)
    })
}

fn unsupported<T>(name: &str, options: &Options<'_>) -> Result<T> {
    Err(options.error(format_args!("has an unsupported type: \"{name}\"")))
}

#[cfg(test)]
mod tests;
