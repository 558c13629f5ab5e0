//! The values of an input document that the matches of a `$lookup` depend on.

use bson::RawDocumentBuf;
use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::DocumentError;
use document::path::Path;
use document::raw::{self, DocumentWriter};

use crate::aggregation::nested_field::join_values;
use crate::expression::Expression;

/// The names of the elements for a local value, a variable, and a variable whose value is missing.
const LOCAL: &str = "";
const VARIABLE: &str = "v";
const MISSING: &str = "m";

/// The values of the local field, or null if it has none, and then those of the `let` variables.
#[derive(Debug)]
pub(super) struct Arguments(RawDocumentBuf);

impl Arguments {
    pub fn of(
        document: &RawDocument,
        local_field: Option<&Path>,
        variables: &[(String, Expression)],
    ) -> Result<Arguments, DocumentError> {
        let mut out = DocumentWriter::with_capacity(64);
        if let Some(path) = local_field {
            for value in join_values(document, path) {
                out.append(LOCAL, value);
            }
            if out.is_empty() {
                out.append(LOCAL, RawBsonRef::Null);
            }
        }
        for (_, expression) in variables {
            match expression.evaluate(document)? {
                Some(value) => out.append(VARIABLE, value.as_ref()),
                None => out.append(MISSING, RawBsonRef::Null),
            }
        }
        Ok(Arguments(out.finish()))
    }

    /// The cache key. Arguments share a key only if they are identical, not merely equal.
    pub fn key(&self) -> &[u8] {
        self.0.as_bytes()
    }

    pub fn local(&self) -> Vec<RawBsonRef<'_>> {
        let local = raw::elements(&self.0).take_while(|it| it.name == LOCAL);
        local.map(|it| it.value()).collect()
    }

    /// The values of the variables, in the order of `let`; `None` is a missing value.
    pub fn variables(&self) -> impl Iterator<Item = Option<RawBsonRef<'_>>> {
        let variables = raw::elements(&self.0).skip_while(|it| it.name == LOCAL);
        variables.map(|it| (it.name == VARIABLE).then(|| it.value()))
    }

    /// Copies of [`Arguments::variables`].
    pub fn owned_variables(&self) -> impl Iterator<Item = Option<RawBson>> {
        self.variables().map(|it| it.map(raw::owned))
    }
}
