//! The syntax of `knnBeta`.

use bson::RawArrayBuf;

use super::Budget;
use super::operator::{Operator, OperatorKind};
use super::score::Function;
use crate::syntax::{Options, Result, Setting};

/// A `knnBeta` operator. The caller finds its documents, and passes them in [`crate::Source::nearest`].
#[derive(Debug)]
pub struct Nearest {
    /// The vector field.
    pub path: String,
    /// Numbers, which are not yet checked against the field.
    pub vector: RawArrayBuf,
    /// The number of documents to find.
    pub k: usize,
    pub(crate) filter: Option<Box<Operator>>,
}

impl Nearest {
    /// The limit on `k`, which is that on the candidates of `$vectorSearch`.
    pub const K_MAX: usize = 10_000;

    pub(super) fn read(options: &mut Options<'_>, budget: &mut Budget) -> Result<Operator> {
        let nearest = Nearest {
            path: options.required("path")?.string()?,
            vector: RawArrayBuf::from_iter(options.required("vector")?.array(Setting::number)?),
            k: options.required("k")?.integer(1..=Nearest::K_MAX as u32)? as usize,
            filter: options.optional("filter", |it| Operator::parse(it, budget).map(Box::new))?,
        };
        Ok(Operator {
            score: options.optional("score", Function::parse)?,
            ..OperatorKind::Nearest(nearest).into()
        })
    }
}
