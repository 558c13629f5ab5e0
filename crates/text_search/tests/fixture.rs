//! An index together with its documents and their keys.

use std::sync::Arc;

use bson::{RawDocument, RawDocumentBuf};
use document::{DocumentError, key_encoding, raw};
use text_search::{Definition, Index, Part, Query, Results, Stage, Wanted, search};

pub const EVERYTHING: Wanted = Wanted {
    hits: None,
    meta: true,
    sequence_tokens: true,
};

pub struct Fixture {
    pub definition: Arc<Definition>,
    pub index: Index,
    pub documents: Vec<RawDocumentBuf>,
    pub keys: Vec<Vec<u8>>,
    pub masked: Vec<u32>,
}

impl Fixture {
    pub fn new(
        definition: &RawDocument,
        documents: impl IntoIterator<Item = RawDocumentBuf>,
    ) -> Fixture {
        let definition = Arc::new(Definition::parse(definition).expect("the definition is valid"));
        let index = Index::new(definition.clone());
        let mut fixture = Fixture {
            definition,
            index,
            documents: Vec::new(),
            keys: Vec::new(),
            masked: Vec::new(),
        };
        for document in documents {
            fixture.add(document);
        }
        fixture
    }

    pub fn add(&mut self, document: RawDocumentBuf) -> u32 {
        self.index.insert(self.index.prepare(&document));
        self.keys.push(key_encoding::id_key(
            raw::field(&document, "_id").expect("it has an _id"),
        ));
        self.documents.push(document);
        self.keys.len() as u32 - 1
    }

    pub fn id(&self, number: u32) -> i32 {
        self.documents[number as usize]
            .get_i32("_id")
            .expect("ids are integers")
    }

    pub fn search(&self, specification: &RawDocument) -> Result<Results, DocumentError> {
        search_all(
            std::slice::from_ref(self),
            specification,
            EVERYTHING,
            &|| false,
        )
    }

    pub fn ids(&self, specification: &RawDocument) -> Vec<i32> {
        let results = self
            .search(specification)
            .unwrap_or_else(|error| panic!("{error}"));
        results.hits.iter().map(|hit| self.id(hit.number)).collect()
    }
}

pub fn search_all(
    fixtures: &[Fixture],
    specification: &RawDocument,
    wanted: Wanted,
    stop: &dyn Fn() -> bool,
) -> Result<Results, DocumentError> {
    let query = Query::parse(Stage::Search, specification)?;
    let keys: Vec<_> = fixtures
        .iter()
        .map(|it| move |number: u32| &it.keys[number as usize][..])
        .collect();
    let documents: Vec<_> = fixtures
        .iter()
        .map(|it| move |number: u32| it.documents.get(number as usize).cloned())
        .collect();
    let parts = fixtures.iter().zip(&keys).zip(&documents);
    let parts = parts.map(|((it, key), document)| Part {
        index: &it.index,
        masked: &it.masked,
        key,
        document,
    });
    search(&query, &parts.collect::<Vec<_>>(), wanted, stop)
}
