//! The `score` option. `boost`, `constant` and `function` all become one arithmetic expression.

use bson::RawBsonRef;

use super::{Budget, is_empty_array};
use crate::syntax::{Options, Result, Setting};

#[derive(Debug)]
pub(crate) struct Function {
    expression: Expression,
    /// The numeric fields that the expression reads.
    pub paths: Vec<String>,
}

#[derive(Debug)]
enum Expression {
    Relevance,
    Constant(f64),
    Path {
        slot: usize,
        undefined: f64,
    },
    Add(Vec<Expression>),
    Multiply(Vec<Expression>),
    /// `log10(argument + offset)`, or NaN if that sum is not positive, which makes the score 0.
    Log {
        argument: Box<Expression>,
        offset: f64,
    },
    Gauss {
        value: Box<Expression>,
        origin: f64,
        scale: f64,
        offset: f64,
        decay: f64,
    },
}

#[derive(Default)]
struct Parser {
    paths: Vec<String>,
    budget: Budget,
}

/// How the scores of a document's matching children are combined.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Aggregate {
    #[default]
    Sum,
    Maximum,
    Minimum,
    Mean,
}

impl Aggregate {
    /// Parses the `score` of `embeddedDocument`. The function applies to the aggregate.
    pub(super) fn parse(setting: &Setting<'_>) -> Result<(Aggregate, Option<Function>)> {
        if !setting
            .entries()?
            .any(|(name, it)| name == "embedded" && it.value != RawBsonRef::Null)
        {
            return Ok((Aggregate::Sum, Some(Function::parse(setting)?)));
        }
        let names = [
            ("sum", Aggregate::Sum),
            ("maximum", Aggregate::Maximum),
            ("minimum", Aggregate::Minimum),
            ("mean", Aggregate::Mean),
        ];
        let embedded = setting.options(|it| it.required("embedded"))?;
        embedded.options(|it| {
            Ok((
                it.choice("aggregate", &names)?,
                it.optional("outerScore", Function::parse)?,
            ))
        })
    }

    /// There must be at least one score.
    pub fn apply(self, scores: impl ExactSizeIterator<Item = f64>) -> f64 {
        let count = scores.len() as f64;
        match self {
            Aggregate::Sum => scores.sum(),
            Aggregate::Maximum => scores.fold(0.0, f64::max),
            Aggregate::Minimum => scores.fold(f64::MAX, f64::min),
            Aggregate::Mean => scores.sum::<f64>() / count,
        }
    }
}

impl Function {
    pub(super) fn parse(setting: &Setting<'_>) -> Result<Function> {
        let mut parser = Parser::default();
        let choice = setting.options(|options| {
            if let Some(embedded) = options.get("embedded").filter(|it| !is_empty_array(it)) {
                return Err(embedded.error("is allowed only in embeddedDocument"));
            }
            options.one_of(&["boost", "constant", "function"])
        });
        let expression = match choice? {
            ("boost", boost) => {
                let factor = boost.options(|it| parser.factor(it))?;
                Expression::Multiply(vec![Expression::Relevance, factor])
            }
            ("constant", constant) => {
                let value = constant.options(|it| it.required("value"))?;
                match value.number()? {
                    number @ 0.0.. => Expression::Constant(number),
                    _ => return Err(value.error("cannot be negative")),
                }
            }
            (_, function) => parser.expression(&function)?,
        };
        Ok(Function {
            expression,
            paths: parser.paths,
        })
    }

    pub(super) fn boost(factor: f64) -> Function {
        let factors = vec![Expression::Relevance, Expression::Constant(factor)];
        Function {
            expression: Expression::Multiply(factors),
            paths: Vec::new(),
        }
    }

    /// The factor of a plain boost. It is large enough to keep the precision of a score.
    #[inline]
    pub fn factor(&self) -> Option<f64> {
        match &self.expression {
            Expression::Multiply(factors) => match factors[..] {
                [Expression::Relevance, Expression::Constant(it @ 1e-9..=1e9)] => Some(it),
                _ => None,
            },
            _ => None,
        }
    }

    /// The score, if it is the same for all documents.
    pub fn constant(&self) -> Option<f32> {
        matches!(self.expression, Expression::Constant(_)).then(|| self.apply(0.0, &mut |_| None))
    }

