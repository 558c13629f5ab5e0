//! Binds the operators on terms: `text`, `phrase`, `term`, `span`, `autocomplete`, `wildcard`,
//! `regex` and `moreLikeThis`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};
use std::rc::Rc;
use std::sync::Arc;

use bson::RawDocumentBuf;

use super::bind::Binder;
use super::bind_values::{between, needs_type};
use super::corpus::FieldStatistics;
use super::fuzzy;
use super::highlight::Terms;
use super::like_terms;
use super::plan::{Boolean, FieldScorer, Plan, Scorer, Slot};
use super::row_set::RowSet;
use super::spellings::Spellings;
use crate::analysis::{Analyzer, Sink, lowercase};
use crate::definition::Detail;
use crate::index::ValueRange;
use crate::query::operator::{CasedPattern, Fuzzy, Path, TextMode};
use crate::query::pattern::Pattern;
use crate::query::span::Span;
use crate::query::{CLAUSES_MAX, too_many_clauses};
use crate::synonyms::{Choice, Synonyms, Word, is_phrase, phrases};
use crate::syntax::{Result, invalid};
use crate::value::Kind;

/// The maximum number of terms that `moreLikeThis` searches for (Lucene's default).
const LIKE_TERMS_MAX: usize = 25;

pub(super) struct TextField<'a> {
    name: String,
    analyzer: Analyzer,
    statistics: FieldStatistics<'a>,
    scorer: Rc<FieldScorer>,
}

/// The number of expansions that a term counts as. Each field copies the term, so a long one counts
/// as several.
fn weight(term: &str) -> usize {
    1 + term.len() / 256
}

