//! Keeps the syntax of MongoDB 8.1 to 8.3 out of stored definitions during a rolling upgrade. An
//! older member could not read such a view, and as the leader would fail every write that such a
//! validator checks.

use bson::raw::RawDocument;
use query_language::Context;
use query_language::aggregation::foreign_reads;
use query_language::filter::Filter;
use state_machine::{FEATURE_LEVEL_RECENT_SYNTAX, FormatTooNew};

/// Checks the options of a collection or a view. One that is invalid at every level passes.
pub fn check(options: &RawDocument, feature_level: u32) -> Result<(), database::Error> {
    if feature_level >= FEATURE_LEVEL_RECENT_SYNTAX {
        return Ok(());
    }
    let validator = options.get_document("validator").ok();
    let pipeline = options.get_array("pipeline").ok();
    let parses = |context: &Context| {
        validator.is_none_or(|it| Filter::parse_in(it, context).is_ok())
            && pipeline.is_none_or(|it| foreign_reads(it, context).is_ok())
    };
    let context = Context::checking().with_user_roles(Default::default());
    let logs_errors = options
        .get_str("validationAction")
        .is_ok_and(|it| it == "errorAndLog");
    if logs_errors || parses(&context) && !parses(&context.without_recent_syntax()) {
        return Err(FormatTooNew {
            needed: FEATURE_LEVEL_RECENT_SYNTAX,
            present: feature_level,
        }
        .into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;

    #[test]
    fn only_recent_syntax_needs_the_level() {
        let group = rawdoc! { "$group": { "_id": 0, "a": { "$setUnion": "$a" } } };
        for (options, is_recent) in [
            (
                rawdoc! { "validator": { "$expr": { "$subtype": "$a" } } },
                true,
            ),
            (
                rawdoc! { "validator": { "$expr": { "$map": { "input": "$a", "in": "$$IDX" } } } },
                true,
            ),
            (
                rawdoc! { "pipeline": [{ "$unionWith": { "coll": "c", "pipeline": [group] } }] },
                true,
            ),
            (rawdoc! { "validationAction": "errorAndLog" }, true),
            (
                rawdoc! { "validator": { "$expr": { "$setUnion": "$a" } } },
                false,
            ),
        ] {
            assert_eq!(super::check(&options, 9).is_err(), is_recent, "{options:?}");
            assert!(super::check(&options, 10).is_ok());
        }
    }
}
