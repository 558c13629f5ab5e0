//! Guards against changes that members of different versions would apply differently.

use bson::doc;
use state_machine::{Command, CommandError, Edition, Reply};

use super::host::{Host, create_index, delete, insert, places, raw, write};

#[test]
fn an_unknown_collection_option_is_rejected_and_reaches_no_older_member() {
    for options in [doc! { "temp": true }, doc! { "cstore": { "shards": 2 } }] {
        let create = Command::CreateCollection {
            namespace: places(),
            options: raw(options.clone()),
        };
        let modify = Command::ModifyCollection {
            namespace: places(),
            changes: raw(options),
            index: None,
        };
        let mut host = Host::new();
        for command in [create, modify] {
            assert!(command.encode_for(6).is_err());
            let error = host.refused(&command);
            assert!(
                matches!(error, CommandError::InvalidOptions { .. }),
                "{error}"
            );
            // An entry of the second edition replays with its original result.
            let mut old = command.encode();
            old[0] = 4;
            let index = host.machine.applied().index + 1;
            let reply = host.machine.apply(index, 1, &old).expect("no fault");
            assert!(matches!(reply, Reply::Catalog(_)), "{reply:?}");
        }
    }
}

#[test]
fn every_edition_removes_the_index_entries_that_any_other_wrote() {
    let editions = [Edition::First, Edition::Second, Edition::CURRENT];
    for (writer, remover) in editions.into_iter().flat_map(|a| editions.map(|b| (a, b))) {
        let mut host = Host::new();
        host.apply(&create_index(doc! { "a.1": 1 }, "a", doc! {}));
        // The first edition rejects the second document.
        let documents = [
            doc! { "_id": 1, "a": [1, 2] },
            doc! { "_id": 2, "a": [{ "1": 3 }] },
        ];
        host.apply_in(writer, &Command::Write(write(documents.map(insert).into())));
        assert_eq!(
            host.documents().len(),
            if writer == Edition::First { 1 } else { 2 }
        );
        host.check();
        let deletes = [1, 2].map(|id| delete(doc! { "_id": id }, Vec::new()));
        host.apply_in(remover, &Command::Write(write(deletes.into())));
        assert_eq!(host.documents(), []);
        host.check();
    }
}
