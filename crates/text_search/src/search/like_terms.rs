//! Counts the terms of the documents of `moreLikeThis`. Only fields and terms that the index has are
//! kept, so the memory is bounded by the size of the index, whatever the request contains.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bson::RawDocumentBuf;

use super::corpus::Corpus;
use crate::definition::{Detail, FieldType, TextType};
use crate::index::{Leaf, each_leaf};
use crate::syntax::Result;
use crate::value::{Kind, Scalar};

/// Frequencies by path and term.
type Frequencies = BTreeMap<String, BTreeMap<String, Frequency>>;

pub(super) struct Frequency {
    pub count: usize,
    last_document: usize,
}

pub(super) fn count(corpus: &Corpus<'_>, documents: &[RawDocumentBuf]) -> Result<Frequencies> {
    let mut frequencies = Frequencies::new();
    for (number, document) in documents.iter().enumerate() {
        corpus.poll(document.as_bytes().len() * 8)?;
        let _ = each_leaf(corpus.definition, document, |path, leaf| {
            if let Leaf::Scalar(Scalar::String(text), FieldType::Text(variants)) = leaf
                && let Some(text_type) = variants.first().filter(|it| it.indexes(text))
            {
                count_text(corpus, number, path, text_type, text, &mut frequencies);
            }
            ControlFlow::Continue(())
        });
    }
    Ok(frequencies)
}

fn count_text(
    corpus: &Corpus<'_>,
    document: usize,
    path: &str,
    text_type: &TextType,
    text: &str,
    frequencies: &mut Frequencies,
) {
    let name = Kind::Text.field_name(path, "");
    let fields = Vec::from_iter(corpus.fields(&name).into_iter().flatten());
    if fields.is_empty() {
        return;
    }
    let is_indexed = |term: &str| {
        fields
            .iter()
            .any(|it| it.postings(term.as_bytes()).is_some())
    };
    let terms = frequencies.entry(path.to_owned()).or_default();
    text_type.analyzer.analyze(text, &mut |token| {
        if let Some(known) = terms.get_mut(token.term) {
            if text_type.detail != Detail::Documents || known.last_document != document {
                known.count += 1;
            }
            known.last_document = document;
        } else if is_indexed(token.term) {
            let first = Frequency {
                count: 1,
                last_document: document,
            };
            terms.insert(token.term.to_owned(), first);
        }
        ControlFlow::Continue(())
    });
}
