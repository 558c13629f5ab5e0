//! The reference database: maps of documents, which every query scans. A clone shares its
//! collections until they change, so that the state after each commit can be kept.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bson::oid::ObjectId;
use bson::{Bson, Document, RawBson, RawBsonRef, RawDocument, RawDocumentBuf, doc};
use document::order;
use query_language::filter::Filter;
use query_language::sort::SortSpec;

/// An `_id`: a generated statement gives a number, and the server an `ObjectId`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Id {
    Number(i32),
    Generated(ObjectId),
}

/// A version of a document. Its address tells it from an equal version that was written later.
pub(super) type Row = Rc<RawDocumentBuf>;

#[derive(Clone, Default)]
pub(super) struct State(BTreeMap<String, Rc<Collection>>);

#[derive(Clone, Default)]
pub(super) struct Collection {
    pub rows: BTreeMap<Id, Row>,
    /// Those that are ready, by name.
    pub indexes: BTreeMap<String, Rc<Index>>,
    /// The names that it had before it was renamed.
    pub former_names: BTreeSet<String>,
}

/// The properties of an index that results depend on.
pub(super) struct Index {
    pub name: String,
    pub is_text: bool,
    /// The fields of a unique index, which are top-level ones; empty for any other.
    unique_fields: Vec<String>,
    is_sparse: bool,
    partial: Option<Filter>,
}

/// A filter and a sort, parsed.
pub(super) struct Query {
    pub filter: Filter,
    sort: Option<SortSpec>,
    pub needs_text_index: bool,
}

pub(super) fn raw(document: &Document) -> RawDocumentBuf {
    RawDocumentBuf::try_from(document).expect("field names have no zero bytes")
}

pub(super) fn parsed(document: &RawDocument) -> Document {
    Document::try_from(document).expect("the model holds valid documents")
}

impl Id {
    pub fn new(id: &Bson) -> Result<Id, String> {
        match id {
            Bson::Int32(number) => Ok(Id::Number(*number)),
            Bson::ObjectId(id) => Ok(Id::Generated(*id)),
            other => Err(format!("no statement uses the _id {other}")),
        }
    }

    pub fn of(document: &RawDocument) -> Result<Id, String> {
        match document.get("_id") {
            Ok(Some(RawBsonRef::Int32(number))) => Ok(Id::Number(number)),
            Ok(Some(RawBsonRef::ObjectId(id))) => Ok(Id::Generated(id)),
            other => Err(format!("no statement uses the _id {other:?}")),
        }
    }

    pub fn value(self) -> Bson {
        match self {
            Id::Number(number) => number.into(),
            Id::Generated(id) => id.into(),
        }
    }
}

impl State {
    /// A missing collection is an empty one.
    pub fn collection(&self, name: &str) -> Rc<Collection> {
        self.0.get(name).cloned().unwrap_or_default()
    }

    pub fn collection_mut(&mut self, name: &str) -> &mut Collection {
        Rc::make_mut(self.0.entry(name.to_owned()).or_default())
    }

    pub fn collections(&self) -> impl Iterator<Item = (&String, &Collection)> {
        self.0.iter().map(|(name, it)| (name, &**it))
    }

    pub fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub fn rename(&mut self, from: &str, to: &str) {
        let moved = self.0.remove(from).unwrap_or_default();
        self.0.insert(to.to_owned(), moved);
        let names = &mut self.collection_mut(to).former_names;
        names.insert(from.to_owned());
    }
}

impl Collection {
    /// All matches with their sort keys, in order. Without a sort all keys are equal.
    pub fn matches(&self, query: &Query) -> Vec<(Vec<u8>, Id)> {
        let matches = self.rows.iter().filter(|(_, row)| query.matches(row));
        let mut ranked: Vec<_> = matches.map(|(id, row)| (query.rank(row), *id)).collect();
        ranked.sort();
        ranked
    }

    /// The matches that tie for first place.
    pub fn first_matches(&self, query: &Query) -> Vec<Id> {
        let matches = self.matches(query);
        let first = matches.iter().take_while(|(key, _)| *key == matches[0].0);
        first.map(|(_, id)| *id).collect()
    }

