//! Splits another server's collection options and indexes into those that this server accepts and
//! those that it rejects, by a dry run of the server's own validation. Old definitions are first
//! converted, as `crate::legacy` describes.

use bson::{Document, RawDocumentBuf, doc};
use requests::DryRunCollection;
use state_machine::Namespace;

use crate::TransferError;
use crate::legacy::{convert_index, convert_options, is_id_index, is_same_index};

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
    /// One sentence for each conversion of an old definition, without the collection's name.
    pub notices: Vec<String>,
}

impl Supported {
    /// Returns the accepted part, and adds a reason to `unsupported` for each rejected option and
    /// index. Fails if the namespace cannot be created at all, such as a view with an unsupported
    /// stage.
    pub fn part_of(
        namespace: &Namespace,
        options: Document,
        indexes: &[Document],
        search_indexes: &[Document],
        unsupported: &mut Vec<String>,
    ) -> Result<Supported, TransferError> {
        let converted = convert_options(&options);
        let (options, mut collection) =
            accepted_options(namespace, converted.current, unsupported)?;
        let mut supported = Supported {
            options,
            indexes: Vec::new(),
            listed_indexes: Vec::new(),
            search_indexes: Vec::new(),
            notices: converted.notices,
        };
        for index in indexes.iter().filter(|index| !is_id_index(index)) {
            let converted = convert_index(index);
            supported.notices.extend(converted.notices);
            if let Some(index) = converted.current {
                supported.add_index(&mut collection, index, unsupported)?;
            }
        }
        supported.search_indexes =
            accepted_search_indexes(&mut collection, search_indexes, unsupported)?;
        Ok(supported)
    }

    fn add_index(
        &mut self,
        collection: &mut DryRunCollection,
        mut index: Document,
        unsupported: &mut Vec<String>,
    ) -> Result<(), TransferError> {
        let name = index.get_str("name").unwrap_or_default().to_owned();
        // `listIndexes` omits the simple collation, so make it explicit. Otherwise the index would
        // inherit the collection's default collation. The exception is the index that `create` adds
        // to a time series: on this server, unlike in MongoDB, it does inherit the default.
        let is_simple = self.options.contains_key("collation")
            && !index.contains_key("collation")
            && collection.listed_index(&name).is_none();
        let simple = is_simple.then(|| doc! { "collation": { "locale": "simple" } });
        index.extend(simple.clone().unwrap_or_default());
        if let Err(error) = collection.create_index(&raw(&index)?) {
            // The keys `{a: true}` and `{a: 1}` of an old server are equal after the conversion.
            if let Some(same) = self.indexes.iter().find(|it| is_same_index(it, &index)) {
                let same = same.get_str("name").unwrap_or_default();
                self.notices.push(format!(
                    "the index {name} is omitted: it is the same as the index {same}"
                ));
            } else if index.get_bool("unique").is_ok_and(|is_unique| is_unique) {
                unsupported.push(format!("the unique index {name}: {error}"));
            } else {
                unsupported.push(format!("the index {name}: {error}"));
            }
            return Ok(());
        }
        let listed = collection.listed_index(&name).map(Document::try_from);
        let mut listed = listed.and_then(Result::ok).unwrap_or_else(|| index.clone());
        listed.extend(simple.unwrap_or_default());
        self.listed_indexes.push(listed);
        self.indexes.push(index);
        Ok(())
    }
}

/// The accepted options, and a collection that was created with them.
fn accepted_options(
    namespace: &Namespace,
    mut options: Document,
    unsupported: &mut Vec<String>,
) -> Result<(Document, DryRunCollection), TransferError> {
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
    let collection = create(&options)?;
    Ok((options, collection))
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
