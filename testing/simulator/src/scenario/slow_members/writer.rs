//! An open-loop client that measures write latency. It finds a new leader without delay.

use std::time::Duration;

use bson::doc;
use database::{OperationContext, Uninterrupted, write_path};
use platform::Clock;
use state_machine::Namespace;
use tokio::sync::oneshot;

use crate::clock::Micros;
use crate::faults::leader;
use crate::workload::{Change, DATABASE, update};
use crate::world::World;

/// Between the starts of two writes. It does not divide the period of CPU throttling.
pub(super) const PERIOD: Micros = 37_000;
const TIME_LIMIT: Duration = Duration::from_secs(2);
/// Enough that a write has timed out before the next one of the same document begins.
const DOCUMENTS: i64 = 64;
/// More than one packet.
const DOCUMENT_BYTES: usize = 3_000;

pub(super) struct Sample {
    pub began: Micros,
    /// `None` if the write has failed or is unfinished.
    pub latency: Option<Micros>,
}

#[derive(Default)]
pub(super) struct Writer {
    count: i64,
    writes: Vec<Write>,
}

struct Write {
    began: Micros,
    /// `None` if there was no leader.
    latency: Option<oneshot::Receiver<Option<Micros>>>,
}

impl Writer {
    /// Starts a write.
    pub fn write(&mut self, world: &mut World) {
        self.count += 1;
        // Every byte changes, so that the log entry has the size of the document.
        let text = (self.count % 10).to_string().repeat(DOCUMENT_BYTES);
        let id = self.count % DOCUMENTS;
        let statement = update(
            &doc! { "_id": id },
            &doc! { "$set": { "text": text } },
            true,
        );
        let latency = leader(world).and_then(|at| {
            let clock = world.machines[at].clock.clone();
            let began = clock.monotonic();
            world.spawn(at, move |database| async move {
                let namespace = Namespace::new(DATABASE, "latency");
                let planner = Change::Update(vec![statement]).planner(&namespace, None);
                let mut context = OperationContext::new(&database, &Uninterrupted);
                context.deadline = Some(database.runtime().now() + TIME_LIMIT);
                let outcome = write_path::run(&context, planner).await;
                let is_written = outcome.is_ok_and(|it| it.errors().next().is_none());
                is_written.then(|| (clock.monotonic() - began).as_micros() as Micros)
            })
        });
        self.writes.push(Write {
            began: world.now,
            latency,
        });
    }

    /// The writes since the last call, in order.
    pub fn take_samples(&mut self) -> Vec<Sample> {
        let sample = |write: Write| Sample {
            began: write.began,
            latency: write
                .latency
                .and_then(|mut it| it.try_recv().ok().flatten()),
        };
        self.writes.drain(..).map(sample).collect()
    }
}
