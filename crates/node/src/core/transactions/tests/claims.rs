//! A claim (a write with a sort) may pick a document outside its write set only while no
//! transaction is open, because a transaction could have locked that document.

use state_machine::{Claims, WriteTerms};

use super::*;

fn claim(may_pick_unnamed: bool) -> Payload {
    let claims = Some(Claims {
        planned_at: 1,
        journal: None,
        orders: Vec::new(),
        may_pick_unnamed,
    });
    let command = Command::Write(WriteCommand {
        namespace: Namespace::new("test", "jobs"),
        session: None,
        ordered: true,
        now_ms: 0,
        terms: WriteTerms {
            claims,
            ..WriteTerms::default()
        },
        statements: Vec::new(),
    });
    command.encode().into()
}

#[test]
fn claims_are_restricted_to_their_write_set_while_a_transaction_is_open() {
    let propose = || Event::Propose {
        payload: claim(true),
        done: Box::new(drop),
    };
    let waiting = |core: &Core| -> Vec<Payload> {
        core.waiting_proposals
            .iter()
            .map(|it| it.payload.clone())
            .collect()
    };
    let mut core = leader();
    turn(&mut core, vec![propose()]);
    turn(&mut core, vec![propose()]);
    assert_eq!(waiting(&core), [claim(true)]);
    let begin = Event::BeginTransaction {
        id: ONE,
        done: Box::new(drop),
    };
    turn(&mut core, vec![begin, propose()]);
    assert_eq!(waiting(&core), [claim(false), claim(false)]);
}
