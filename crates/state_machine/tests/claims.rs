//! Claims (sorted writes) in the log, and the write journal as replicated state.

use bson::doc;
use state_machine::keyspace::KeySpace;
use state_machine::{
    ClaimOrder, Claims, Command, Edition, Export, JournalPosition, StatementResult, WriteCommand,
};
use storage_engine::{LsmEngine, Options};

use super::host::{Host, delete, deleted, id, insert, places, raw, write};
use super::transfer::import_into;

/// A claim that deletes the lowest `_id`, planned on the current state with 5 as its candidate.
fn claim(host: &Host) -> WriteCommand {
    let snapshot = host.snapshot();
    let collection = snapshot.collection(&places()).expect("it exists");
    let mut command = write(vec![delete(doc! {}, vec![id(5)])]);
    command.terms.claims = Some(Claims {
        planned_at: snapshot.as_of(),
        journal: JournalPosition::of(&snapshot, collection).expect("no fault"),
        orders: vec![Some(ClaimOrder {
            sort: raw(doc! { "_id": 1 }),
            is_complete: true,
            needs_match: false,
        })],
        may_pick_unnamed: true,
    });
    command
}

/// A claim, and a host on which an entry of an older format has inserted `_id` 1 after the claim
/// was planned.
fn overtaken_claim() -> (Host, WriteCommand) {
    let mut host = Host::new().with_statements();
    host.one(insert(doc! { "_id": 5 }));
    let starts_journal = claim(&host);
    host.apply(&Command::time_mark(0));
    assert_eq!(host.write(starts_journal), [(0, StatementResult::Stale)]);
    let command = claim(&host);
    let ahead = Command::Write(write(vec![insert(doc! { "_id": 1 })]));
    host.apply_in(Edition::Second, &ahead);
    (host, command)
}

fn has_journal(host: &Host) -> bool {
    let mut entries = host.contents().into_iter();
    entries.any(|(key, _)| key[0] == KeySpace::WriteJournals as u8)
}

#[test]
fn a_member_picks_the_same_document_after_a_restart_or_a_snapshot_transfer() {
    let (mut host, command) = overtaken_claim();
    host.rotate();
    let directory = tempfile::tempdir().expect("temporary directory");
    let mut import = import_into(directory.path(), host.snapshot().as_of());
    for chunk in Export::new(host.snapshot()).expect("the applied index") {
        import.chunk(&chunk.expect("no fault")).expect("valid");
    }
    import.finish().expect("complete");
    let imported = LsmEngine::open(directory.path(), Options::default()).expect("it opens");
    let members = [Host::on(host.durable_copy()), Host::on(imported)].map(Host::with_statements);
    host.write(command.clone());
    assert_eq!(host.documents(), [doc! { "_id": 5 }]);
    for mut member in members {
        assert_eq!(member.write(command.clone()), [(0, deleted(1))]);
        assert_eq!(member.contents(), host.contents());
    }
}

#[test]
fn a_restricted_claim_writes_only_its_candidates() {
    let (mut host, mut command) = overtaken_claim();
    let restricted = |command: &WriteCommand| {
        let mut bytes = Command::Write(command.clone()).encode().into();
        Command::restrict_to_named(&mut bytes);
        Command::decode(&bytes).expect("still a command")
    };
    let decoded = restricted(&command);
    command
        .terms
        .claims
        .as_mut()
        .expect("a claim")
        .may_pick_unnamed = false;
    assert_eq!(decoded, Command::Write(command.clone()));
    assert_eq!(host.write(command.clone()), [(0, StatementResult::Stale)]);
    command.terms.claims = None;
    assert_eq!(restricted(&command), Command::Write(command));
}

#[test]
fn older_feature_levels_get_the_command_without_its_claims() {
    let (_, command) = overtaken_claim();
    let mut plain = command.clone();
    plain.terms.claims = None;
    let (command, plain) = (Command::Write(command), Command::Write(plain));
    for level in 0..=6 {
        assert_eq!(command.encode_for(level), plain.encode_for(level));
    }
}

#[test]
fn a_claim_that_overlaps_no_entry_starts_no_journal() {
    let mut host = Host::new().with_statements();
    host.one(insert(doc! { "_id": 5 }));
    assert_eq!(host.write(claim(&host)), [(0, deleted(1))]);
    assert!(!has_journal(&host));
}

#[test]
fn the_journal_of_a_dropped_collection_is_reclaimed() {
    let (mut host, _) = overtaken_claim();
    assert!(has_journal(&host));
    host.apply(&Command::DropCollection {
        namespace: places(),
    });
    host.apply(&Command::Reclaim { limit: 100 });
    assert!(!has_journal(&host));
}
