//! Change events, reduced to the document or collection that they invalidate, and positions in the
//! change stream.

use bson::raw::{RawBsonRef, cstr};
use bson::{RawArrayBuf, RawDocument, RawDocumentBuf, Timestamp, rawdoc};
use document::validate::{NESTING_MAX, well_formed};
use state_machine::Namespace;

use crate::Result;

/// A cluster time of the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Time(pub u64);

impl Time {
    pub fn seconds(self) -> u32 {
        (self.0 >> 32) as u32
    }

    pub fn previous(self) -> Time {
        Time(self.0.saturating_sub(1))
    }

    /// Extracts the time from a resume token, which starts with the type byte 0x82 and the time as
    /// 16 hexadecimal digits.
    pub fn of_token(token: &RawDocument) -> Option<Time> {
        let digits = token.get_str("_data").ok()?.strip_prefix("82")?.get(..16)?;
        u64::from_str_radix(digits, 16).ok().map(Time)
    }
}

impl From<Timestamp> for Time {
    fn from(time: Timestamp) -> Time {
        Time(u64::from(time.time) << 32 | u64::from(time.increment))
    }
}

impl From<Time> for Timestamp {
    fn from(time: Time) -> Timestamp {
        Timestamp {
            time: time.seconds(),
            increment: time.0 as u32,
        }
    }
}

/// Where a change stream starts.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Position {
    /// Start with the first event at or after this time.
    At(Time),
    /// Start after this resume token.
    After(RawDocumentBuf),
}

/// An `_id`, compared by its bytes: `1` and `1.0` differ, although a server treats them as equal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Id(Vec<u8>);

impl Id {
    /// The document's `_id`; `None` if it is missing, as a time series measurement's may be, or has
    /// invalid UTF-8.
    pub fn of(document: &RawDocument) -> Option<Id> {
        let mut key = RawDocumentBuf::new();
        key.append(cstr!("_id"), document.get("_id").ok()??);
        well_formed(&key, NESTING_MAX).ok()?;
        Some(Id(key.into_bytes()))
    }

    pub fn value(&self) -> RawBsonRef<'_> {
        let key = RawDocument::from_bytes(&self.0).ok();
        let value = key.and_then(|key| key.get("_id").ok().flatten());
        value.expect("`of` wrote the field")
    }

    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// The filter that matches this `_id`. It needs no `$eq`, because a stored `_id` is never a
    /// regular expression or an operator.
    pub fn equals(&self) -> RawDocumentBuf {
        RawDocumentBuf::from_bytes(self.0.clone()).expect("`of` wrote a document")
    }

    /// The filter that matches any of `ids`.
    pub fn filter<'a>(ids: impl IntoIterator<Item = &'a Id>) -> RawDocumentBuf {
        let values: RawArrayBuf = document::raw::array_of(ids.into_iter().map(Id::value));
        rawdoc! { "_id": { "$in": values } }
    }
}

impl std::fmt::Display for Id {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            formatter,
            "_id {:.200}",
            document::display::value(self.value())
        )
    }
}

/// One change stream event.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub token: RawDocumentBuf,
    /// The event's cluster time, which all events of a transaction share.
    pub time: Time,
    /// The affected namespace. Its collection name is empty for an event about a database.
    pub namespace: Namespace,
    pub kind: Kind,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Kind {
    Insert(Id),
    /// An update or a replacement.
    Update(Id),
    Delete(Id),
    /// A new collection or view. `uuid` is `None` for views and time series.
    Create {
        uuid: Option<Vec<u8>>,
    },
    Drop,
    Rename {
        to: Namespace,
    },
    DropDatabase,
    /// Any other event: options or indexes may have changed.
    Modify,
}

impl Change {
    /// The stage that reduces an event to the fields that `parse` reads, which bounds its size.
    pub fn projection() -> RawDocumentBuf {
        rawdoc! { "$project": {
            "operationType": 1, "clusterTime": 1, "ns": 1, "to": 1, "documentKey": 1,
            "collectionUUID": 1,
        } }
    }

    pub fn parse(event: &RawDocument) -> Result<Change> {
        // A malformed `_id` is not an error here, because the error would recur on every resume,
        // even after the document is deleted or excluded. The target cannot hold such a document,
        // and the cut-over's comparison detects that it is missing.
        let id = event.get_document("documentKey").ok().and_then(Id::of);
        let namespace = |field: &str| {
            let names = event.get_document(field).ok();
            let name = |part: &str| names.and_then(|it| it.get_str(part).ok());
            Namespace::new(name("db").unwrap_or(""), name("coll").unwrap_or(""))
        };
        let uuid = event.get_binary("collectionUUID").ok();
        let kind = match event.get_str("operationType")? {
            "insert" => id.map_or(Kind::Modify, Kind::Insert),
            "update" | "replace" => id.map_or(Kind::Modify, Kind::Update),
            "delete" => id.map_or(Kind::Modify, Kind::Delete),
            "create" => Kind::Create {
                uuid: uuid.map(|uuid| uuid.bytes.to_vec()),
            },
            "drop" => Kind::Drop,
            "rename" => Kind::Rename {
                to: namespace("to"),
            },
            "dropDatabase" => Kind::DropDatabase,
            _ => Kind::Modify,
        };
        Ok(Change {
            token: event.get_document("_id")?.to_owned(),
            time: event.get_timestamp("clusterTime")?.into(),
            namespace: namespace("ns"),
            kind,
        })
    }

    pub fn id(&self) -> Option<&Id> {
        match &self.kind {
            Kind::Insert(id) | Kind::Update(id) | Kind::Delete(id) => Some(id),
            _ => None,
        }
    }

    /// Whether the event drops or renames collections. Such a *barrier* is applied in a batch of
    /// its own.
    pub fn is_barrier(&self) -> bool {
        matches!(
            self.kind,
            Kind::Drop | Kind::Rename { .. } | Kind::DropDatabase
        )
    }
}
