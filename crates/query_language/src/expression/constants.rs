//! Evaluates the variables of a command's `let` and adds them to a context.

use bson::RawDocumentBuf;
use bson::raw::{CString, RawBson, RawDocument};
use document::{DocumentError, raw};

use super::tree::Expression;
use crate::context::{Context, check_variable_name};
use crate::interruption;

impl Context {
    /// Adds the constants of a command's `let`. Their values are expressions that are evaluated on
    /// an empty document and may use earlier constants.
    pub fn with_let(mut self, variables: &RawDocument) -> Result<Context, DocumentError> {
        let nothing = RawDocumentBuf::new();
        for (position, variable) in raw::elements(variables).enumerate() {
            // Adding or looking up a variable scans all earlier ones, so the cost grows with
            // `position`.
            interruption::count(position)?;
            check_variable_name(variable.name)?;
            let expression = Expression::parse(variable.value(), &self)?;
            let value = expression.evaluate(&nothing)?;
            let value = value.map(|value| value.into_owned());
            self = self.with_optional_variables(vec![(variable.name.to_owned(), value)]);
        }
        Ok(self)
    }

    /// Evaluates each expression on `document`, and returns the results under the same names.
    pub fn evaluate_over(
        &self,
        expressions: &RawDocument,
        document: &RawDocument,
    ) -> Result<RawDocumentBuf, DocumentError> {
        let mut values = RawDocumentBuf::new();
        for expression in raw::elements(expressions) {
            check_variable_name(expression.name)?;
            let parsed = Expression::parse(expression.value(), self)?;
            let value = parsed.evaluate(document)?;
            let value = value.map_or(RawBson::Null, |value| value.into_owned());
            if let Ok(name) = CString::try_from(expression.name) {
                values.append(name, value);
            }
        }
        Ok(values)
    }
}

#[cfg(test)]
mod tests {
    use bson::{Bson, Document, doc};

    use document::Edition;

    use super::*;
    use crate::testing::raw;

    fn value(context: &Context, expression: Document) -> Result<Bson, i32> {
        let document = raw(doc! { "a": 5 });
        let expressions = raw(doc! { "value": expression });
        let values = context.evaluate_over(&expressions, &document);
        let values = values.map_err(|error| error.kind.code())?;
        let values = Document::try_from(&*values).expect("sound");
        Ok(values.get("value").cloned().expect("it has a value"))
    }

    #[test]
    fn let_constants_are_visible_to_expressions_and_can_be_shadowed() {
        let first = raw(doc! { "x": { "$add": [1, 2] }, "missing": "$a" });
        let context = Context::none().with_let(&first).expect("valid");
        let sum = doc! { "$add": ["$$x", "$a"] };
        assert_eq!(value(&context, sum.clone()), Ok(Bson::Int32(8)));
        // Constants are evaluated on an empty document.
        let missing = doc! { "$type": "$$missing" };
        assert_eq!(value(&context, missing), Ok("missing".into()));
        let hiding = context.clone().with_constants(&raw(doc! { "x": 10 }));
        assert_eq!(value(&hiding, sum.clone()), Ok(Bson::Int32(15)));
        let elsewhere = Context::none().with_constants(&hiding.constants(Edition::CURRENT));
        assert_eq!(value(&elsewhere, sum.clone()), Ok(Bson::Int32(15)));
        assert_eq!(value(&Context::none(), sum), Err(17276));
    }

    #[test]
    fn a_constant_can_be_missing_or_use_an_earlier_one() {
        let given = doc! { "gone": "$$REMOVE", "x": 1, "y": { "$add": ["$$x", 1] } };
        let context = Context::none().with_let(&raw(given)).expect("valid");
        assert_eq!(value(&context, doc! { "$abs": "$$y" }), Ok(Bson::Int32(2)));
        for (edition, expected) in [(Edition::Third, "null"), (Edition::CURRENT, "missing")] {
            let write = Context::none().in_edition(edition);
            let write = write.with_constants(&context.constants(edition));
            assert_eq!(
                value(&write, doc! { "$type": "$$gone" }),
                Ok(expected.into())
            );
        }
        let forward = Context::none().with_let(&raw(doc! { "y": "$$x", "x": 1 }));
        assert_eq!(forward.err().map(|error| error.kind.code()), Some(17276));
    }

    #[test]
    fn invalid_constant_names_are_rejected() {
        for (name, is_taken) in [
            ("x", true),
            ("x_1", true),
            ("é", true),
            ("CURRENT", true),
            ("X", false),
            ("_x", false),
            ("", false),
            ("x-y", false),
        ] {
            let bound = Context::none().with_let(&raw(doc! { name: 1 }));
            assert_eq!(bound.is_ok(), is_taken, "{name}");
        }
    }

    #[test]
    fn now_and_rand_come_from_the_context_and_fail_if_it_lacks_them() {
        let now = doc! { "$toLong": "$$NOW" };
        assert_eq!(value(&Context::at(77, 0), now.clone()), Ok(Bson::Int64(77)));
        assert_eq!(value(&Context::none(), now), Err(51144));
        let drawn = |context: &Context| value(context, doc! { "$rand": {} });
        let (one, same) = (Context::at(0, 1), Context::at(0, 1));
        assert_eq!(drawn(&one), drawn(&same));
        // Clones share the sequence.
        assert_ne!(drawn(&one.clone()), drawn(&Context::at(0, 1)));
        assert_eq!(drawn(&one), {
            drawn(&same).ok();
            drawn(&same)
        });
        assert_eq!(drawn(&one.without_random()), Err(115));
    }
}
