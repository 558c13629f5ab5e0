//! The `span` operator: conditions on the positions of terms in one field.

use super::Budget;
use super::operator::{Compound, Operator, OperatorKind, Path};
use super::score::Function;
use crate::syntax::{NON_NEGATIVE, Options, POSITIVE, Result, Setting};

const CLAUSES: [&str; 6] = ["contains", "first", "near", "or", "subtract", "term"];

/// A half-open range of term positions: start (inclusive) and end (exclusive).
type Extent = (u64, u64);

#[derive(Debug)]
pub(crate) enum Span {
    /// A single term, given as an index into the operator's `terms`.
    Term(usize),
    First {
        inner: Box<Span>,
        end_max: u64,
    },
    Near {
        clauses: Vec<Span>,
        slop: u64,
        is_ordered: bool,
    },
    Or(Vec<Span>),
    Subtract {
        include: Box<Span>,
        exclude: Box<Span>,
    },
    Contains {
        big: Box<Span>,
        little: Box<Span>,
        returns_big: bool,
    },
}

struct Parser<'a> {
    path: Option<String>,
    terms: Vec<String>,
    budget: &'a mut Budget,
}

impl Span {
    pub(super) fn read(options: &mut Options<'_>, budget: &mut Budget) -> Result<OperatorKind> {
        let mut parser = Parser {
            path: None,
            terms: Vec::new(),
            budget,
        };
        let (name, body) = options.one_of(&CLAUSES)?;
        let (score, span) = body.options(|options| {
            let score = options.optional("score", Function::parse)?;
            Ok((score, parser.read(name, options)?))
        })?;
        let path = Path::plain(&parser.path.unwrap_or_default());
        let kind = OperatorKind::Span {
            path,
            span,
            terms: parser.terms,
        };
        if score.is_none() {
            return Ok(kind);
        }
        // The outermost clause is the whole span, so its score is that of an operator.
        Ok(OperatorKind::Compound(Compound {
            must: vec![Operator {
                score,
                ..kind.into()
            }],
            ..Compound::default()
        }))
    }

    /// The matching extents in ascending order, given the positions of each term in a document.
    pub fn extents(
        &self,
        positions: &[Vec<u32>],
        poll: &dyn Fn(usize) -> Result<()>,
    ) -> Result<Vec<Extent>> {
        let of = |span: &Span| span.extents(positions, poll);
        let mut extents = match self {
            Span::Term(term) => positions[*term]
                .iter()
                .map(|at| (u64::from(*at), u64::from(*at) + 1))
                .collect(),
            Span::First { inner, end_max } => of(inner)?
                .into_iter()
                .filter(|it| it.1 <= *end_max)
                .collect(),
            Span::Or(clauses) => {
                let mut all = clauses.iter().map(of).collect::<Result<Vec<_>>>()?.concat();
                all.sort();
                all.dedup();
                all
            }
            Span::Near {
                clauses,
                slop,
                is_ordered,
            } => near(
                &clauses.iter().map(of).collect::<Result<Vec<_>>>()?,
                *slop,
                *is_ordered,
                poll,
            )?,
            Span::Subtract { include, exclude } => {
                let reach = reach(of(exclude)?);
                of(include)?
                    .into_iter()
                    .filter(|it| reach(it.1) <= it.0)
                    .collect()
            }
            Span::Contains {
                big,
                little,
                returns_big: false,
            } => {
                let reach = reach(of(big)?);
                of(little)?
                    .into_iter()
                    .filter(|it| reach(it.0 + 1) >= it.1)
                    .collect()
            }
            Span::Contains {
                big,
                little,
                returns_big: true,
            } => containing(of(big)?, of(little)?),
        };
        poll(extents.len() + 1)?;
        extents.sort();
        Ok(extents)
    }
}

