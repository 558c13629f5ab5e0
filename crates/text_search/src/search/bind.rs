//! Turns operators into a plan. Text operators are in `bind_text`, and the operators on columns in
//! `bind_values`.
//!
//! The clauses of a plan, their order and all errors depend only on the query, the definition and
//! the searched documents.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::bind_text::TextField;
use super::bind_values::needs_type;
use super::corpus::Corpus;
use super::highlight::Highlighter;
use super::join::Join;
use super::plan::{Boolean, Match, Plan};
use super::row_set::RowSet;
use super::selection::row_of;
use crate::analysis::AnalysisBudget;
use crate::query::Budget;
use crate::query::operator::{Compound, Operator, OperatorKind};
use crate::query::score::Aggregate;
use crate::syntax::{Result, invalid};

const EXPANSIONS_MAX: usize = 1 << 16;
const VALUES_MAX: usize = 1 << 20;
const EXTRA_LISTS_MAX: usize = 1 << 23;

pub(super) struct Binder<'a> {
    pub corpus: Corpus<'a>,
    /// Collects the terms to highlight.
    pub highlighter: Option<Highlighter>,
    pub budget: Budget,
    pub analysis: AnalysisBudget,
    /// The limit on the fields and terms that wildcard paths and fuzzy words expand into.
    pub expansions: Allowance,
    /// The limit on the values of `in` and `range`, which are counted once per path.
    pub values: Allowance,
    /// The limit on the terms and fields that patterns and `exists` select. Unlike the other
    /// limits, it also counts those that occur only in removed documents. It exceeds the indexes'
    /// total of terms and fields, so one clause alone cannot reach it.
    pub lists: Allowance,
    /// A cache of the text fields bound so far in this scope, keyed by field name.
    pub text_fields: BTreeMap<String, Rc<TextField<'a>>>,
    /// Set when binding for one facet: operators whose `doesNotAffect` names it are omitted.
    facet: Option<&'a str>,
}

/// The remaining quota of one resource. These quotas bound the memory of a plan.
pub(super) struct Allowance {
    left: usize,
    what: &'static str,
}

impl Allowance {
    pub fn spend(&mut self, count: usize) -> Result<()> {
        let exceeded = || invalid(format!("the query has too many {}", self.what));
        self.left = self.left.checked_sub(count).ok_or_else(exceeded)?;
        Ok(())
    }
}

