//! The effect of a collection's generated fields, and of empty timestamps, on the values that a write is
//! expected to store. It follows `document_rules.rs` and `timestamps.rs` in `state_machine`.

use bson::{RawBsonRef, RawDocument};
use document::raw::field;
use state_machine::catalog::Rules;

use state_machine::field_changes::Value;

/// The names of a collection's generated fields.
#[derive(Debug, Default)]
pub(super) struct GeneratedFields {
    created_at: Option<String>,
    updated_at: Option<String>,
    number: Option<String>,
}

fn has_value(document: &RawDocument, name: &str) -> bool {
    field(document, name).is_some_and(|it| it != RawBsonRef::Null)
}

fn is_empty_timestamp(value: RawBsonRef<'_>) -> bool {
    matches!(value, RawBsonRef::Timestamp(it) if it.time == 0 && it.increment == 0)
}

impl GeneratedFields {
    pub(super) fn of(rules: &Rules) -> GeneratedFields {
        let times = rules.timestamps.as_ref();
        GeneratedFields {
            created_at: times.and_then(|it| it.created.clone()),
            updated_at: times.and_then(|it| it.updated.clone()),
            number: rules.sequence.as_ref().map(|it| it.field.clone()),
        }
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        let all = [&self.created_at, &self.updated_at, &self.number];
        all.into_iter().flatten().any(|it| it == name)
    }

    /// Whether the top-level field `name` may get a value when `document` is inserted.
    pub(super) fn fills(&self, name: &str, document: &RawDocument) -> bool {
        match field(document, name) {
            None | Some(RawBsonRef::Null) => self.contains(name),
            Some(value) => is_empty_timestamp(value),
        }
    }

    /// The fields that may change in any update of `before`, which is `None` if it is not known.
    pub(super) fn changed_in(&self, before: Option<&RawDocument>) -> impl Iterator<Item = &str> {
        let number = self.number.as_deref();
        let number = number.filter(|name| !before.is_some_and(|it| has_value(it, name)));
        self.updated_at.as_deref().into_iter().chain(number)
    }

    /// What is stored in the top-level field `name` of `before`, given what an update has `written` there.
    pub(super) fn stored<'u>(
        &self,
        name: &str,
        before: &RawDocument,
        written: Value<'u>,
    ) -> Value<'u> {
        let is = |generated: &Option<String>| generated.as_deref() == Some(name);
        let kept = || match has_value(before, name) {
            true => Value::Unchanged,
            false => Value::Any,
        };
        match written {
            _ if is(&self.updated_at) => Value::Any,
            Value::Is(value) if is_empty_timestamp(value) => Value::Any,
            Value::In(new) if field(new, name).is_some_and(is_empty_timestamp) => Value::Any,
            Value::Unchanged if is(&self.created_at) => Value::Unchanged,
            _ if is(&self.created_at) => kept(),
            _ if !is(&self.number) => written,
            Value::Unchanged | Value::Is(RawBsonRef::Null) => kept(),
            Value::In(new) if !has_value(new, name) => kept(),
            _ => written,
        }
    }
}