fn containing(mut big: Vec<Extent>, mut little: Vec<Extent>) -> Vec<Extent> {
    // Compute suffix minima: each end becomes the least end among this and all later extents.
    for at in (1..little.len()).rev() {
        little[at - 1].1 = little[at - 1].1.min(little[at].1);
    }
    let first_from = |start| little.get(little.partition_point(|it| it.0 < start));
    big.retain(|it| first_from(it.0).is_some_and(|little| little.1 <= it.1));
    big
}

/// Returns a function that maps a position to the greatest end of the extents that start before it,
/// or to 0 if there are none.
fn reach(mut extents: Vec<Extent>) -> impl Fn(u64) -> u64 {
    for at in 1..extents.len() {
        extents[at].1 = extents[at].1.max(extents[at - 1].1);
    }
    move |before| {
        extents[..extents.partition_point(|it| it.0 < before)]
            .last()
            .map_or(0, |it| it.1)
    }
}

/// Finds the matches of `near` by sliding a window that holds one extent of each clause over the
/// field.
fn near(
    clauses: &[Vec<Extent>],
    slop: u64,
    is_ordered: bool,
    poll: &dyn Fn(usize) -> Result<()>,
) -> Result<Vec<Extent>> {
    let mut rests: Vec<&[Extent]> = clauses.iter().map(Vec::as_slice).collect();
    let mut found = Vec::new();
    loop {
        poll(rests.len())?;
        let (mut window, mut covered, mut first) = ((u64::MAX, 0), 0, 0);
        for (clause, rest) in rests.iter_mut().enumerate() {
            if is_ordered {
                *rest = &rest[rest.partition_point(|it| it.0 < window.1)..];
            }
            let Some(&(start, end)) = rest.first() else {
                return Ok(found);
            };
            if start < window.0 {
                first = clause;
            }
            window = (window.0.min(start), window.1.max(end));
            covered += end - start;
        }
        if window.1 - window.0 <= covered + slop && found.last() != Some(&window) {
            found.push(window);
        }
        rests[first] = &rests[first][1..];
    }
}

impl Parser<'_> {
    fn parse(&mut self, setting: &Setting<'_>) -> Result<Span> {
        let (name, body) = setting.options(|options| options.one_of(&CLAUSES))?;
        body.options(|options| {
            options.unsupported("score")?;
            self.read(name, options)
        })
    }

    fn inner(&mut self, options: &mut Options<'_>, name: &str) -> Result<Box<Span>> {
        self.parse(&options.required(name)?).map(Box::new)
    }

    fn clauses(&mut self, options: &mut Options<'_>) -> Result<Vec<Span>> {
        options
            .required("clauses")?
            .one_or_more(|clause| self.parse(clause))
    }

    fn read(&mut self, name: &str, options: &mut Options<'_>) -> Result<Span> {
        Ok(match name {
            "contains" => Span::Contains {
                big: self.inner(options, "big")?,
                little: self.inner(options, "little")?,
                returns_big: options
                    .required("spanToReturn")?
                    .choice(&[("inner", false), ("outer", true)])?,
            },
            "first" => Span::First {
                inner: self.inner(options, "operator")?,
                end_max: options.integer("endPositionLte", POSITIVE, 3)?.into(),
            },
            "near" => Span::Near {
                clauses: self.clauses(options)?,
                slop: options.integer("slop", NON_NEGATIVE, 0)?.into(),
                is_ordered: options.boolean("inOrder", false)?,
            },
            "or" => Span::Or(self.clauses(options)?),
            "subtract" => Span::Subtract {
                include: self.inner(options, "include")?,
                exclude: self.inner(options, "exclude")?,
            },
            _ => self.term(options)?,
        })
    }

    fn term(&mut self, options: &mut Options<'_>) -> Result<Span> {
        let path = options.required("path")?.string()?;
        if *self.path.get_or_insert_with(|| path.clone()) != path {
            return Err(options.error("must have the same path as the span's other terms"));
        }
        let terms = options.required("query")?.one_or_more(|query| {
            self.budget.spend_clauses(1)?;
            self.terms.push(query.non_empty_string()?);
            Ok(Span::Term(self.terms.len() - 1))
        });
        terms.map(Span::Or)
    }
}