impl<'a> Binder<'a> {
    pub fn new(
        corpus: Corpus<'a>,
        highlighter: Option<Highlighter>,
        facet: Option<&'a str>,
    ) -> Binder<'a> {
        let allowance = |left, what| Allowance { left, what };
        let indexed: usize = corpus
            .parts
            .iter()
            .map(|part| part.segment().lists() as u32 as usize)
            .sum();
        Binder {
            corpus,
            highlighter,
            expansions: allowance(
                EXPANSIONS_MAX,
                "terms after expanding wildcard paths and fuzzy words",
            ),
            values: allowance(VALUES_MAX, "values"),
            lists: allowance(
                EXTRA_LISTS_MAX + indexed,
                "patterns that each match many terms",
            ),

            budget: Budget::default(),
            analysis: AnalysisBudget::for_query(),
            text_fields: BTreeMap::new(),
            facet,
        }
    }

    pub fn bind(&mut self, operator: &'a Operator) -> Result<Plan<'a>> {
        Ok(self.clause(operator)?.unwrap_or(Plan::All))
    }

    /// Binds one operator. Returns `None` if it is omitted because of `doesNotAffect`.
    fn clause(&mut self, operator: &'a Operator) -> Result<Option<Plan<'a>>> {
        self.corpus.poll(64 + operator.unaffected_facets.len())?;
        if operator
            .unaffected_facets
            .iter()
            .any(|name| Some(&**name) == self.facet)
        {
            return Ok(None);
        }
        let plan = match &operator.kind {
            OperatorKind::Compound(compound) => self.compound(compound)?,
            OperatorKind::Embedded {
                path,
                operator,
                aggregate,
            } => self.embedded(path, operator, *aggregate)?,
            kind => Some(self.leaf(kind)?),
        };
        let Some(function) = &operator.score else {
            return Ok(plan);
        };
        let fields = function
            .paths
            .iter()
            .map(|path| self.number_field(path))
            .collect::<Result<_>>()?;
        Ok(plan.map(|plan| Plan::Rescored {
            inner: Box::new(plan),
            function,
            fields,
        }))
    }

    fn clauses(&mut self, operators: &'a [Operator]) -> Result<Vec<Plan<'a>>> {
        operators
            .iter()
            .filter_map(|it| self.clause(it).transpose())
            .collect()
    }

    fn compound(&mut self, compound: &'a Compound) -> Result<Option<Plan<'a>>> {
        let must = self.clauses(&compound.must)?;
        let mut filter = self.clauses(&compound.filter)?;
        let should = self.clauses(&compound.should)?;
        let highlighter = self.highlighter.take();
        let must_not = self.clauses(&compound.must_not)?;
        self.highlighter = highlighter;
        if [&must, &filter, &should, &must_not]
            .iter()
            .all(|it| it.is_empty())
        {
            return Ok(None);
        }
        // Add a match-all filter in two cases: `mustNot` alone excludes from all documents, and
        // `should` clauses must stay optional if `doesNotAffect` removed the required clauses.
        let had_required = !compound.must.is_empty() || !compound.filter.is_empty();
        if must.is_empty() && filter.is_empty() && (had_required || should.is_empty()) {
            filter.push(self.all());
        }
        let should_min = compound.should_min.min(should.len());
        Ok(Some(Plan::Boolean(Boolean {
            must,
            filter,
            should,
            must_not,
            should_min,
        })))
    }

    fn embedded(
        &mut self,
        path: &str,
        operator: &'a Operator,
        aggregate: Aggregate,
    ) -> Result<Option<Plan<'a>>> {
        let outer = self.corpus;
        outer.check_in_scope(path)?;
        (outer.source.reads)(&format!("{path}\0"));
        self.corpus.definition = outer
            .definition
            .embedded(path)
            .ok_or_else(|| needs_type(path, "embeddedDocuments"))?;
        let outer_fields = std::mem::take(&mut self.text_fields);
        let children = self.clause(operator)?;
        (self.corpus, self.text_fields) = (outer, outer_fields);
        Ok(children.map(|children| {
            Plan::Join(Join {
                children: Box::new(children),
                parents: outer.descendants(),
                aggregate,
            })
        }))
    }

    /// Every row of the current scope.
    fn all(&self) -> Plan<'a> {
        if self.corpus.definition.scope.is_root() {
            return Plan::All;
        }
        let fields = self.corpus.parts.iter().zip(self.corpus.descendants());
        let sets = fields.map(|(part, field)| {
            let mut set = RowSet::new(part);
            field.into_iter().for_each(|it| set.add_field(it));
            set.finish()
        });
        Plan::Rows(sets.collect())
    }

    fn nearest(&self) -> Result<Plan<'a>> {
        let parts = self.corpus.parts;
        let mut matches = vec![Vec::new(); parts.len()];
        for (key, score) in self.corpus.source.nearest {
            self.corpus.poll(64 * parts.len())?;
            if let Some((at, number)) =
                (0..parts.len()).find_map(|at| Some((at, row_of(&parts[at], key)?)))
            {
                matches[at].push(Match::summed(number, score.max(0.0).into()));
            }
        }
        matches
            .iter_mut()
            .for_each(|list| list.sort_unstable_by_key(|it| it.number));
        Ok(Plan::Nearest(matches))
    }

    fn leaf(&mut self, kind: &'a OperatorKind) -> Result<Plan<'a>> {
        match kind {
            OperatorKind::All => Ok(self.all()),
            OperatorKind::Compound(_) | OperatorKind::Embedded { .. } => {
                unreachable!("`clause` binds the operators that have clauses")
            }
            OperatorKind::Nearest(_) => self.nearest(),
            OperatorKind::Text {
                queries,
                paths,
                mode,
                synonyms,
            } => self.text(queries, paths, *mode, synonyms.as_deref()),
            OperatorKind::Patterns {
                patterns,
                paths,
                allows_analyzed,
            } => self.patterns(patterns, paths, *allows_analyzed),
            OperatorKind::TermRange { path, lower, upper } => self.term_range(path, lower, upper),
            OperatorKind::Autocomplete {
                queries,
                path,
                fuzzy,
                is_sequential,
            } => self.autocomplete(queries, path, *fuzzy, *is_sequential),
            OperatorKind::MoreLikeThis(documents) => self.more_like_this(documents),
            OperatorKind::Span { path, span, terms } => self.span(path, span, terms),
            OperatorKind::In { paths, values } => {
                self.each_path(paths, |it, path| it.one_of(path, values))
            }
            OperatorKind::Range {
                paths,
                lower,
                upper,
            } => self.each_path(paths, |it, path| {
                it.range(path, lower.as_ref(), upper.as_ref())
            }),
            OperatorKind::Near {
                paths,
                origin,
                pivot,
            } => self.each_path(paths, |it, path| it.near(path, *origin, *pivot)),
            OperatorKind::Geo { paths, test } => {
                self.each_path(paths, |it, path| it.geo(path, test))
            }
            OperatorKind::Exists(path) => self.exists(path),
        }
    }

    fn each_path(
        &mut self,
        paths: &[String],
        bind: impl Fn(&mut Self, &str) -> Result<Plan<'a>>,
    ) -> Result<Plan<'a>> {
        self.budget.spend_clauses(paths.len())?;
        paths
            .iter()
            .map(|path| {
                self.corpus
                    .check_in_scope(path)
                    .and_then(|()| bind(self, path))
            })
            .collect::<Result<_>>()
            .map(Plan::any)
    }

    /// A path exists if any value is indexed at it or below it.
    fn exists(&mut self, path: &str) -> Result<Plan<'a>> {
        self.corpus.check_in_scope(path)?;
        let mut sets = Vec::from_iter(self.corpus.parts.iter().map(RowSet::new));
        for prefix in [format!("{path}\0"), format!("{path}.")] {
            self.corpus.each_field_under(&prefix, |part, _, field| {
                sets[part].add_field(field);
                self.lists.spend(1)
            })?;
        }
        Ok(Plan::Rows(sets.into_iter().map(RowSet::finish).collect()))
    }
}
