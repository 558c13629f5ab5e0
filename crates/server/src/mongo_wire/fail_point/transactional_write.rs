//! The `onPrimaryTransactionalWrite` fail point. Closes the connection of a retryable write after
//! some or all of its statements, so that tests can check that the retry runs only the remainder.
//!
//! As in MongoDB, only statements that actually execute count as hits, so the enabled fail point
//! tracks them per `txnNumber`. Statements after the failed one are not attempted, even in
//! unordered writes.

use std::collections::BTreeMap;

use bson::raw::RawDocument;
use database::values;
use state_machine::SessionStamp;

use super::Mode;
use crate::failure::{Code, Failure};

/// The state of the enabled fail point.
#[derive(Debug)]
pub(super) struct TransactionalWrite {
    mode: Mode,
    /// Whether the fail point triggers before the statement executes instead of after.
    before: bool,
    close: bool,
    /// The number of statements executed so far, by session and transaction number.
    ran: BTreeMap<(Vec<u8>, i64), usize>,
}

/// The fail point's effect on one write.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct WriteCut {
    /// How many statements are executed.
    pub statements_max: usize,
    /// Whether the connection is closed in place of a reply.
    pub close: bool,
}

impl WriteCut {
    pub(crate) const NONE: WriteCut = WriteCut {
        statements_max: usize::MAX,
        close: false,
    };
}

impl TransactionalWrite {
    pub(super) fn parse(mode: Mode, data: &RawDocument) -> Result<Self, Failure> {
        let mut point = TransactionalWrite {
            mode,
            before: false,
            close: true,
            ran: BTreeMap::new(),
        };
        for element in data {
            let (name, value) = element?;
            match name.as_str() {
                "closeConnection" => point.close = values::boolean("closeConnection", value)?,
                "failBeforeCommitExceptionCode" => point.before = true,
                other => {
                    return Err(Failure::bad_value(format!(
                        "unsupported field '{other}' in onPrimaryTransactionalWrite data"
                    )));
                }
            }
        }
        if point.before && !point.close {
            return Err(Failure::new(
                Code::CommandNotSupported,
                "failBeforeCommitExceptionCode without closeConnection is not supported",
            ));
        }
        Ok(point)
    }

    /// Counts the hits of a write that has `statements` statements, and returns the effect on it.
    pub(super) fn meet(&mut self, stamp: SessionStamp, statements: usize) -> WriteCut {
        let ran = self.ran.entry((stamp.lsid, stamp.txn_number)).or_insert(0);
        let mut broken = false;
        while *ran < statements {
            let breaks = self.mode.fires();
            if breaks && self.before {
                return WriteCut {
                    statements_max: *ran,
                    close: true,
                };
            }
            broken |= breaks;
            *ran += 1;
        }
        WriteCut {
            statements_max: statements,
            close: broken && self.close,
        }
    }
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;

    use super::*;

    fn stamp(txn_number: i64) -> SessionStamp {
        SessionStamp {
            lsid: vec![7; 16],
            txn_number,
        }
    }

    fn cut(statements_max: usize, close: bool) -> WriteCut {
        WriteCut {
            statements_max,
            close,
        }
    }

    #[test]
    fn closes_the_connection_after_all_statements_but_not_on_retry() {
        let mut point = TransactionalWrite::parse(Mode::AlwaysOn, &rawdoc! {}).expect("sound data");
        assert_eq!(point.meet(stamp(1), 3), cut(3, true));
        assert_eq!(
            point.meet(stamp(1), 3),
            cut(3, false),
            "the retry repeats nothing"
        );
        assert_eq!(point.meet(stamp(2), 1), cut(1, true));
    }

    #[test]
    fn fail_before_commit_stops_before_the_triggering_statement() {
        let data = rawdoc! {"failBeforeCommitExceptionCode": 1};
        let mut point = TransactionalWrite::parse(Mode::Skip(1), &data).expect("sound data");
        assert_eq!(point.meet(stamp(1), 3), cut(1, true));
        assert_eq!(point.meet(stamp(1), 3), cut(1, true), "still on");
        let mut point = TransactionalWrite::parse(Mode::Times(1), &data).expect("sound data");
        assert_eq!(point.meet(stamp(1), 2), cut(0, true));
        assert_eq!(point.meet(stamp(1), 2), cut(2, false), "it is used up");
    }
}
