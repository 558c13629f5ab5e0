//! The syntax of index definitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bson::RawBsonRef;

use super::analyzers::Analyzers;
use super::scope::Scope;
use super::{
    Definition, Detail, FieldType, Mappings, PATH_BYTES_MAX, StoredSource, TextType, ValueType,
};
use crate::analysis::{Grams, Tokenization};
use crate::synonyms::SynonymMapping;
use crate::syntax::{NON_NEGATIVE, Options, Result, Setting};
use crate::value::Kind;

/// The upper limits for `maxGrams` and for the number of `multi` variants. Both multiply the size
/// of an index.
const GRAM_CHARS_MAX: u32 = 64;
const VARIANTS_MAX: usize = 32;
/// One search can hold all synonym mappings in memory.
const SYNONYM_MAPPINGS_MAX: usize = 16;

/// The top-level settings that mappings inherit: analyzers, the default string type and type sets.
struct Context {
    analyzers: Analyzers,
    text: TextType,
    type_sets: BTreeMap<String, Arc<[FieldType]>>,
}

pub(super) fn definition(options: &mut Options<'_>) -> Result<Definition> {
    let analyzers = Analyzers::parse(options)?;
    let analyzer = |it: &Setting<'_>| analyzers.resolve(it);
    let synonyms = options.optional("synonyms", |it| synonyms(it, &analyzers))?;
    // `numPartitions` is validated but ignored, because it does not affect results.
    options.integer("numPartitions", 1..=4, 1)?;
    let index_analyzer = options.optional("analyzer", analyzer)?.unwrap_or_default();
    let search_analyzer = options
        .optional("searchAnalyzer", analyzer)?
        .unwrap_or_else(|| index_analyzer.clone());
    let mut context = Context {
        analyzers,
        text: TextType {
            variant: String::new(),
            analyzer: index_analyzer,
            search_analyzer: search_analyzer.clone(),
            detail: Detail::Positions,
            has_norms: true,
            is_stored: true,
            chars_max: None,
        },
        type_sets: BTreeMap::new(),
    };
    if let Some(sets) = options.get("typeSets") {
        let sets = sets.array(|set| set.options(|set| context.type_set(set)))?;
        context.type_sets.extend(sets);
    }
    let mut mappings = options
        .required("mappings")?
        .options(|it| context.mappings(it, 0))?;
    let mut scope = Scope::default();
    scope.locate_children(&mut mappings, "");
    Ok(Definition {
        mappings,
        scope,
        synonyms: synonyms.unwrap_or_default(),
        stored_source: options
            .optional("storedSource", StoredSource::parse)?
            .flatten(),
        default_search_analyzer: search_analyzer,
    })
}

fn synonyms(list: &Setting<'_>, analyzers: &Analyzers) -> Result<BTreeMap<String, SynonymMapping>> {
    let mut mappings = BTreeMap::new();
    let mut add = |options: &mut Options<'_>| {
        let name = options.required("name")?;
        let source = options.required("source")?;
        let mapping = SynonymMapping {
            collection: source.options(|it| it.required("collection")?.non_empty_string())?,
            analyzer: analyzers.resolve_for_words(&options.required("analyzer")?)?,
        };
        if mapping.analyzer.concatenates() {
            return Err(options.error("cannot use an analyzer with wordDelimiterGraph"));
        }
        let earlier = mappings.insert(name.non_empty_string()?, mapping);
        earlier.map_or(Ok(()), |_| Err(name.error("must be unique")))
    };
    if list.array(|it| it.options(&mut add))?.len() > SYNONYM_MAPPINGS_MAX {
        return Err(list.error(format_args!("has more than {SYNONYM_MAPPINGS_MAX} entries")));
    }
    Ok(mappings)
}