    /// Whether a document other than `id` has one of the keys of `row` in a unique index.
    pub fn collides(&self, index: &Index, id: Id, row: &RawDocument) -> bool {
        let keys = index.unique_keys(row);
        let is_taken = |key: &Vec<RawBsonRef<'_>>| {
            let is_equal = |own: &Vec<RawBsonRef<'_>>| {
                let mut fields = own.iter().zip(key);
                fields.all(|(own, other)| order::compare(*own, *other).is_eq())
            };
            keys.iter().any(is_equal)
        };
        let mut others = self.rows.iter().filter(|(other, _)| **other != id);
        !keys.is_empty() && others.any(|(_, other)| index.unique_keys(other).iter().any(is_taken))
    }

    /// Fails if a stored document violates a unique index that is ready, other than those in `except`.
    pub fn check_unique(&self, id: Id, except: &[&str]) -> Result<(), String> {
        let Some(row) = self.rows.get(&id) else {
            return Ok(());
        };
        let mut indexes = self
            .indexes
            .values()
            .filter(|it| !except.contains(&it.name.as_str()));
        match indexes.find(|it| self.collides(it, id, row)) {
            Some(index) => Err(format!(
                "{} violates the unique index {}",
                parsed(row),
                index.name
            )),
            None => Ok(()),
        }
    }
}

impl Index {
    pub fn new(spec: &Document) -> Index {
        let key = spec.get_document("key").expect("an index has a key");
        let is_set = |option| spec.get_bool(option).unwrap_or(false);
        let partial = spec.get_document("partialFilterExpression").ok();
        Index {
            name: spec.get_str("name").expect("it has a name").to_owned(),
            is_text: key.values().any(|kind| kind.as_str() == Some("text")),
            unique_fields: key.keys().filter(|_| is_set("unique")).cloned().collect(),
            is_sparse: is_set("sparse"),
            partial: partial.map(|filter| Query::new(filter, None).filter),
        }
    }

    fn unique_keys<'a>(&self, row: &'a RawDocument) -> Vec<Vec<RawBsonRef<'a>>> {
        let value = |field: &String| row.get(field).ok().flatten();
        let is_left_out = self.unique_fields.is_empty()
            || self.is_sparse && self.unique_fields.iter().all(|it| value(it).is_none())
            || self.partial.as_ref().is_some_and(|it| !it.matches(row));
        if is_left_out {
            return Vec::new();
        }
        let mut keys = vec![Vec::new()];
        for field in &self.unique_fields {
            let mut values = elements(value(field).unwrap_or(RawBsonRef::Null));
            if values.is_empty() {
                values.push(RawBsonRef::Undefined);
            }
            let extended = keys.iter().flat_map(|key: &Vec<RawBsonRef<'a>>| {
                values.iter().map(|value| [&key[..], &[*value]].concat())
            });
            keys = extended.collect();
        }
        keys
    }
}

/// The elements of an array, or any other value by itself.
pub(super) fn elements(value: RawBsonRef<'_>) -> Vec<RawBsonRef<'_>> {
    match value {
        RawBsonRef::Array(array) => array.into_iter().flatten().collect(),
        other => vec![other],
    }
}

pub(super) fn raw_value(value: &Bson) -> RawBson {
    RawBson::try_from(value.clone()).expect("field names have no zero bytes")
}

impl Query {
    pub fn new(filter: &Document, sort: Option<&Document>) -> Query {
        let mut filter = filter.clone();
        // Text indexes are on `s`, and a search is for one word that has no other forms.
        let text = filter.remove("$text");
        if let Some(Bson::Document(text)) = &text {
            let word = text.get_str("$search").expect("a search has a word");
            filter.insert("s", doc! { "$regex": word });
        }
        let sort = sort.map(|sort| SortSpec::parse(&raw(sort)).expect("the sort is valid"));
        Query {
            filter: Filter::parse(&raw(&filter)).expect("the filter is valid"),
            sort,
            needs_text_index: text.is_some(),
        }
    }

    pub fn matches(&self, row: &RawDocument) -> bool {
        self.filter.matches(row)
    }

    pub fn rank(&self, row: &RawDocument) -> Vec<u8> {
        let key = |sort: &SortSpec| sort.key(row).expect("no sort has parallel arrays");
        self.sort.as_ref().map(key).unwrap_or_default()
    }
}
