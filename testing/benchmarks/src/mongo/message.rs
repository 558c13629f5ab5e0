//! The requests of the benchmarks, built once per client.

use bson::oid::ObjectId;
use bson::raw::{RawDocumentBuf, cstr};
use bson::spec::BinarySubtype;
use bson::{Binary, rawdoc};
use client::message::Sequence;
use load_generator::Template;

use crate::load::{Id, VALUE_BYTES};

pub(crate) const DATABASE: &str = "compare";

const ID_MARK: Id = *b"mark-of-id\xfe\xff";
const VALUE_MARK: [u8; VALUE_BYTES] = [0xa5; VALUE_BYTES];

/// Builds the requests of one client's session.
pub(super) struct Requests<'a> {
    pub collection: &'a str,
    pub session: RawDocumentBuf,
    pub cluster_time: Option<RawDocumentBuf>,
}

impl Requests<'_> {
    /// A retryable insert of `count` documents, `{_id: ObjectId, v: 256 bytes}`.
    pub(super) fn insert(&self, count: usize) -> Template {
        let body = rawdoc! { "insert": self.collection };
        self.write(body, ("documents", &vec![document(); count.max(1)]))
    }

    /// A read of one document by `_id`, as `findOne` sends it: the default read concern, which is linearizable here.
    pub(super) fn find(&self) -> Template {
        let body = rawdoc! {
            "find": self.collection, "filter": filter(), "limit": 1, "singleBatch": true,
            "$db": DATABASE, "lsid": self.session.clone(),
        };
        self.template(body, None)
    }

    /// A retryable replacement of one document by its `_id`: two ids to write over.
    pub(super) fn replace(&self) -> Template {
        let update = rawdoc! { "q": filter(), "u": document() };
        self.write(
            rawdoc! { "update": self.collection },
            ("updates", &[update]),
        )
    }

    /// A retryable deletion of one document by its `_id`.
    pub(super) fn delete(&self) -> Template {
        let deletion = rawdoc! { "q": filter(), "limit": 1 };
        self.write(
            rawdoc! { "delete": self.collection },
            ("deletes", &[deletion]),
        )
    }

    fn write(&self, mut body: RawDocumentBuf, statements: Sequence<'_>) -> Template {
        body.append(cstr!("ordered"), true);
        body.append(cstr!("$db"), DATABASE);
        body.append(cstr!("lsid"), self.session.clone());
        body.append(cstr!("txnNumber"), Template::NUMBER);
        self.template(body, Some(statements))
    }

    fn template(&self, mut body: RawDocumentBuf, sequence: Option<Sequence<'_>>) -> Template {
        if let Some(time) = &self.cluster_time {
            body.append(cstr!("$clusterTime"), time.clone());
        }
        Template::new(&body, sequence, &ID_MARK).with_values(&VALUE_MARK)
    }
}

fn filter() -> RawDocumentBuf {
    rawdoc! { "_id": ObjectId::from_bytes(ID_MARK) }
}

fn document() -> RawDocumentBuf {
    let value = Binary {
        subtype: BinarySubtype::Generic,
        bytes: VALUE_MARK.to_vec(),
    };
    rawdoc! { "_id": ObjectId::from_bytes(ID_MARK), "v": value }
}
