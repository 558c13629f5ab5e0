//! A transaction as a client runs it: one request for each statement, then the commit or abort.
//!
//! Nothing takes effect without a commit, so an unanswered statement ends the transaction. An
//! unanswered commit is sent again, to the current leader, until a member knows the outcome.

use state_machine::SessionStamp;

use super::request::{Answer, Call, TransactionRequest};
use crate::history::Outcome;

/// A transaction that is under way.
pub(super) struct ClientTransaction {
    request: TransactionRequest,
    stamp: SessionStamp,
    /// To the statements so far.
    answers: Vec<Answer>,
    /// A commit may have been proposed.
    is_undecided: bool,
}

/// What the client does when a request has ended.
pub(super) enum Next {
    /// The next request, after a pause in microseconds.
    GoOn(u64),
    End(Outcome<Answer>),
}

impl ClientTransaction {
    pub(super) fn new(request: TransactionRequest, stamp: SessionStamp) -> ClientTransaction {
        ClientTransaction {
            request,
            stamp,
            answers: Vec::new(),
            is_undecided: false,
        }
    }

    /// The next request, or the last one again.
    pub(super) fn call(&self) -> Call {
        let stamp = self.stamp.clone();
        match self.request.statements.get(self.answers.len()).cloned() {
            Some(first) if self.answers.is_empty() => Call::Begin {
                stamp,
                first,
                is_strict: self.request.is_strict,
            },
            Some(statement) => Call::Statement(stamp, statement),
            None if self.request.commits => Call::Commit(stamp),
            None => Call::Abort(stamp),
        }
    }

    /// The answers to the statements so far.
    pub(super) fn answers(&self) -> &[Answer] {
        &self.answers
    }

    /// Whether the next request goes to the same member as the last one, even if that is deposed.
    pub(super) fn is_pinned(&self) -> bool {
        self.request.is_stubborn && !self.answers.is_empty() && !self.is_undecided
    }

    /// A request has ended. `is_late`: the client has no time left to retry.
    pub(super) fn ended(&mut self, outcome: Outcome<Answer>, is_late: bool) -> Next {
        let was_commit =
            self.request.commits && self.answers.len() == self.request.statements.len();
        self.is_undecided |= was_commit && outcome == Outcome::Unknown;
        let is_committed = match outcome {
            Outcome::Done(Answer::Committed) => true,
            Outcome::Done(Answer::Aborted) => false,
            Outcome::Done(answer) => {
                self.answers.push(answer);
                let pauses = self.answers.len() == self.request.pauses_after;
                return Next::GoOn(if pauses { self.request.pause } else { 0 });
            }
            _ if was_commit && !is_late => return Next::GoOn(0),
            Outcome::Failed if self.is_pinned() && !is_late => return Next::GoOn(0),
            _ if self.is_undecided => return Next::End(Outcome::Unknown),
            _ => false,
        };
        Next::End(Outcome::Done(Answer::Transaction {
            is_committed,
            answers: std::mem::take(&mut self.answers),
        }))
    }
}
