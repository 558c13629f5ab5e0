//! A transaction as a client runs it: each statement is a request of its own, then comes its end.
//!
//! Nothing of it takes effect unless it was asked to commit. So a statement without an answer ends it, and a commit without one is
//! asked for again, of whoever leads by then, until somebody knows.

use query::FindRequest;
use query::write::WritePlanner;
use state_machine::{Reply, SessionStamp};

use super::mixed::{PlanStep, find, plan};
use super::request::{Answer, TransactionRequest, TransactionStatement};
use crate::client::{End, Member, Proceed};
use crate::history::Outcome;

/// A transaction that is under way.
pub(super) struct ClientTransaction {
    request: TransactionRequest,
    stamp: SessionStamp,
    /// To the statements so far.
    answers: Vec<Answer>,
    /// The first statement has come to a member.
    is_asked_for: bool,
    /// A commit has come to a member, and nobody has told what became of it.
    is_undecided: bool,
    /// Of the request under way.
    planner: Option<WritePlanner>,
    told: Option<Told>,
}

/// What a member says to a request.
enum Told {
    Statement(Answer),
    /// The transaction is over.
    Ended {
        is_committed: bool,
    },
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
            is_asked_for: false,
            is_undecided: false,
            planner: None,
            told: None,
        }
    }

    /// The client sends the next request, or the last one again.
    pub(super) fn begin_request(&mut self) {
        self.planner = None;
        self.told = None;
    }

    /// Whether the next request goes where the last one went, whoever leads.
    pub(super) fn is_pinned(&self) -> bool {
        self.request.is_stubborn && !self.answers.is_empty() && !self.is_undecided
    }

    /// What comes next at the member that has the request; see [`crate::client::Workload::proceed`].
    pub(super) fn proceed(
        &mut self,
        member: &Member<'_>,
        reply: Option<Reply>,
        ids: &mut u64,
    ) -> Result<Proceed, String> {
        let Some(statement) = self.request.statements.get(self.answers.len()) else {
            return self.end_at(reply);
        };
        let open = member.transaction.as_ref();
        let Some((_, view)) = open.filter(|(number, _)| *number == self.stamp.txn_number) else {
            if !std::mem::replace(&mut self.is_asked_for, true) {
                return Ok(Proceed::Begin {
                    stamp: self.stamp.clone(),
                    is_strict: self.request.is_strict,
                });
            }
            self.told = Some(Told::Ended {
                is_committed: false,
            });
            return Ok(Proceed::Done);
        };
        let answer = match statement {
            TransactionStatement::Read { namespace, filter } => {
                let request = FindRequest::new(namespace.clone(), filter.clone());
                find(view, request)?.map(Answer::Documents)
            }
            TransactionStatement::Write { namespace, change } => {
                let planner = self
                    .planner
                    .get_or_insert_with(|| change.planner(namespace, None));
                if let Some(reply) = reply {
                    planner
                        .applied(reply)
                        .map_err(|error| format!("{change:?} in a transaction: {error}"))?;
                }
                match plan(planner, view, member.now_ms, ids)? {
                    PlanStep::Command(command) => {
                        let has_results = planner.has_results();
                        return Ok(Proceed::Execute {
                            command,
                            has_results,
                        });
                    }
                    PlanStep::MemberFailed => None,
                    PlanStep::Finished => {
                        let planner = self.planner.take();
                        planner.map(|planner| Answer::Written(planner.outcome()))
                    }
                }
            }
        };
        self.told = answer.map(Told::Statement);
        Ok(Proceed::Done)
    }

    /// The end of the transaction is at a member.
    fn end_at(&mut self, reply: Option<Reply>) -> Result<Proceed, String> {
        if !self.request.commits {
            self.told = Some(Told::Ended {
                is_committed: false,
            });
            return Ok(Proceed::Abort);
        }
        let is_committed = match reply {
            None => {
                self.is_undecided = true;
                return Ok(Proceed::Commit(self.stamp.clone()));
            }
            Some(Reply::Committed) => true,
            Some(Reply::Failed(_)) => false,
            Some(other) => return Err(format!("a commit was answered by {other:?}")),
        };
        self.told = Some(Told::Ended { is_committed });
        Ok(Proceed::Done)
    }

    /// A request has ended, as the client sees it. `is_late`: it has no time left to ask again.
    pub(super) fn ended(&mut self, end: End, is_late: bool) -> Next {
        let told = self.told.take().filter(|_| end == End::Done);
        let is_ending = self.answers.len() == self.request.statements.len();
        let is_committed = match told {
            Some(Told::Statement(answer)) => {
                self.answers.push(answer);
                let pauses = self.answers.len() == self.request.pauses_after;
                return Next::GoOn(if pauses { self.request.pause } else { 0 });
            }
            Some(Told::Ended { is_committed }) => is_committed,
            None if is_ending && self.request.commits && !is_late => return Next::GoOn(0),
            None if self.is_pinned() && end == End::Failed && !is_late => return Next::GoOn(0),
            None if self.is_undecided => return Next::End(Outcome::Unknown),
            None => false,
        };
        Next::End(Outcome::Done(Answer::Transaction {
            is_committed,
            answers: std::mem::take(&mut self.answers),
        }))
    }
}
