//! `collMod`: other options for a collection or a view, and for one of its indexes.

use bson::raw::{RawBsonRef, RawDocument};
use database::{catalog, values, write_path};
use document::raw::DocumentWriter;
use state_machine::{
    CatalogReply, Command as Replicated, CommandError, IndexChange, Namespace, OWN_OPTIONS, Reply,
    Snapshot, parse_expire_after_seconds,
};

use super::collection_options::{self, IMAGES};
use super::view_definition::ViewDefinition;
use super::{Command, Prepared, capped};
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
            "cappedSize",
            "cappedMax",
            IMAGES,
            OWN_OPTIONS,
        ],
        refused: &[
            "expireAfterSeconds",
            "timeseries",
            "timeseriesBucketsMayHaveMixedSchemaData",
            "recordPreImages",
            "dryRun",
        ],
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
        // The omitted part would come from the catalog, and escape the privilege check.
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
        let index = match request.document("index")? {
            Some(index) => Some(read_index(index, &snapshot, &namespace)?),
            None => None,
        };
        let collection = snapshot.collection(&namespace);
        let mut changes = collection_options::read(request, view, &snapshot, collection)?;
        let limits = capped::limits(request, "cappedSize", "cappedMax")?;
        capped::append_all(&mut changes, &limits)?;
        let command = Replicated::ModifyCollection {
            changes,
            index: index.clone(),
            namespace,
        };
        match write_path::propose_for(&invocation.context, &command).await? {
            Reply::Catalog(CatalogReply::Modified { index_before }) => {
                let mut fields = DocumentWriter::new();
                if let (Some(before), Some(after)) = (index_before, index) {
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
                }
                Ok(fields.into())
            }
            Reply::Failed(error) => Err(error.into()),
            other => Err(write_path::unexpected(&other).into()),
        }
    }))
}

/// `index: {name or keyPattern, hidden, expireAfterSeconds}`.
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
    let optional = &[
        "name",
        "keyPattern",
        "hidden",
        "expireAfterSeconds",
        "unique",
        "prepareUnique",
    ];
    for element in values::given(index, optional) {
        let (field, value) = element?;
        match field {
            "name" => name = Some(values::string("index.name", value)?.to_owned()),
            "keyPattern" => key = Some(values::document("index.keyPattern", value)?),
            "hidden" => hidden = Some(values::boolean("index.hidden", value)?),
            "expireAfterSeconds" => {
                let field = "index.expireAfterSeconds";
                // MongoDB reads NaN as 0, which would delete every document.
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
            "unique" if !values::boolean("index.unique", value)? => {
                return Err(Failure::bad_value("an index cannot be made non-unique"));
            }
            option @ ("prepareUnique" | "unique") => {
                values::boolean(option, value)?;
                return Err(Failure::not_supported(format!(
                    "option 'index.{option}' of 'collMod'"
                )));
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
    if hidden.is_none() && expire_after_seconds.is_none() {
        return Err(Failure::new(
            Code::InvalidOptions,
            "no expireAfterSeconds, hidden, unique, or prepareUnique field",
        ));
    }
    Ok(IndexChange {
        name,
        hidden,
        expire_after_seconds,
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
