//! Commands outside the measurements: who leads, is the cluster whole, load documents.

use std::net::SocketAddr;

use bson::raw::{RawDocument, RawDocumentBuf};
use bson::rawdoc;

use super::{Exchange, message, reply};
use crate::cluster::ANSWER_TIMEOUT;
use crate::load::LoadError;

/// A blocking connection to one member.
pub(crate) struct Control(Exchange);

impl Control {
    pub(crate) fn connect(address: SocketAddr) -> Result<Self, LoadError> {
        Exchange::with_timeout(address, ANSWER_TIMEOUT).map(Control)
    }

    pub(crate) fn is_primary(&mut self) -> Result<bool, LoadError> {
        let answer = self.run(&rawdoc! { "hello": 1, "$db": "admin" })?;
        Ok(reply::number(&answer, "isWritablePrimary") == Some(1.0))
    }

    /// How many members the cluster counts as reachable voters.
    pub(crate) fn voters(&mut self) -> Result<usize, LoadError> {
        let answer = self.run(&rawdoc! { "cstoreStatus": 1, "$db": "admin" })?;
        let malformed = |_| LoadError::Protocol(format!("cstoreStatus: {answer:?}"));
        let mut voters = 0;
        for member in answer.get_array("members").map_err(malformed)? {
            let Some(member) = member.ok().and_then(|member| member.as_document()) else {
                continue;
            };
            let yes = |name| reply::number(member, name) == Some(1.0);
            voters += usize::from(yes("voter") && yes("reachable"));
        }
        Ok(voters)
    }

    /// How many entries the member that clients reach at `listen` lacks, as seen by the member asked; `None` while it is
    /// not reached.
    pub(crate) fn lag_of(&mut self, listen: SocketAddr) -> Result<Option<u64>, LoadError> {
        let answer = self.run(&rawdoc! { "cstoreStatus": 1, "$db": "admin" })?;
        let malformed = |_| LoadError::Protocol(format!("cstoreStatus: {answer:?}"));
        let (mut last, mut applied) = (0.0_f64, None);
        for member in answer.get_array("members").map_err(malformed)? {
            let Some(member) = member.ok().and_then(|member| member.as_document()) else {
                continue;
            };
            if reply::number(member, "reachable") != Some(1.0) {
                continue;
            }
            last = last.max(reply::number(member, "last_index").unwrap_or(0.0));
            if member
                .get_str("listen")
                .is_ok_and(|it| it == listen.to_string())
            {
                applied = reply::number(member, "applied_index");
            }
        }
        Ok(applied.map(|applied| (last - applied).max(0.0) as u64))
    }

    /// One insert, to see that the cluster takes writes.
    pub(crate) fn insert_probe(&mut self) -> Result<(), LoadError> {
        let command = rawdoc! {
            "insert": "probe", "documents": [rawdoc! { "probe": 1 }], "$db": message::DATABASE,
        };
        let answer = self.run(&command)?;
        if reply::number(&answer, "n") == Some(1.0) {
            Ok(())
        } else {
            Err(LoadError::Refused(format!("{answer:?}")))
        }
    }

    /// One linearizable read, to see that the member serves.
    pub(crate) fn find_probe(&mut self) -> Result<(), LoadError> {
        let command = rawdoc! {
            "find": "probe", "limit": 1, "singleBatch": true, "$db": message::DATABASE,
            "readConcern": { "level": "linearizable" },
        };
        self.run(&command).map(drop)
    }

    fn run(&mut self, command: &RawDocument) -> Result<RawDocumentBuf, LoadError> {
        Ok(self.0.run(command)?.0.to_owned())
    }
}