    /// Computes the new score, which is finite and not negative. `field(i)` returns the document's
    /// value at `paths[i]`.
    #[inline]
    pub fn apply(&self, relevance: f32, field: &mut dyn FnMut(usize) -> Option<f64>) -> f32 {
        let score = match self.factor() {
            Some(factor) => f64::from(relevance) * factor,
            None => self.expression.evaluate(relevance.into(), field),
        } as f32;
        if score > 0.0 {
            score.min(f32::MAX)
        } else {
            0.0
        }
    }
}

impl Expression {
    fn evaluate(&self, relevance: f64, field: &mut dyn FnMut(usize) -> Option<f64>) -> f64 {
        let mut evaluate = |expression: &Expression| expression.evaluate(relevance, field);
        match self {
            Expression::Relevance => relevance,
            Expression::Constant(value) => *value,
            Expression::Path { slot, undefined } => field(*slot).unwrap_or(*undefined),
            Expression::Add(terms) => terms.iter().map(evaluate).sum(),
            Expression::Multiply(factors) => factors.iter().map(evaluate).product(),
            Expression::Log { argument, offset } => {
                let argument = evaluate(argument) + offset;
                if argument > 0.0 {
                    libm::log10(argument)
                } else {
                    f64::NAN
                }
            }
            Expression::Gauss {
                value,
                origin,
                scale,
                offset,
                decay,
            } => {
                let distance = ((evaluate(value) - origin).abs() - offset).max(0.0) / scale;
                libm::pow(*decay, distance * distance)
            }
        }
    }
}

impl Parser {
    fn factor(&mut self, options: &mut Options<'_>) -> Result<Expression> {
        match options.one_of(&["value", "path"])? {
            ("value", value) => Ok(Expression::Constant(value.positive_number()?)),
            (_, path) => self.path_or_undefined(&path, options),
        }
    }

    fn expression(&mut self, setting: &Setting<'_>) -> Result<Expression> {
        self.budget.spend_clauses(1)?;
        let names = [
            "add", "constant", "gauss", "log", "log1p", "multiply", "path", "score",
        ];
        let (name, argument) = setting.options(|it| it.one_of(&names))?;
        Ok(match name {
            "add" => Expression::Add(self.operands(&argument)?),
            "multiply" => Expression::Multiply(self.operands(&argument)?),
            "constant" => Expression::Constant(argument.number()?),
            "gauss" => argument.options(|it| self.gauss(it))?,
            "log" | "log1p" => Expression::Log {
                argument: Box::new(self.expression(&argument)?),
                offset: if name == "log" { 0.0 } else { 1.0 },
            },
            "path" => self.path(&argument)?,
            _ => argument
                .choice(&[("relevance", ())])
                .map(|()| Expression::Relevance)?,
        })
    }

    fn operands(&mut self, setting: &Setting<'_>) -> Result<Vec<Expression>> {
        let operands = setting.array(|it| self.expression(it))?;
        if operands.len() < 2 {
            return Err(setting.error("must have at least 2 elements"));
        }
        Ok(operands)
    }

    fn gauss(&mut self, options: &mut Options<'_>) -> Result<Expression> {
        let scale = options.required("scale")?.number()?;
        let decay = options
            .optional("decay", Setting::positive_number)?
            .unwrap_or(0.5);
        if scale == 0.0 || decay >= 1.0 {
            return Err(options.error("requires a \"scale\" other than 0 and a \"decay\" below 1"));
        }
        Ok(Expression::Gauss {
            value: Box::new(self.path(&options.required("path")?)?),
            origin: options.required("origin")?.number()?,
            offset: options.optional("offset", Setting::number)?.unwrap_or(0.0),
            scale,
            decay,
        })
    }

    fn path(&mut self, setting: &Setting<'_>) -> Result<Expression> {
        match setting.value {
            RawBsonRef::Document(_) => {
                setting.options(|it| self.path_or_undefined(&it.required("value")?, it))
            }
            _ => self.slot(setting, 0.0),
        }
    }

    fn path_or_undefined(
        &mut self,
        path: &Setting<'_>,
        options: &mut Options<'_>,
    ) -> Result<Expression> {
        self.slot(
            path,
            options
                .optional("undefined", Setting::number)?
                .unwrap_or(0.0),
        )
    }

    fn slot(&mut self, path: &Setting<'_>, undefined: f64) -> Result<Expression> {
        self.paths.push(path.string()?);
        Ok(Expression::Path {
            slot: self.paths.len() - 1,
            undefined,
        })
    }
}