impl<'a> Binder<'a> {
    pub fn text(
        &mut self,
        queries: &[String],
        paths: &[Path],
        mode: TextMode,
        synonyms: Option<&str>,
    ) -> Result<Plan<'a>> {
        let synonyms = synonyms.map(|name| self.synonyms(name)).transpose()?;
        let mut plans = Vec::new();
        for path in paths {
            let fields = self.fields(path)?;
            for query in queries {
                // A wildcard path counts as one field towards the clause limit, however many it
                // matches.
                let mut clauses = 1;
                for field in &fields {
                    self.corpus.poll(query.len())?;
                    let (mut sources, concatenates) = (Vec::new(), field.analyzer.concatenates());
                    let words = match mode {
                        TextMode::Unanalyzed { .. } => vec![(query.clone(), 0)],
                        _ => self.words(|sink| {
                            field
                                .analyzer
                                .analyze_within(query, &self.analysis, &mut |token| {
                                    sources.extend(concatenates.then(|| token.source.clone()));
                                    sink(token)
                                })
                        })?,
                    };
                    clauses = clauses.max(words.len());
                    if let Some(synonyms) = synonyms {
                        if concatenates {
                            let path = &field.scorer.path;
                            return Err(invalid(format!(
                                "synonyms cannot apply to '{path}', which is searched with wordDelimiterGraph"
                            )));
                        }
                        let choices = synonyms.choices(&words, |work| self.corpus.poll(work))?;
                        let (plan, count) = self.choices(field, choices, mode)?;
                        plans.extend(plan);
                        clauses = clauses.max(count);
                        continue;
                    }
                    plans.extend(match mode {
                        TextMode::Phrase { .. }
                        | TextMode::Terms {
                            needs_all: true, ..
                        } if concatenates => {
                            self.corpus.poll(words.len() * words.len())?;
                            Some(self.any_spelling(
                                field,
                                &Spellings::new(&words, &sources),
                                mode,
                            )?)
                        }
                        TextMode::Phrase { slop } if is_phrase(&words) => {
                            self.phrase(field, &words, slop)?
                        }
                        TextMode::Phrase { .. } => self.terms(field, &words, None, false)?,
                        TextMode::Unanalyzed { fuzzy } => {
                            self.terms(field, &words, fuzzy, false)?
                        }
                        TextMode::Terms { fuzzy, needs_all } => {
                            self.terms(field, &words, fuzzy, needs_all)?
                        }
                    });
                }
                self.budget.spend_clauses(clauses)?;
            }
        }
        Ok(Plan::any(plans))
    }

    /// Binds a phrase, or a conjunction of all words.
    fn any_spelling(
        &mut self,
        field: &TextField<'a>,
        spellings: &Spellings,
        mode: TextMode,
    ) -> Result<Plan<'a>> {
        let mut bind = |spellings: &Spellings| {
            let Some(all) = spellings.all() else {
                let TextMode::Phrase { slop: 0 } = mode else {
                    return Err(too_many_clauses());
                };
                let (words, lasts) = spellings.unzip();
                let (slots, scorer, _) = self.slots(field, &words)?;
                return Ok(Plan::SpelledPhrase {
                    slots,
                    lasts,
                    scorer,
                });
            };
            let mut plans = Vec::new();
            for words in all {
                plans.extend(match mode {
                    TextMode::Phrase { slop } if is_phrase(&words) => {
                        self.phrase(field, &words, slop)?
                    }
                    TextMode::Terms { fuzzy, .. } => self.terms(field, &words, fuzzy, true)?,
                    _ => self.terms(field, &words, None, false)?,
                });
            }
            Ok(Plan::any(plans))
        };
        match mode {
            TextMode::Phrase { .. } => bind(spellings),
            _ => spellings
                .pieces()
                .map(|it| bind(&it))
                .collect::<Result<_>>()
                .map(Plan::all),
        }
    }

    /// Collects the tokens of a query string. Fails as soon as they exceed the clause limit, without
    /// analyzing the rest of the text.
    fn words(&self, analyze: impl FnOnce(Sink<'_>)) -> Result<Vec<Word>> {
        let mut words = Vec::new();
        let sink: Sink<'_> = &mut |token| {
            words.push((token.term.to_owned(), token.position));
            if words.len() > CLAUSES_MAX {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        self.corpus.analyze(&self.analysis, || analyze(sink))?;
        if words.len() > CLAUSES_MAX {
            return Err(too_many_clauses());
        }
        Ok(words)
    }

    fn synonyms(&self, name: &str) -> Result<&'a Synonyms> {
        let found = self.corpus.source.synonyms.iter().find(|it| it.0 == name);
        let unknown = || invalid(format!("the index has no synonym mapping named '{name}'"));
        Ok(&found.ok_or_else(unknown)?.1)
    }

    /// Binds a query with its synonyms, and also returns the number of its terms.
    fn choices(
        &mut self,
        field: &TextField<'a>,
        choices: Vec<Choice>,
        mode: TextMode,
    ) -> Result<(Option<Plan<'a>>, usize)> {
        let (groups, slop) = match mode {
            TextMode::Phrase { slop } => (vec![phrases(&choices)?], slop),
            _ => (choices.into_iter().map(|it| it.alternatives).collect(), 0),
        };
        let mut clauses = Vec::new();
        for alternatives in &groups {
            let mut plans = Vec::new();
            for words in alternatives {
                plans.extend(if is_phrase(words) {
                    self.phrase(field, words, slop)?
                } else {
                    self.blended(field, words.iter().map(|it| (it.0.clone(), 1.0)), None)?
                });
            }
            clauses.extend((!plans.is_empty()).then(|| Plan::any(plans)));
        }
        let plan = match mode {
            _ if clauses.is_empty() => None,
            TextMode::Terms {
                needs_all: true, ..
            } => (clauses.len() == groups.len()).then(|| Plan::all(clauses)),
            _ => Some(Plan::any(clauses)),
        };
        Ok((plan, groups.iter().flatten().map(Vec::len).sum()))
    }

    pub fn autocomplete(
        &mut self,
        queries: &[String],
        path: &str,
        fuzzy: Option<Fuzzy>,
        is_sequential: bool,
    ) -> Result<Plan<'a>> {
        let grams = self
            .corpus
            .definition
            .grams(path)
            .ok_or_else(|| needs_type(path, "autocomplete"))?;
        let field = self.field(Kind::Autocomplete, path, "")?;
        let mut plans = Vec::new();
        for query in queries {
            self.corpus.poll(query.len())?;
            let words = self.words(|sink| grams.words_within(query, &self.analysis, sink))?;
            self.budget.spend_clauses(words.len().max(1))?;
            let mut terms: Vec<&str> = words.iter().map(|(word, _)| &**word).collect();
            // The whole word sequence is always searched as a term, so that documents with the
            // words in order rank higher even with `tokenOrder: "any"`.
            let sequence = terms.join(" ");
            if is_sequential {
                terms.clear();
            }
            terms.extend(Some(&*sequence).filter(|it| !it.is_empty()));
            let terms: BTreeSet<Word> = terms
                .iter()
                .map(|it| (grams.truncate(it).to_owned(), 0))
                .collect();
            if let Some(plan) = self.terms(&field, &Vec::from_iter(terms), fuzzy, false)? {
                plans.push(self.favor_exact(plan, path, query)?);
            }
        }
        Ok(Plan::any(plans))
    }

    /// Adds the score of `query` as a whole term, if the path is also mapped as a string.
    fn favor_exact(&mut self, plan: Plan<'a>, path: &str, query: &str) -> Result<Plan<'a>> {
        if self.corpus.definition.text_type(path, "").is_none() {
            return Ok(plan);
        }
        let field = self.field(Kind::Text, path, "")?;
        let highlighter = self.highlighter.take();
        let exact = self.term(&field, query, None)?;
        self.highlighter = highlighter;
        Ok(match exact {
            Some(exact) => Plan::Boolean(Boolean {
                must: vec![plan],
                should: vec![exact],
                ..Boolean::default()
            }),
            None => plan,
        })
    }

    pub fn span(&mut self, path: &Path, span: &'a Span, terms: &[String]) -> Result<Plan<'a>> {
        self.budget.spend_clauses(terms.len())?;
        let words: Vec<Word> = terms.iter().map(|term| (term.clone(), 0)).collect();
        let mut plans = Vec::new();
        for field in self.fields(path)? {
            let (slots, scorer, _) = self.slots(&field, &words)?;
            plans.push(Plan::Span {
                slots,
                span,
                scorer,
            });
        }
        Ok(Plan::any(plans))
    }

    pub fn patterns(
        &mut self,
        patterns: &[CasedPattern],
        paths: &[Path],
        allows_analyzed: bool,
    ) -> Result<Plan<'a>> {
        self.budget.spend_clauses(patterns.len() * paths.len())?;
        let (mut plans, mut by_analyzer) = (Vec::new(), BTreeMap::new());
        for path in paths {
            for field in self.fields(path)? {
                if !allows_analyzed && !field.analyzer.is_keyword() {
                    return Err(invalid(format!(
                        "Field '{}' is analyzed. Use lucene.keyword or set allowAnalyzedField",
                        field.scorer.path
                    )));
                }
                let normalized = match by_analyzer.entry(field.analyzer.identity()) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => new.insert(self.normalized(&field.analyzer, patterns)?),
                };
                for forms in normalized.iter() {
                    let mut selections = Vec::new();
                    for pattern in forms {
                        self.highlight(&field, || Terms::Matching(pattern.clone()));
                        selections.push((pattern.candidates(), pattern));
                    }
                    plans.push(
                        self.any_term(&field, selections.iter().map(|it| (&it.0, Some(it.1))))?,
                    );
                }
            }
        }
        Ok(Plan::any(plans))
    }

    /// The forms to search for each pattern. The one that is at most converted to lower case is among
    /// them, because some analyzers keep the accents of short words, or depend on neighboring letters.
    fn normalized(
        &mut self,
        analyzer: &Analyzer,
        patterns: &[CasedPattern],
    ) -> Result<Vec<Vec<Pattern>>> {
        let mut all = Vec::new();
        for CasedPattern { exact, lowercase } in patterns {
            self.corpus.poll(1024 + exact.work(&exact.prefix))?;
            let plain = lowercase
                .as_ref()
                .filter(|_| analyzer.lowercases())
                .unwrap_or(exact);
            let normalize = |text: &str| analyzer.normalize(text, &self.analysis);
            let folded = self.corpus.analyze(&self.analysis, || {
                exact.rewritten(&normalize, plain, &mut self.budget)
            })?;
            all.push(Vec::from_iter(folded.into_iter().chain([plain.clone()])));
        }
        Ok(all)
    }

    pub fn term_range(
        &mut self,
        path: &Path,
        lower: &Bound<String>,
        upper: &Bound<String>,
    ) -> Result<Plan<'a>> {
        self.budget.spend_clauses(1)?;
        let accented = [lower, upper].map(|bound| match bound {
            Bound::Included(term) if !term.is_ascii() => {
                Some(Arc::new(ValueRange::only(lowercase(term).into_bytes())))
            }
            _ => None,
        });
        // The bounds can be long, so fields share them.
        let (mut plans, mut by_analyzer, mut distinct) =
            (Vec::new(), BTreeMap::new(), BTreeSet::new());
        for field in self.fields(path)? {
            let equal = |term: &String| {
                ValueRange::only(field.analyzer.normalize(term, &self.analysis).into_bytes())
            };
            let entry = by_analyzer.entry(field.analyzer.identity());
            let range = self.corpus.analyze(&self.analysis, || {
                entry.or_insert_with(|| {
                    let range = Arc::new(between(
                        lower.as_ref().map(equal),
                        upper.as_ref().map(equal),
                    ));
                    distinct.insert(range.clone());
                    distinct.get(&range).cloned().unwrap_or(range)
                })
            })?;
            // Stemmers leave the accents of short words, so a bound may be indexed as it is.
            let has_bounds = field.analyzer.lowercases() && range.contains(&range.start);
            let ranges = accented
                .iter()
                .flatten()
                .filter(|_| has_bounds)
                .chain([&*range]);
            plans.push(self.any_term(&field, ranges.clone().map(|it| (&**it, None)))?);
            ranges.for_each(|it| self.highlight(&field, || Terms::Within(it.clone())));
        }
        Ok(Plan::any(plans))
    }

    /// Searches for the terms of `documents` that have the highest TF-IDF weights.
    pub fn more_like_this(&mut self, documents: &[RawDocumentBuf]) -> Result<Plan<'a>> {
        if !self.corpus.definition.scope.is_root() {
            return Err(invalid(
                "moreLikeThis is not allowed inside embeddedDocument",
            ));
        }
        let mut ranked = Vec::new();
        for ((path, variant), terms) in like_terms::count(&self.corpus, &self.analysis, documents)?
        {
            let Some(field) = self.field_with_terms(&path, &variant)? else {
                continue;
            };
            for (term, frequency) in terms {
                if let documents @ 1.. = self.corpus.term(&field.statistics, &term)?.documents {
                    ranked.push((
                        frequency.count as f32 * field.scorer.idf(documents),
                        field.clone(),
                        term,
                    ));
                }
            }
        }
        ranked.sort_by(|a, b| b.0.total_cmp(&a.0));
        ranked.truncate(LIKE_TERMS_MAX);
        self.budget.spend_clauses(ranked.len())?;
        let plans = ranked
            .iter()
            .filter_map(|(_, field, term)| self.term(field, term, None).transpose());
        plans.collect::<Result<_>>().map(Plan::any)
    }

    /// Resolves a path to its text fields. A wildcard resolves to the matching string fields in
    /// which some searched document has a term, ordered by path.
    fn fields(&mut self, path: &Path) -> Result<Vec<Rc<TextField<'a>>>> {
        let pattern = match path {
            Path::Field { path, variant } => {
                return Ok(vec![self.field(Kind::Text, path, variant)?]);
            }
            Path::Wildcard(pattern) => pattern,
        };
        let prefix = String::from_utf8_lossy(&pattern.prefix);
        let mut paths = BTreeSet::new();
        self.corpus.each_field_under(&prefix, |_, name, _| {
            let path = Kind::Text.path_in(name);
            paths.extend(
                path.filter(|it| pattern.matches(it.as_bytes()))
                    .map(str::to_owned),
            );
            self.corpus.poll(pattern.work(name.as_bytes()))
        })?;
        let mut fields = Vec::new();
        for path in paths {
            fields.extend(self.field_with_terms(&path, "")?);
        }
        Ok(fields)
    }

    fn field_with_terms(&mut self, path: &str, variant: &str) -> Result<Option<Rc<TextField<'a>>>> {
        let statistics = self.corpus.field(&Kind::Text.field_name(path, variant))?;
        if statistics.totals.documents == 0 {
            return Ok(None);
        }
        self.expansions.spend(1)?;
        self.field(Kind::Text, path, variant).map(Some)
    }

    fn field(&mut self, kind: Kind, path: &str, variant: &str) -> Result<Rc<TextField<'a>>> {
        let name = kind.field_name(path, variant);
        if let Some(field) = self.text_fields.get(&name) {
            return Ok(field.clone());
        }
        self.corpus.check_in_scope(path)?;
        let definition = self.corpus.definition;
        let mapped = definition
            .text_type(path, variant)
            .filter(|_| kind == Kind::Text);
        if mapped.is_none() && !variant.is_empty() {
            return Err(invalid(format!(
                "Path '{path}' has no multi named '{variant}'"
            )));
        }
        self.corpus.poll(256)?;
        let statistics = self.corpus.field(&name)?;
        let (has_norms, detail) =
            mapped.map_or((true, Detail::Positions), |it| (it.has_norms, it.detail));
        let field = Rc::new(TextField {
            name: name.clone(),
            analyzer: mapped
                .map_or(&definition.default_search_analyzer, |it| {
                    &it.search_analyzer
                })
                .clone(),
            scorer: Rc::new(FieldScorer::new(path, statistics.totals, has_norms, detail)),
            statistics,
        });
        self.text_fields.insert(name, field.clone());
        Ok(field)
    }

    fn highlight(&mut self, field: &TextField<'a>, terms: impl FnOnce() -> Terms) {
        if let Some(highlighter) = &mut self.highlighter {
            highlighter.add(&field.scorer.path, &field.name, terms());
        }
    }

    /// Binds a disjunction of `words`, or a conjunction if `needs_all`. Like `term` and `phrase`,
    /// returns `None` if no searched document can match.
    fn terms(
        &mut self,
        field: &TextField<'a>,
        words: &[Word],
        fuzzy: Option<Fuzzy>,
        needs_all: bool,
    ) -> Result<Option<Plan<'a>>> {
        // Words with the same position are alternatives.
        let (mut required, mut has_all) = (Vec::new(), !words.is_empty());
        for alternatives in words.chunk_by(|a, b| !needs_all || a.1 == b.1) {
            let mut plans = Vec::new();
            for (word, _) in alternatives {
                plans.extend(self.term(field, word, fuzzy)?);
            }
            has_all &= !plans.is_empty();
            required.push(Plan::any(plans));
        }
        let combine = if needs_all { Plan::all } else { Plan::any };
        Ok(has_all.then(|| combine(required)))
    }

    fn term(
        &mut self,
        field: &TextField<'a>,
        word: &str,
        fuzzy: Option<Fuzzy>,
    ) -> Result<Option<Plan<'a>>> {
        let Some(fuzzy) = fuzzy else {
            return self.blended(field, [(word.to_owned(), 1.0)], None);
        };
        let similar = fuzzy::similar_terms(&self.corpus, &field.statistics, word, fuzzy)?;
        self.blended(field, similar, Some(fuzzy.expansions_max))
    }

    /// Binds the variants of one word, with their boosts. Only fuzzy variants have a `count_max`.
    fn blended(
        &mut self,
        field: &TextField<'a>,
        candidates: impl IntoIterator<Item = (String, f32)>,
        count_max: Option<usize>,
    ) -> Result<Option<Plan<'a>>> {
        let mut found = Vec::new();
        for (term, boost) in candidates {
            let statistics = self.corpus.term(&field.statistics, &term)?;
            // A word that this field lacks is still highlighted in others.
            if statistics.documents > 0 || count_max.is_none() {
                self.highlight(field, || Terms::One(term.clone()));
            }
            if statistics.documents > 0 {
                found.push((term, boost, statistics));
            }
            if Some(found.len()) == count_max {
                break;
            }
        }
        // As in Lucene, all variants use the document frequency of the most frequent one, so
        // that a rare misspelling or synonym does not rank first.
        let Some(documents) = found
            .iter()
            .map(|(_, _, statistics)| statistics.documents)
            .max()
        else {
            return Ok(None);
        };
        let terms = found.iter().map(|(term, ..)| term);
        self.expansions.spend(terms.map(|it| weight(it)).sum())?;
        let idf = field.scorer.idf(documents);
        let plans = found.into_iter().map(|(term, boost, statistics)| {
            let slot = Slot {
                term,
                postings: statistics.postings,
                offset: 0,
            };
            Plan::Term(
                slot,
                Scorer {
                    field: field.scorer.clone(),
                    boost,
                    idf,
                },
            )
        });
        Ok(Some(Plan::any(plans.collect())))
    }

    fn phrase(
        &mut self,
        field: &TextField<'a>,
        words: &[Word],
        slop: u32,
    ) -> Result<Option<Plan<'a>>> {
        let (slots, scorer, has_all) = self.slots(field, words)?;
        Ok(has_all.then_some(Plan::Phrase {
            slots,
            slop,
            scorer,
        }))
    }

    /// Binds the words of a phrase or span. Returns their slots, their scorer, and whether a word
    /// of every position occurs in some searched document.
    fn slots(
        &mut self,
        field: &TextField<'a>,
        words: &[Word],
    ) -> Result<(Vec<Slot<'a>>, Scorer, bool)> {
        if field.scorer.detail != Detail::Positions {
            return Err(needs_type(&field.scorer.path, "a string with positions"));
        }
        self.expansions
            .spend(words.iter().map(|it| weight(&it.0)).sum())?;
        let (mut slots, mut idf) = (Vec::new(), 0.0);
        let mut missing = BTreeSet::from_iter(words.iter().map(|it| it.1));
        for (term, offset) in words {
            let statistics = self.corpus.term(&field.statistics, term)?;
            if statistics.documents > 0 {
                idf += f64::from(field.scorer.idf(statistics.documents));
                missing.remove(offset);
            }
            self.highlight(field, || Terms::One(term.clone()));
            slots.push(Slot {
                term: term.clone(),
                postings: statistics.postings,
                offset: *offset,
            });
        }
        Ok((
            slots,
            Scorer {
                field: field.scorer.clone(),
                boost: 1.0,
                idf: idf as f32,
            },
            missing.is_empty(),
        ))
    }

    /// The rows with a term that is in one of the ranges, and matches that range's pattern.
    fn any_term<'s>(
        &mut self,
        field: &TextField<'a>,
        selections: impl IntoIterator<Item = (&'s ValueRange, Option<&'s Pattern>)> + Clone,
    ) -> Result<Plan<'a>> {
        self.expansions.spend(1)?;
        let (mut sets, mut cursor) = (Vec::new(), None);
        for (part, field) in self.corpus.parts.iter().zip(&field.statistics.fields) {
            let mut set = RowSet::new(part);
            for (range, pattern) in selections.clone() {
                self.corpus.poll(64 + range.start.len() / 16)?;
                let mut terms = field.map(|it| it.terms_from(&range.start));
                while let Some(terms) = &mut terms
                    && let Some(term) = terms.term().filter(|it| range.contains(it))
                {
                    (self.corpus).poll(32 + pattern.map_or(0, |it| it.work(term)))?;
                    if pattern.is_none_or(|pattern| pattern.matches(term)) {
                        self.lists.spend(1)?;
                        set.add_term(terms.postings(), &mut cursor);
                    }
                    terms.advance();
                }
            }
            sets.push(set.finish());
        }
        Ok(Plan::Rows(sets))
    }
}