impl Context {
    fn type_set(&self, options: &mut Options<'_>) -> Result<(String, Arc<[FieldType]>)> {
        let name = options.required("name")?.non_empty_string()?;
        let types = self.field_types(&options.required("types")?, 0)?;
        if types
            .iter()
            .any(|it| it.as_document().is_some() || !it.is_in_row())
        {
            return Err(options.error("cannot contain document, embeddedDocuments or vector types"));
        }
        Ok((name, types.into()))
    }

    fn mappings(&self, options: &mut Options<'_>, prefix_bytes: usize) -> Result<Mappings> {
        let dynamic = options
            .optional("dynamic", |it| self.dynamic(it))?
            .flatten();
        let mut fields = BTreeMap::new();
        if let Some(given) = options.get("fields") {
            for (name, setting) in given.entries()? {
                let path_bytes = prefix_bytes + name.len();
                if path_bytes > PATH_BYTES_MAX {
                    let problem = format!("has a path of more than {PATH_BYTES_MAX} bytes");
                    return Err(setting.error(problem));
                }
                let types = self.field_types(&setting, path_bytes + 1)?;
                if fields.insert(name.to_owned(), types).is_some() {
                    return Err(setting.error("is mapped twice"));
                }
            }
        }
        Ok(Mappings { fields, dynamic })
    }

    fn dynamic(&self, setting: &Setting<'_>) -> Result<Option<Arc<[FieldType]>>> {
        if let RawBsonRef::Document(_) = setting.value {
            let name = setting.options(|it| it.required("typeSet")?.string())?;
            let unknown = || setting.error(format_args!("names an unknown type set: \"{name}\""));
            return Ok(Some(self.type_sets.get(&name).ok_or_else(unknown)?.clone()));
        }
        let kinds = [
            Kind::Double,
            Kind::Date,
            Kind::Boolean,
            Kind::ObjectId,
            Kind::Uuid,
        ];
        let values = kinds.map(|kind| FieldType::Value(ValueType::new(kind)));
        let types = values
            .into_iter()
            .chain([FieldType::Text(vec![self.text.clone()])]);
        Ok(setting.boolean()?.then(|| types.collect()))
    }

    fn field_types(&self, setting: &Setting<'_>, prefix_bytes: usize) -> Result<Vec<FieldType>> {
        let mut seen = BTreeSet::new();
        setting.one_or_more(|one| {
            one.options(|options| {
                let name = options.required("type")?.string()?;
                if !seen.insert(name.clone()) {
                    return Err(setting.error(format_args!("has the type \"{name}\" twice")));
                }
                self.field_type(&name, options, prefix_bytes)
            })
        })
    }

    fn field_type(
        &self,
        name: &str,
        options: &mut Options<'_>,
        prefix_bytes: usize,
    ) -> Result<FieldType> {
        let value = |kind| ValueType {
            is_facet_only: name.ends_with("Facet"),
            ..ValueType::new(kind)
        };
        Ok(match name {
            "document" => FieldType::Document(self.mappings(options, prefix_bytes)?),
            "string" => FieldType::Text(self.text_variants(options)?),
            "autocomplete" => FieldType::Autocomplete(grams(options, &self.analyzers)?),
            "token" => FieldType::Value(ValueType {
                lowercases: options
                    .choice("normalizer", &[("none", false), ("lowercase", true)])?,
                ..value(Kind::Token)
            }),
            "number" | "numberFacet" => {
                let kinds = [("double", Kind::Double), ("int64", Kind::Integer)];
                FieldType::Value(ValueType {
                    has_integers: options.boolean("indexIntegers", true)?,
                    has_doubles: options.boolean("indexDoubles", true)?,
                    ..value(options.choice("representation", &kinds)?)
                })
            }
            "stringFacet" => FieldType::Value(value(Kind::Token)),
            "date" | "dateFacet" => FieldType::Value(value(Kind::Date)),
            "boolean" => FieldType::Value(value(Kind::Boolean)),
            "objectId" => FieldType::Value(value(Kind::ObjectId)),
            "uuid" => FieldType::Value(value(Kind::Uuid)),
            "geo" => FieldType::Geo {
                has_shapes: options.boolean("indexShapes", false)?,
            },
            "knnVector" | "vector" => {
                options.skip_rest();
                FieldType::Unindexed
            }
            "embeddedDocuments" => FieldType::Embedded(Box::new(Definition {
                mappings: self.mappings(options, prefix_bytes)?,
                stored_source: options
                    .optional("storedSource", StoredSource::parse)?
                    .flatten(),
                default_search_analyzer: self.text.search_analyzer.clone(),
                scope: Scope::default(),
                synonyms: BTreeMap::new(),
            })),
            _ => return Err(options.error(format_args!("has an unsupported type: \"{name}\""))),
        })
    }

