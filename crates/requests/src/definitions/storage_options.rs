//! The storage options of `create`.
//!
//! `clusteredIndex` chooses the clustered layout. Options for MongoDB's storage engine (WiredTiger)
//! are stored and listed but have no effect, as on a MongoDB member with another engine.

use bson::raw::{CStr, RawDocument, cstr};
use bson::{RawDocumentBuf, rawdoc};
use database::values;
use state_machine::CollectionEntry;

use crate::failure::{Code, Failure};
use crate::request::{Request, unknown_field};

pub(super) const CLUSTERED_INDEX: &str = "clusteredIndex";
const ENGINE: &str = "storageEngine";

/// Validates the command's storage options, and adds them to `options`.
pub fn add(request: &Request<'_>, options: &mut RawDocumentBuf) -> Result<(), Failure> {
    let is_clustered = is_clustered(request)?;
    if request.field("viewOn")?.is_some() {
        if is_clustered {
            let message = "'clusteredIndex' is not allowed with 'viewOn'";
            return Err(Failure::new(Code::Location(6_026_500), message));
        }
        for name in [ENGINE, "indexOptionDefaults"] {
            if request.field(name)?.is_some() {
                return Err(Failure::new(
                    Code::InvalidOptions,
                    format!("'{name}' is not allowed with 'viewOn': a view holds no documents"),
                ));
            }
        }
    }
    if is_clustered && let Some(index) = request.field(CLUSTERED_INDEX)? {
        let index = match values::document(CLUSTERED_INDEX, index) {
            Ok(index) => index,
            Err(_) => {
                return Err(Failure::new(
                    Code::Location(5_979_703),
                    "'clusteredIndex' must be a document: {key: {_id: 1}, unique: true}",
                ));
            }
        };
        options.append(cstr!("clusteredIndex"), read_clustered_index(index)?);
    }
    if let Some(engine) = request.document(ENGINE)? {
        add_engine(engine, cstr!("storageEngine"), options)?;
    }
    if let Some(defaults) = request.document("indexOptionDefaults")? {
        for element in defaults {
            let (name, value) = element?;
            match name.as_str() {
                ENGINE => check_engine(values::document(ENGINE, value)?)?,
                other => return Err(unknown_field("create.indexOptionDefaults", other)),
            }
        }
        if !defaults.is_empty() {
            options.append(cstr!("indexOptionDefaults"), defaults);
        }
    }
    Ok(())
}

/// Whether the command asks for a clustered collection; `clusteredIndex: false` does not.
pub(super) fn is_clustered(request: &Request<'_>) -> Result<bool, Failure> {
    Ok(match request.field(CLUSTERED_INDEX)? {
        Some(value) => value.as_document().is_some() || values::boolean(CLUSTERED_INDEX, value)?,
        None => false,
    })
}

fn add_engine(
    engine: &RawDocument,
    name: &CStr,
    options: &mut RawDocumentBuf,
) -> Result<(), Failure> {
    check_engine(engine)?;
    if !engine.is_empty() {
        options.append(name, engine);
    }
    Ok(())
}

/// Validates a `storageEngine` document, which maps engine names to their options.
fn check_engine(engine: &RawDocument) -> Result<(), Failure> {
    for element in engine {
        let (name, value) = element?;
        if value.as_document().is_none() {
            let message = format!("'storageEngine.{name}' must be a document");
            return Err(Failure::bad_value(message));
        }
        if name.as_str() != "wiredTiger" {
            return Err(Failure::new(
                Code::InvalidOptions,
                format!(
                    "{} is not a registered storage engine for this server",
                    name.as_str()
                ),
            ));
        }
    }
    Ok(())
}

fn read_clustered_index(given: &RawDocument) -> Result<RawDocumentBuf, Failure> {
    let (mut name, mut is_by_id, mut is_unique) = ("_id_", None, None);
    for element in values::given(given, &["key", "unique", "name", "v"]) {
        match element? {
            ("key", value) => {
                let key = values::document("clusteredIndex.key", value)?;
                let mut fields = key.iter();
                let first = fields.next().transpose()?;
                is_by_id = Some(
                    fields.next().is_none()
                        && first.is_some_and(|(field, order)| {
                            let order = values::integer("clusteredIndex.key._id", order);
                            field == "_id" && order.is_ok_and(|order| order == 1)
                        }),
                );
            }
            ("unique", value) => is_unique = Some(values::boolean("clusteredIndex.unique", value)?),
            ("name", value) => name = values::string("clusteredIndex.name", value)?,
            ("v", value) => {
                if values::coerced("clusteredIndex.v", value)? != 2 {
                    return Err(Failure::new(
                        Code::Location(5_979_704),
                        "'clusteredIndex.v' must be 2",
                    ));
                }
            }
            (other, _) => return Err(unknown_field("create.clusteredIndex", other)),
        }
    }
    let missing = |field| values::missing_field("create.clusteredIndex", field);
    let is_by_id = is_by_id.ok_or_else(|| missing("key"))?;
    let is_unique = is_unique.ok_or_else(|| missing("unique"))?;
    if !is_by_id {
        return Err(Failure::new(
            Code::InvalidIndexSpecificationOption,
            "The clusteredIndex option is only supported for key: {_id: 1}",
        ));
    }
    if !is_unique {
        return Err(Failure::new(
            Code::Location(5_979_700),
            "The clusteredIndex option requires unique: true to be specified",
        ));
    }
    Ok(rawdoc! { "v": 2, "key": { "_id": 1 }, "name": name, "unique": true })
}

/// The `listIndexes` entry of a collection that was created with `clusteredIndex`.
pub fn clustered_index(collection: &CollectionEntry) -> Option<RawDocumentBuf> {
    let index = collection.options.get_document(CLUSTERED_INDEX).ok()?;
    let mut index = index.to_owned();
    if let Some(seconds) = collection.id_expiry_seconds() {
        index.append(cstr!("expireAfterSeconds"), seconds);
    }
    index.append(cstr!("clustered"), true);
    Some(index)
}
