//! Splits another server's collection options and indexes into those that this server accepts and
//! those that it rejects, by a dry run of the server's own validation.

use bson::{Document, RawDocumentBuf, doc};
use requests::DryRunCollection;
use state_machine::Namespace;

use crate::TransferError;

/// The accepted part of a collection's or view's definition.
#[derive(Debug)]
pub struct Supported {
    /// Options for `create`.
    pub options: Document,
    /// Specifications for `createIndexes`, without the `_id` index.
    pub indexes: Vec<Document>,
    /// The same indexes in the normalized form in which this server lists them. For example,
    /// `default_language: "en"` becomes `"english"`.
    pub listed_indexes: Vec<Document>,
    /// Search index specifications, in the form that `createSearchIndexes` takes in `indexes`.
    pub search_indexes: Vec<Document>,
}

impl Supported {
    /// Returns the accepted part, and adds a reason to `unsupported` for each rejected option and
    /// index. Fails if the namespace cannot be created at all, such as a view with an unsupported
    /// stage.
    pub fn part_of(
        namespace: &Namespace,
        mut options: Document,
        indexes: &[Document],
        search_indexes: &[Document],
        unsupported: &mut Vec<String>,
    ) -> Result<Supported, TransferError> {
        let create = |options: &Document| -> Result<DryRunCollection, TransferError> {
            let (database, name) = (&namespace.database, &namespace.collection);
            Ok(DryRunCollection::create(database, name, &raw(options)?)?)
        };
        // This server accepts the option but does not list it, so comparisons must not expect it.
        if let Ok(series) = options.get_document_mut("timeseries") {
            series.remove("fixedBucketing");
        }
        for refused in requests::refused_options(&raw(&options)?) {
            options.remove(&refused.option);
            unsupported.push(refused.reason);
        }
        if !options.contains_key("viewOn") && create(&options).is_err() {
            // Add the options one at a time to find those with an unsupported value.
            for (name, value) in std::mem::take(&mut options) {
                options.insert(&name, value);
                // `capped` is valid only together with `size`, which follows it, so it is not
                // checked alone.
                if name != "capped"
                    && let Err(error) = create(&options)
                {
                    options.remove(&name);
                    unsupported.push(format!("the option {name}: {error}"));
                }
            }
        }
        let mut collection = create(&options)?;
        let (mut accepted, mut listed_indexes) = (Vec::new(), Vec::new());
        for index in indexes {
            let mut index = index.clone();
            // Old servers include the namespace in an index specification.
            index.remove("ns");
            let name = index.get_str("name").unwrap_or_default().to_owned();
            if name == "_id_" || index.contains_key("clustered") {
                continue;
            }
            // `listIndexes` omits the simple collation, so make it explicit. Otherwise the index
            // would inherit the collection's default collation. The exception is the index that
            // `create` adds to a time series: on this server, unlike in MongoDB, it does inherit
            // the default.
            let is_simple = options.contains_key("collation")
                && !index.contains_key("collation")
                && collection.listed_index(&name).is_none();
            let simple = is_simple.then(|| doc! { "collation": { "locale": "simple" } });
            index.extend(simple.clone().unwrap_or_default());
            if let Err(error) = collection.create_index(&raw(&index)?) {
                unsupported.push(format!("the index {name}: {error}"));
                continue;
            }
            let listed = collection.listed_index(&name).map(Document::try_from);
            let mut listed = listed.and_then(Result::ok).unwrap_or_else(|| index.clone());
            listed.extend(simple.unwrap_or_default());
            listed_indexes.push(listed);
            accepted.push(index);
        }
        Ok(Supported {
            options,
            indexes: accepted,
            listed_indexes,
            search_indexes: accepted_search_indexes(&mut collection, search_indexes, unsupported)?,
        })
    }
}

fn accepted_search_indexes(
    collection: &mut DryRunCollection,
    indexes: &[Document],
    unsupported: &mut Vec<String>,
) -> Result<Vec<Document>, TransferError> {
    let mut accepted = Vec::new();
    for index in indexes {
        let name = index.get_str("name").unwrap_or_default();
        match collection.create_search_index(&raw(index)?) {
            Ok(()) => accepted.push(index.clone()),
            Err(error) => unsupported.push(format!("the search index {name}: {error}")),
        }
    }
    Ok(accepted)
}

pub(crate) fn raw(document: &Document) -> Result<RawDocumentBuf, TransferError> {
    RawDocumentBuf::try_from(document)
        .map_err(|error| TransferError::Failed(format!("invalid options or indexes: {error}")))
}
