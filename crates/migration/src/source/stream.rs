//! Reads the source's change stream, and determines for each batch the cluster time up to which all
//! events have been received.

use std::time::{Duration, Instant};

use bson::raw::cstr;
use bson::{Timestamp, rawdoc};

use super::driver::{Cursor, documents};
use super::{Deployment, EXPANDED_EVENTS_WIRE_VERSION, Topology};
use crate::Result;
use crate::change::{Change, Position, Time};
use crate::endpoints::{Polled, Source, Stream};

/// How long the stream must be idle before it is checked for a stall. This limits how often an idle
/// source is asked for its cluster time.
const IDLE_BEFORE_STALL_CHECK: Duration = Duration::from_secs(2);

/// How long a poll waits for events. The last transaction of a burst is known to be complete only
/// after an empty poll, so this wait delays it.
const AWAIT_TIME: Duration = Duration::from_millis(200);

pub(super) struct ChangeStream<'a> {
    source: &'a Deployment<'a>,
    position: Position,
    cursor: Option<Cursor>,
    complete_until: Time,
    /// The time spent in polls since `complete_until` last advanced, while the source was ahead.
    stalled: Duration,
}

/// An empty stream for a source that cannot be followed.
pub(super) struct NoChanges;

impl<'a> ChangeStream<'a> {
    pub fn new(source: &'a Deployment<'a>, position: Position) -> Self {
        ChangeStream {
            source,
            position,
            cursor: None,
            complete_until: Time::default(),
            stalled: Duration::ZERO,
        }
    }

    fn open(&self) -> Cursor {
        // `startAfter`, unlike `resumeAfter`, can resume after the watched database was dropped.
        let mut stage = match &self.position {
            Position::At(time) => rawdoc! { "startAtOperationTime": Timestamp::from(*time) },
            Position::After(token) => rawdoc! { "startAfter": token.clone() },
        };
        if self.source.wire_version >= EXPANDED_EVENTS_WIRE_VERSION {
            stage.append(cstr!("showExpandedEvents"), true);
        }
        let database = self.source.only_database();
        if database.is_none() {
            stage.append(cstr!("allChangesForCluster"), true);
        }
        let command = rawdoc! {
            "aggregate": 1,
            "pipeline": [{ "$changeStream": stage }, Change::projection()],
            "cursor": {},
        };
        self.source
            .driver
            .cursor(database.unwrap_or("admin"), command, Some(AWAIT_TIME))
    }
}

impl Stream for ChangeStream<'_> {
    fn poll(&mut self) -> Result<Polled> {
        let started = Instant::now();
        let (batch, is_first) = loop {
            let is_first = self.cursor.is_none();
            let mut cursor = self.cursor.take().unwrap_or_else(|| self.open());
            if let Some(batch) = cursor.next_batch()? {
                self.cursor = Some(cursor);
                break (batch, is_first);
            }
        };
        let changes = documents(&batch)?.into_iter().map(Change::parse);
        let changes = changes.collect::<Result<Vec<_>>>()?;
        let reply = batch.reply();
        let source_time = Time::from(reply.get_timestamp("operationTime")?);
        let token = reply
            .get_document("cursor")?
            .get_document("postBatchResumeToken")
            .ok();
        let token_time = token.and_then(Time::of_token).unwrap_or(source_time);
        let complete_until = match changes.last() {
            // The next batch may have more events of the same transaction.
            Some(last) => last.time.previous(),
            // Events at the token's own time may still follow: a first batch does not wait for
            // events, and a mongos guarantees only the times before its token.
            None if is_first || self.source.topology == Topology::Sharded => token_time.previous(),
            None => token_time,
        };
        let is_idle = changes.is_empty() && complete_until <= self.complete_until;
        self.complete_until = self.complete_until.max(complete_until);
        self.stalled = if is_idle {
            self.stalled + started.elapsed()
        } else {
            Duration::ZERO
        };
        if self.stalled >= IDLE_BEFORE_STALL_CHECK {
            if self.source.now()? > self.complete_until {
                self.source.tolerate_stall(self.stalled)?;
            } else {
                self.stalled = Duration::ZERO;
            }
        }
        let token = token
            .or(changes.last().map(|it| &*it.token))
            .map(ToOwned::to_owned);
        if let Some(token) = &token {
            self.position = Position::After(token.clone());
        }
        Ok(Polled {
            changes,
            complete_until,
            token,
            source_time,
        })
    }
}

impl Stream for NoChanges {
    fn poll(&mut self) -> Result<Polled> {
        Ok(Polled {
            changes: Vec::new(),
            complete_until: Time(u64::MAX),
            token: None,
            source_time: Time::default(),
        })
    }
}
