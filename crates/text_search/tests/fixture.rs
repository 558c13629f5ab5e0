//! A segment together with its documents.

use std::sync::Arc;

use bson::{RawDocument, RawDocumentBuf};
use document::{DocumentError, key_encoding, raw};
use search_segments::{Builder, Part, Segment};
use text_search::{Definition, Query, Results, Source, Stage, Synonyms, Wanted, search};

pub const EVERYTHING: Wanted = Wanted {
    hits: None,
    meta: true,
    sequence_tokens: true,
};

pub struct Fixture {
    pub definition: Arc<Definition>,
    pub part: Part,
    pub documents: Vec<RawDocumentBuf>,
    pub synonyms: Vec<(&'static str, Arc<Synonyms>)>,
}

pub fn key(document: &RawDocument) -> Vec<u8> {
    key_encoding::id_key(raw::field(document, "_id").expect("it has an _id"))
}

pub fn part(bytes: Vec<u8>) -> Part {
    Part::new(Segment::in_memory(bytes).expect("it is valid"))
}

impl Fixture {
    pub fn new(
        definition: &RawDocument,
        documents: impl IntoIterator<Item = RawDocumentBuf>,
    ) -> Fixture {
        let definition = Arc::new(Definition::parse(definition).expect("the definition is valid"));
        let (documents, mut builder) = (Vec::from_iter(documents), Builder::default());
        for document in &documents {
            assert!(definition.add_fields(&mut builder, document, usize::MAX));
            builder.end_document(&key(document), 0);
        }
        let mut bytes = Vec::new();
        builder.finish(&mut bytes).expect("it is in memory");
        let part = part(bytes);
        Fixture {
            definition,
            part,
            documents,
            synonyms: Vec::new(),
        }
    }

    pub fn remove(&mut self, at: usize) {
        let found = self.part.find(&key(&self.documents[at]));
        self.part.remove(&found.expect("it is indexed"));
    }

    /// The position in `documents` of the row `number`.
    pub fn position(&self, number: u32) -> usize {
        if self.part.segment().rows() as usize == self.documents.len() {
            return number as usize;
        }
        let mut before = 0;
        self.part
            .segment()
            .keys()
            .each_row(0..number, |_, _, _| before += 1);
        before
    }

    pub fn id(&self, number: u32) -> i32 {
        self.documents[self.position(number)]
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
    let document = |wanted: &[u8]| {
        let fixture = fixtures.iter().find(|it| it.part.find(wanted).is_some())?;
        fixture
            .documents
            .iter()
            .find(|it| key(it) == wanted)
            .cloned()
    };
    let source = Source {
        definition: &fixtures[0].definition,
        parts: &Vec::from_iter(fixtures.iter().map(|it| it.part.clone())),
        document: &document,
        synonyms: &fixtures[0].synonyms,
        nearest: &[],
        reads: &|_| {},
        stop,
    };
    search(&query, &source, wanted, None)
}
