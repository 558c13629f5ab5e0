//! Captures MongoDB's oplog for `--oplog`, if a dump is not one snapshot. Replaying the writes that
//! happened during the dump then makes it consistent.

use bson::{RawDocumentBuf, Timestamp, rawdoc};

use super::catalog::{Collection, is_rejection};
use super::series_changes::SeriesChanges;
use crate::TransferError;
use crate::member::{Member, documents};

const DATABASE: &str = "local";
const COLLECTION: &str = "oplog.rs";

/// The time of the first entry that a dump which begins now needs.
#[derive(Clone, Copy)]
pub(super) struct Start(Timestamp);

impl Start {
    /// The inner error says why the oplog cannot be captured.
    pub fn now(member: &mut Member) -> Result<Result<Start, String>, TransferError> {
        let unfinished = rawdoc! {
            "find": "transactions",
            "filter": { "state": { "$in": ["prepared", "inProgress"] } },
            "sort": { "startOpTime": 1 },
            "limit": 1,
        };
        let newest = match edge(member, -1) {
            Ok(Some(time)) => time,
            Ok(None) => return Ok(Err("the source has none".to_owned())),
            Err(TransferError::Client(error)) if is_rejection(&error) => {
                return Ok(Err(error.to_string()));
            }
            Err(error) => return Err(error),
        };
        // The first entries of an unfinished transaction take effect with its last one.
        let oldest = match member.all("config", unfinished) {
            Err(TransferError::Client(error)) if is_rejection(&error) => {
                return Ok(Err(error.to_string()));
            }
            rows => rows?.pop(),
        };
        let began = |row: RawDocumentBuf| {
            row.get_document("startOpTime")
                .ok()?
                .get_timestamp("ts")
                .ok()
        };
        Ok(Ok(Start(
            oldest.and_then(began).map_or(newest, |it| it.min(newest)),
        )))
    }

    /// Covers the writes after a snapshot too, which lags if a majority does.
    pub fn not_after(self, snapshot: Option<Timestamp>) -> Start {
        Start(snapshot.map_or(self.0, |time| time.min(self.0)))
    }

    /// Passes the entries from this time until now to `take`. Fails if they cannot be replayed on a
    /// dump of `collections`.
    pub fn copy(
        self,
        member: &mut Member,
        collections: &[Collection],
        mut take: impl FnMut(&[u8]) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        let end = member.with_retries(|it| edge(it, -1))?.unwrap_or(self.0);
        // Without `oplogReplay`, MongoDB before 4.4 would scan the whole oplog.
        let find = rawdoc! {
            "find": COLLECTION,
            "filter": { "ts": { "$gte": self.0, "$lte": end } },
            "oplogReplay": true,
        };
        let open = |member: &mut Member| member.open(DATABASE, find.clone());
        let results = member.with_retries(open)?;
        let mut changes = SeriesChanges::new(collections);
        member.drain_reopening(results, open, |batch| {
            let mut rest = batch;
            for entry in documents(batch) {
                let Some(series) = changes.unreplayable(entry) else {
                    continue;
                };
                if entry.get_timestamp("ts").is_ok_and(|time| time > self.0) {
                    return Err(TransferError::Failed(format!(
                        "the time series {series} changed during the dump, which --oplog cannot \
                         capture; stop its writers and TTL deletion, or use MongoDB's mongodump"
                    )));
                }
                // The first entry was applied before the dump began.
                rest = &rest[entry.as_bytes().len()..];
            }
            if rest.is_empty() { Ok(()) } else { take(rest) }
        })?;
        match member.with_retries(|it| edge(it, 1))? {
            Some(oldest) if oldest <= self.0 => Ok(()),
            _ => Err(TransferError::Failed(
                "the source's oplog no longer reaches back to the start of the dump; enlarge it \
                 (replSetResizeOplog), and run the dump again"
                    .to_owned(),
            )),
        }
    }
}

/// The time of the oldest entry, or of the newest if `direction` is -1.
fn edge(member: &mut Member, direction: i32) -> Result<Option<Timestamp>, TransferError> {
    let find = rawdoc! {
        "find": COLLECTION,
        "sort": { "$natural": direction },
        "projection": { "ts": 1 },
        "limit": 1,
    };
    let entry = member.all(DATABASE, find)?.pop();
    Ok(entry.and_then(|it| it.get_timestamp("ts").ok()))
}
