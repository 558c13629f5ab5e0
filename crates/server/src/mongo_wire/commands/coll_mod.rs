//! `collMod`: changes the options of a collection or view, or of one of its indexes.

use bson::raw::{RawBsonRef, RawDocument};
use database::index_changes::{self, Modification, Violations};
use database::{catalog, values};
use document::raw::DocumentWriter;
use requests::definitions::collection_options::{self, IMAGES};
use requests::definitions::recent_syntax;
use requests::definitions::view_definition::ViewDefinition;
use requests::definitions::{capped_options, time_series_options};
use state_machine::{
    Command as Replicated, CommandError, IndexBefore, IndexChange, Namespace, OWN_OPTIONS,
    Snapshot, parse_expire_after_seconds,
};

use super::{Command, Prepared};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::read_point;
use crate::request::{Fields, Type, unknown_field};
use crate::security::{Need, actions};

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &[
            "validator",
            "validationLevel",
            "validationAction",
            "viewOn",
            "pipeline",
            "index",
            "dryRun",
            "cappedSize",
            "cappedMax",
            "timeseries",
            "expireAfterSeconds",
            time_series_options::MIXED_SCHEMA,
            IMAGES,
            OWN_OPTIONS,
        ],
        refused: &["recordPreImages"],
    }),
    access: Access::Write,
    in_api_1: true,
    names_collection: true,
    types: &[
        ("dryRun", Type::Flag),
        ("cappedSize", Type::Number),
        ("cappedMax", Type::Number),
        ("timeseries", Type::Object),
    ],
    ..Command::parsed("collMod", "modify a collection's options", prepare)
};

fn prepare<'a>(invocation: &'a Invocation<'a>) -> Result<Prepared<'a>, Failure> {
    let request = &invocation.request;
    let namespace = Namespace::new(request.database, request.collection()?);
    let view = ViewDefinition::parse(request)?;
    let modify = Need::collection(&namespace, actions!("collMod"));
    let need = match view {
        // Require both options: an omitted `viewOn` or `pipeline` would be taken from the catalog,
        // and so escape the privilege check.
        Some(view) if !view.is_complete() && invocation.server.settings.auth => {
            let text = "with --auth, changing a view requires both 'viewOn' and 'pipeline'";
            let failure = Failure::new(Code::InvalidOptions, text);
            return Ok(Prepared::new(modify, async { Err(failure) }));
        }
        Some(view) => modify.and(view.need(&namespace)?),
        None => modify,
    };
    Ok(Prepared::new(need, async move {
        let snapshot = read_point::leader_snapshot(&invocation.server.database).await?;
        let is_dry_run = request.boolean("dryRun")?;
        let missing = format!("ns does not exist: {namespace}");
        let reworded = |error: Failure| error.reworded(Code::NamespaceNotFound, || missing.clone());
        if is_dry_run {
            check_dry_run(request.document("index")?)?;
        }
        let index = match request.document("index")? {
            Some(index) => Some(read_index(index, &snapshot, &namespace).map_err(reworded)?),
            None => None,
        };
        let collection = snapshot.collection(&namespace);
        let edition = invocation.server.database.edition();
        let mut changes = collection_options::read(request, view, &snapshot, collection, edition)?;
        recent_syntax::check(&changes, invocation.server.database.feature_level())?;
        let changes_validation = ["validator", "validationLevel", "validationAction"]
            .iter()
            .any(|name| document::raw::field(&changes, name).is_some());
        if let Some(collection) = collection.filter(|_| changes_validation) {
            // Once any validation option is changed, MongoDB lists both `validationLevel` and
            // `validationAction`.
            collection_options::add_validation_defaults(&mut changes, &collection.options);
        }
        let limits = capped_options::limits(request, "cappedSize", "cappedMax")?;
        capped_options::append_all(&mut changes, &limits)?;
        if let Some(collection) = collection {
            time_series_options::add_changes(request, collection, edition, &mut changes)?;
        }
        let command = Replicated::ModifyCollection {
            changes,
            index: index.clone(),
            namespace,
        };
        let outcome = if is_dry_run {
            dry_run(invocation, &snapshot, &command).map_err(reworded)?
        } else {
            // Release the snapshot first: converting an index to unique can take long, and the
            // snapshot would keep old MVCC versions alive.
            drop(snapshot);
            let modified = index_changes::modify(&invocation.context, &command).await;
            modified.map_err(|error| reworded(error.into()))?
        };
        match outcome {
            Modification::Done(before) => {
                let mut fields = DocumentWriter::new();
                if let (Some(before), Some(after)) = (before, index) {
                    write_index_change(&mut fields, before, &after);
                }
                Ok(fields.into())
            }
            Modification::Duplicates(violations) => Err(cannot_convert(violations)),
        }
    }))
}

fn write_index_change(fields: &mut DocumentWriter, before: IndexBefore, after: &IndexChange) {
    if let Some(after) = after.expire_after_seconds {
        if let Some(before) = before.expire_after_seconds {
            fields.i64("expireAfterSeconds_old", i64::from(before));
        }
        fields.i64("expireAfterSeconds_new", i64::from(after));
    }
    if let Some(after) = after.hidden.filter(|hidden| *hidden != before.hidden) {
        fields.bool("hidden_old", before.hidden);
        fields.bool("hidden_new", after);
    }
    match (before.unique, after.unique) {
        (false, Some(true)) => fields.bool("unique_new", true),
        (true, Some(false)) => fields.bool("forceNonUnique_new", true),
        _ => {}
    }
    if !before.unique && after.prepare_unique == Some(!before.prepare_unique) {
        fields.bool("prepareUnique_old", before.prepare_unique);
        fields.bool("prepareUnique_new", !before.prepare_unique);
    }
}

