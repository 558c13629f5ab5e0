//! The options of `create`, and the replicated command that they result in.

use bson::RawDocumentBuf;
use bson::raw::{RawDocument, cstr};
use database::values;
use document::{Collation, Edition};
use state_machine::{
    Command as Replicated, Namespace, OWN_OPTIONS, Snapshot, Validator, check_index_specs,
};

use super::collation::CollationTarget;
use super::collection_options::{self, IMAGES};
use super::storage_options::{self, CLUSTERED_INDEX};
use super::view_definition::ViewDefinition;
use super::{capped_options, recent_syntax, time_series_options};
use crate::failure::{Code, Failure};
use crate::request::{Fields, Request, says_nothing};

/// The options that `create` accepts and rejects.
pub const FIELDS: Fields = Fields {
    known: &[
        "autoIndexId",
        "idIndex",
        "collation",
        "flags",
        "validator",
        "validationLevel",
        "validationAction",
        "viewOn",
        "pipeline",
        IMAGES,
        CLUSTERED_INDEX,
        "storageEngine",
        "indexOptionDefaults",
        "timeseries",
        "expireAfterSeconds",
        "capped",
        "size",
        "max",
        OWN_OPTIONS,
    ],
    refused: &["encryptedFields", "temp"],
};

/// Validates the request and builds the replicated command.
pub fn plan(
    request: &Request<'_>,
    namespace: Namespace,
    view: Option<ViewDefinition<'_>>,
    snapshot: &Snapshot,
    feature_level: u32,
) -> Result<Replicated, Failure> {
    let edition = Replicated::edition_for(feature_level);
    time_series_options::check_create(request)?;
    let mut options = capped_options::create_options(request)?;
    let shared = collection_options::read(request, view, snapshot, None, edition)?;
    recent_syntax::check(&shared, feature_level)?;
    capped_options::append_all(&mut options, &shared)?;
    let catalog = snapshot.catalog();
    let target = CollationTarget {
        catalog,
        namespace: &namespace,
        feature_level,
    };
    let parse_collation = |given: &RawDocument| -> Result<_, Failure> {
        let mut resolved = target.adopted(given, None)?;
        if !database::catalog::stores_collation_as_given(&resolved, feature_level) {
            resolved = catalog
                .resolve_collation(&namespace, resolved, feature_level)
                .map_err(database::Error::from)?;
        }
        Ok(Collation::parse(&resolved)?)
    };
    let collation = match request.document("collation")? {
        Some(given) if !given.is_empty() => parse_collation(given)?,
        _ => None,
    };
    check(request, target, &|given| {
        Ok(parse_collation(given)? == collation)
    })?;
    if let Some(collation) = collation {
        options.append(cstr!("collation"), collation.document());
    }
    storage_options::add(request, &mut options)?;
    time_series_options::add(request, edition, &mut options)?;
    if edition < Edition::Fourth {
        // A leader of an older release adds these defaults to a repeated `create` before it
        // compares it with the stored options, so the stored options must include them.
        options = with_validation_defaults(&options);
    }
    // A repeated `create` must also succeed if it differs from the stored options only in explicit
    // defaults.
    if let Some(existing) = snapshot.collection(&namespace)
        && comparable(&existing.options)? == comparable(&options)?
    {
        options = existing.options.clone();
    }
    Ok(Replicated::CreateCollection { namespace, options })
}

/// The options in a form that is the same whether or not their defaults were given.
fn comparable(options: &RawDocument) -> Result<RawDocumentBuf, Failure> {
    let mut kept = RawDocumentBuf::new();
    for option in options {
        let (name, value) = option?;
        if name.as_str() != IMAGES || !says_nothing(value) {
            kept.append(name, value);
        }
    }
    Ok(with_validation_defaults(&kept))
}

fn with_validation_defaults(options: &RawDocument) -> RawDocumentBuf {
    let mut complete = options.to_owned();
    if options.get_document("validator").is_ok() {
        collection_options::add_validation_defaults(&mut complete, options);
    }
    complete
}