    fn text_variants(&self, options: &mut Options<'_>) -> Result<Vec<TextType>> {
        let mut variants = vec![self.text_type("", options)?];
        if let Some(multi) = options.get("multi") {
            for (name, setting) in multi.entries()? {
                if variants.len() > VARIANTS_MAX {
                    return Err(multi.error(format_args!("has more than {VARIANTS_MAX} entries")));
                }
                if name.len() > PATH_BYTES_MAX || variants.iter().any(|it| it.variant == name) {
                    let problem = format!("needs a unique name of 1 to {PATH_BYTES_MAX} bytes");
                    return Err(setting.error(problem));
                }
                variants.push(setting.options(|options| {
                    options.choice("type", &[("string", ())])?;
                    self.text_type(name, options)
                })?);
            }
        }
        Ok(variants)
    }

    fn text_type(&self, variant: &str, options: &mut Options<'_>) -> Result<TextType> {
        similarity(options)?;
        let analyzer = |it: &Setting<'_>| self.analyzers.resolve(it);
        let own = options.optional("analyzer", analyzer)?;
        let search_analyzer = options
            .optional("searchAnalyzer", analyzer)?
            .or(own.clone());
        let details = [
            ("offsets", Detail::Positions),
            ("positions", Detail::Positions),
            ("freqs", Detail::Frequencies),
            ("docs", Detail::Documents),
        ];
        let chars_max = options.optional("ignoreAbove", |it| it.integer(NON_NEGATIVE))?;
        Ok(TextType {
            variant: variant.to_owned(),
            analyzer: own.unwrap_or_else(|| self.text.analyzer.clone()),
            search_analyzer: search_analyzer.unwrap_or_else(|| self.text.search_analyzer.clone()),
            detail: options.choice("indexOptions", &details)?,
            has_norms: options.choice("norms", &[("include", true), ("omit", false)])?,
            is_stored: options.boolean("store", true)?,
            chars_max: chars_max.map(|chars| chars as usize),
        })
    }
}

fn similarity(options: &mut Options<'_>) -> Result<()> {
    let check = |options: &mut Options<'_>| options.choice("type", &[("bm25", ())]);
    options.optional("similarity", |it| it.options(check))?;
    Ok(())
}

fn grams(options: &mut Options<'_>, analyzers: &Analyzers) -> Result<Grams> {
    similarity(options)?;
    let tokenizations = [
        ("edgeGram", Tokenization::LeftEdge),
        ("rightEdgeGram", Tokenization::RightEdge),
        ("nGram", Tokenization::Everywhere),
    ];
    let grams = Grams {
        analyzer: options
            .optional("analyzer", |it| analyzers.resolve_for_words(it))?
            .unwrap_or_default(),
        tokenization: options.choice("tokenization", &tokenizations)?,
        chars_min: options.integer("minGrams", 1..=GRAM_CHARS_MAX, 2)? as usize,
        chars_max: options.integer("maxGrams", 1..=GRAM_CHARS_MAX, 15)? as usize,
        folds_diacritics: options.boolean("foldDiacritics", true)?,
    };
    if grams.chars_min > grams.chars_max {
        return Err(options.error("cannot have \"minGrams\" greater than \"maxGrams\""));
    }
    Ok(grams)
}