fn check_dry_run(index: Option<&RawDocument>) -> Result<(), Failure> {
    match index
        .map(|index| index.get("unique"))
        .transpose()?
        .flatten()
    {
        Some(unique) if unique != RawBsonRef::Null && values::boolean("index.unique", unique)? => {
            Ok(())
        }
        _ => Err(Failure::new(
            Code::InvalidOptions,
            "dry run mode requires an index modification with unique: true.",
        )),
    }
}

fn dry_run(
    invocation: &Invocation<'_>,
    snapshot: &Snapshot,
    command: &Replicated,
) -> Result<Modification, Failure> {
    match command {
        Replicated::ModifyCollection {
            namespace,
            changes,
            index:
                Some(IndexChange {
                    name,
                    hidden: None,
                    expire_after_seconds: None,
                    prepare_unique: None,
                    ..
                }),
        } if changes.is_empty() => {
            let found = index_changes::dry_run(&invocation.context, snapshot, namespace, name)?;
            Ok(found.map_or(Modification::Done(None), Modification::Duplicates))
        }
        _ => Err(Failure::new(
            Code::InvalidOptions,
            "unique: true cannot be combined with any other modification in dry run mode.",
        )),
    }
}

fn cannot_convert(violations: Violations) -> Failure {
    let mut failure = Failure::from(CommandError::CannotConvertIndexToUnique);
    if violations.is_truncated {
        failure.message =
            "Cannot convert the index to unique. Too many conflicting documents were \
                           detected. Please resolve them and rerun collMod."
                .to_owned();
    }
    failure.report = Some(Box::new(bson::rawdoc! { "violations": violations.groups }));
    failure
}

/// Parses the `index` option: `name` or `keyPattern`, with any of `hidden`, `expireAfterSeconds`,
/// `prepareUnique`, `unique` and `forceNonUnique`.
fn read_index(
    index: &RawDocument,
    snapshot: &Snapshot,
    namespace: &Namespace,
) -> Result<IndexChange, Failure> {
    if snapshot.catalog().is_view(namespace) {
        let message = "the option 'index' is not supported on a view";
        return Err(Failure::new(Code::InvalidOptions, message));
    }
    let (mut name, mut key, mut hidden, mut expire_after_seconds) = (None, None, None, None);
    let (mut prepare_unique, mut unique, mut force_non_unique) = (None, None, None);
    let optional = &[
        "name",
        "keyPattern",
        "hidden",
        "expireAfterSeconds",
        "unique",
        "prepareUnique",
        "forceNonUnique",
    ];
    for element in values::given(index, optional) {
        let (field, value) = element?;
        match field {
            "name" => name = Some(values::string("index.name", value)?.to_owned()),
            "keyPattern" => key = Some(values::document("index.keyPattern", value)?),
            "hidden" => hidden = Some(values::boolean("index.hidden", value)?),
            "expireAfterSeconds" => {
                let field = "index.expireAfterSeconds";
                // Treat NaN as the maximum. MongoDB reads it as 0, which would delete every
                // document.
                let seconds = if values::number(field, value)?.as_double().is_nan() {
                    i64::MAX
                } else {
                    values::coerced(field, value)?
                };
                let seconds = RawBsonRef::Int64(seconds.min(i32::MAX.into()));
                let seconds = parse_expire_after_seconds(seconds);
                expire_after_seconds = Some(
                    seconds
                        .map_err(|error| Failure::new(Code::InvalidOptions, error.to_string()))?,
                );
            }
            "prepareUnique" => {
                prepare_unique = Some(values::boolean("index.prepareUnique", value)?);
            }
            "unique" => unique = Some(values::boolean("index.unique", value)?),
            "forceNonUnique" => {
                force_non_unique = Some(values::boolean("index.forceNonUnique", value)?);
            }
            other => return Err(unknown_field("collMod.index", other)),
        }
    }
    let name = match (name, key) {
        (Some(_), Some(_)) => {
            return Err(Failure::new(
                Code::InvalidOptions,
                "Cannot specify both key pattern and name.",
            ));
        }
        (Some(name), None) => name,
        (None, Some(key)) => by_key(key, snapshot, namespace)?,
        (None, None) => {
            return Err(Failure::new(
                Code::InvalidOptions,
                "Must specify either index name or key pattern.",
            ));
        }
    };
    let unique = match (unique, force_non_unique) {
        (Some(_), Some(_)) => {
            return Err(Failure::new(
                Code::InvalidOptions,
                "collMod does not support 'unique' and 'forceNonUnique' options at the same time",
            ));
        }
        (Some(false), _) => return Err(Failure::bad_value("an index cannot be made non-unique")),
        (_, Some(false)) => {
            return Err(Failure::bad_value(
                "'forceNonUnique: false' is not supported",
            ));
        }
        (unique, force_non_unique) => unique.or(force_non_unique.map(|_| false)),
    };
    if hidden.or(prepare_unique).or(unique).is_none() && expire_after_seconds.is_none() {
        return Err(Failure::new(
            Code::InvalidOptions,
            "no expireAfterSeconds, hidden, unique, or prepareUnique field",
        ));
    }
    Ok(IndexChange {
        name,
        hidden,
        expire_after_seconds,
        prepare_unique,
        unique,
    })
}

fn by_key(
    key: &RawDocument,
    snapshot: &Snapshot,
    namespace: &Namespace,
) -> Result<String, Failure> {
    if snapshot.collection(namespace).is_none() {
        let namespace = namespace.clone();
        return Err(CommandError::NamespaceNotFound { namespace }.into());
    }
    catalog::index_name_by_key(key, snapshot, namespace)?.ok_or_else(|| {
        Failure::new(
            Code::IndexNotFound,
            format!("cannot find index for ns {namespace} by its key pattern"),
        )
    })
}
