//! The requests of each workload, built once per connection.

use bson::raw::cstr;
use bson::{RawDocumentBuf, rawdoc};
use client::message::Sequence;
use load_generator::Template;
use splitmix::Random;

use super::{BenchArgs, Workload};

pub(super) const ID_MARK: i64 = 0x5c93_17e8_d4ab_6207;

/// An insert of `count` documents.
fn insert(args: &BenchArgs, session: &RawDocumentBuf, count: usize) -> Template {
    let body = rawdoc! {
        "insert": args.collection.as_str(), "ordered": true, "lsid": session.clone(), "txnNumber": Template::NUMBER,
        "$db": args.db.as_str(),
    };
    let documents = vec![document(ID_MARK, args.document_bytes as usize); count];
    template(&body, Some(("documents", &documents)))
}

/// An increment of one document's counter.
fn update(args: &BenchArgs, session: &RawDocumentBuf) -> Template {
    let body = rawdoc! {
        "update": args.collection.as_str(), "ordered": true, "lsid": session.clone(), "txnNumber": Template::NUMBER,
        "$db": args.db.as_str(),
    };
    let update = rawdoc! { "q": { "_id": ID_MARK }, "u": { "$inc": { "n": 1 } } };
    template(&body, Some(("updates", &[update])))
}

/// One statement per document of a batch, each filtering on the `--by` field.
fn bulk(args: &BenchArgs, session: &RawDocumentBuf) -> Template {
    let (mut body, field) = match args.workload {
        Workload::BulkDelete => (rawdoc! { "delete": args.collection.as_str() }, "deletes"),
        _ => (rawdoc! { "update": args.collection.as_str() }, "updates"),
    };
    body.append(cstr!("ordered"), false);
    body.append(cstr!("lsid"), session.clone());
    body.append(cstr!("txnNumber"), Template::NUMBER);
    body.append(cstr!("$db"), args.db.as_str());
    let filter = match args.by.as_str() {
        "_id" => rawdoc! { "_id": ID_MARK },
        _ => rawdoc! { "k": ID_MARK },
    };
    let statement = match args.workload {
        Workload::BulkDelete => rawdoc! { "q": filter, "limit": 1 },
        Workload::BulkUpsert => {
            let text = document(0, args.document_bytes as usize);
            let text = text.get_str("text").unwrap_or_default();
            rawdoc! { "q": filter, "u": { "$set": { "text": text } }, "upsert": true }
        }
        _ => rawdoc! { "q": filter, "u": { "$inc": { "n": 1 } } },
    };
    let statements = vec![statement; args.batch as usize];
    template(&body, Some((field, &statements)))
}

/// A read of one document by its id.
fn read(args: &BenchArgs, session: &RawDocumentBuf) -> Template {
    let mut body = rawdoc! {
        "find": args.collection.as_str(), "filter": { "_id": ID_MARK }, "limit": 1, "singleBatch": true,
        "lsid": session.clone(), "$db": args.db.as_str(),
    };
    if let Some(level) = args.read_concern.as_deref() {
        body.append(cstr!("readConcern"), rawdoc! { "level": level });
    }
    template(&body, None)
}

pub(super) fn template(body: &RawDocumentBuf, sequence: Option<Sequence<'_>>) -> Template {
    Template::new(body, sequence, &ID_MARK.to_le_bytes())
}

/// Patches the template for one operation: sets its `txnNumber` to `number`, and gives its
/// documents consecutive ids from `first_id`.
pub(super) fn fill(message: &mut Template, number: i64, first_id: i64) -> &[u8] {
    message.set_number(number);
    for (which, id) in (0..message.ids()).zip(first_id..) {
        message.set_id(which, &id.to_le_bytes());
    }
    message.bytes()
}

/// The request templates of the workload, which a connection sends in rotation.
pub(super) fn messages(args: &BenchArgs, session: &RawDocumentBuf) -> Vec<Template> {
    match args.workload {
        Workload::Insert => vec![insert(args, session, 1)],
        Workload::InsertMany => vec![insert(args, session, args.batch as usize)],
        Workload::Read => vec![read(args, session)],
        // The transaction workload sends this update between its transactions, on the same session,
        // as a driver would.
        Workload::Update | Workload::Transaction => {
            vec![update(args, session)]
        }
        Workload::BulkUpdate | Workload::BulkUpsert | Workload::BulkDelete => {
            vec![bulk(args, session)]
        }
        Workload::Mixed => vec![read(args, session), update(args, session)],
    }
}

/// A document of about `bytes` bytes: an id, a counter and random text that resists compression.
pub(super) fn document(id: i64, bytes: usize) -> RawDocumentBuf {
    let bare = rawdoc! { "_id": id, "n": 0, "text": "" };
    let mut random = Random::new(7);
    let text: String = (bare.as_bytes().len()..bytes)
        .map(|_| char::from(b'a' + u8::try_from(random.below(26)).unwrap_or(0)))
        .collect();
    rawdoc! { "_id": id, "n": 0, "text": text }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BenchArgs;
    use clap::Parser;
    use load_generator::{find_all, new_session};

    fn places(bytes: &[u8], number: i64) -> Vec<usize> {
        find_all(bytes, &number.to_le_bytes())
    }

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        args: BenchArgs,
    }

    fn args(flags: &[&str]) -> BenchArgs {
        Flags::try_parse_from(["bench"].iter().chain(flags))
            .expect("sound flags")
            .args
    }

    #[test]
    fn documents_have_the_size_asked_for() {
        for bytes in [64, 256, 5000] {
            assert_eq!(document(5, bytes).as_bytes().len(), bytes);
        }
    }

    #[test]
    fn transaction_numbers_and_ids_are_patched_in_place() {
        let mut messages = messages(
            &args(&["--workload", "insertMany", "--batch", "3"]),
            &new_session(),
        );
        assert_eq!(messages[0].ids(), 3);
        let bytes = fill(&mut messages[0], 77, 1000).to_vec();
        assert_eq!(bytes[4..8], 77_i32.to_le_bytes());
        for number in [77_i64, 1000, 1001, 1002] {
            assert_eq!(places(&bytes[8..], number).len(), 1, "{number}");
        }
        assert!(places(&bytes, Template::NUMBER).is_empty() && places(&bytes, ID_MARK).is_empty());
        assert_eq!(messages[0].bytes(), bytes);
    }

    #[test]
    fn bulk_workloads_have_one_filter_per_document() {
        for workload in ["bulkUpdate", "bulkUpsert", "bulkDelete"] {
            let flags = ["--workload", workload, "--by", "k", "--batch", "4"];
            let mut messages = messages(&args(&flags), &new_session());
            assert_eq!(messages[0].ids(), 4, "{workload}");
            assert_eq!(places(fill(&mut messages[0], 7, 500), 503).len(), 1);
        }
    }

    #[test]
    fn a_mixed_load_alternates_between_reading_and_updating() {
        let messages = messages(&args(&["--workload", "mixed"]), &new_session());
        assert_eq!(
            messages.iter().map(Template::writes).collect::<Vec<_>>(),
            [false, true]
        );
    }

    #[test]
    fn duration_and_operations_exclude_each_other() {
        assert!(Flags::try_parse_from(["bench", "--duration", "1", "--operations", "5"]).is_err());
    }
}