/// A predicate that tests whether a collation equals that of the new collection.
type IsOwnCollation<'a> = &'a dyn Fn(&RawDocument) -> Result<bool, Failure>;

/// Rejects options that contradict each other or the collection.
fn check(
    request: &Request<'_>,
    target: CollationTarget<'_>,
    is_own: IsOwnCollation<'_>,
) -> Result<(), Failure> {
    if request
        .document("collation")?
        .is_some_and(RawDocument::is_empty)
    {
        return Err(values::missing_field("create.collation", "locale").into());
    }
    let Some(index) = request.document("idIndex")? else {
        return Ok(());
    };
    if request.field("viewOn")?.is_some() {
        return Err(Failure::new(
            Code::InvalidOptions,
            "'idIndex' is not allowed with 'viewOn': a view has no indexes",
        ));
    }
    if storage_options::is_clustered(request)? {
        return Err(Failure::new(
            Code::InvalidOptions,
            "'idIndex' is not allowed with 'clusteredIndex'",
        ));
    }
    check_id_index(index, is_own)?;
    check_index_specs(&[&target.adopted_index(index)?], false)?;
    Ok(())
}

/// `idIndex` may only restate the default `_id` index.
fn check_id_index(index: &RawDocument, is_own: IsOwnCollation<'_>) -> Result<(), Failure> {
    let (mut key, mut has_own_collation) = (None, true);
    for element in values::given(index, &["name", "ns", "v", "collation"]) {
        let (name, value) = element?;
        match name {
            "key" => key = Some(values::document("idIndex.key", value)?),
            "collation" => {
                let collation = values::document("idIndex.collation", value)?;
                has_own_collation = is_own(collation)?;
            }
            "name" | "ns" | "v" => {}
            other => {
                return Err(Failure::new(
                    Code::InvalidIndexSpecificationOption,
                    format!("the field '{other}' is not valid for an _id index"),
                ));
            }
        }
    }
    let Some(key) = key else {
        return Err(Failure::new(
            Code::FailedToParse,
            "'idIndex' needs 'key', which must be {_id: 1}",
        ));
    };
    let first = key.iter().next().transpose()?;
    let ascending = first.is_some_and(|(name, order)| {
        name == "_id" && values::integer("idIndex.key._id", order).is_ok_and(|order| order == 1)
    });
    if !ascending || key.iter().count() != 1 {
        return Err(Failure::bad_value(
            "the key of 'idIndex' must be {_id: 1}; use createIndexes for other indexes",
        ));
    }
    if !has_own_collation {
        return Err(Failure::bad_value(
            "the collation of 'idIndex' must be that of the collection",
        ));
    }
    Ok(())
}

/// A collection option that `create` rejects.
pub struct RefusedOption {
    /// The option's name.
    pub option: String,
    /// A description of the option, and why it is rejected.
    pub reason: String,
}

/// The options that `create` would reject regardless of the catalog, for preflight checks.
pub fn refused_options(options: &RawDocument) -> Vec<RefusedOption> {
    let mut refused = Vec::new();
    for (name, value) in options.iter().flatten() {
        let name = name.as_str();
        let reason = match name {
            "validator" => match value.as_document().map(check_validator) {
                Some(Ok(())) => continue,
                Some(Err(failure)) => format!("its validator: {}", failure.message),
                None => "its validator is not a document".to_owned(),
            },
            name if FIELDS.known.contains(&name) => continue,
            name if FIELDS.refused.contains(&name) && says_nothing(value) => continue,
            name => format!("the option {name}"),
        };
        refused.push(RefusedOption {
            option: name.to_owned(),
            reason,
        });
    }
    refused
}

fn check_validator(validator: &RawDocument) -> Result<(), Failure> {
    Ok(Validator::check(validator, Edition::CURRENT)?)
}
