//! Blocking commands and cursors over the official driver, for the source of a migration.
//!
//! The driver's futures and deserializers are compiled in the crate that calls them, and are as
//! large as all of `migration`. The release profile does not optimize this crate, so it passes
//! batches on without reading their documents.
#![forbid(unsafe_code)]

mod connect;

use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use bson::{Document, RawDocumentBuf};
use client::Password;
use futures_util::StreamExt;
use mongodb::raw_batch_cursor::RawBatch;
use mongodb::{Client, Database};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

/// The driver's runtime. It is never shut down, because a driver task panics if another task is
/// cancelled before it.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
});

/// A connection pool for one deployment.
pub struct Driver {
    /// `None` only during `drop`.
    client: Option<Client>,
    runtime: &'static Runtime,
}

/// A blocking cursor, which reads ahead by at most two batches of 16 MiB.
pub struct Cursor(mpsc::Receiver<mongodb::error::Result<RawBatch>>);

impl Driver {
    /// Creates the pool. `password` is called if `uri` names a user without a password. An error is
    /// a complete message without credentials.
    pub fn open(
        uri: &str,
        patience: Duration,
        password: &dyn Fn(&str) -> Result<Password, String>,
    ) -> Result<Driver, String> {
        let runtime = RUNTIME.as_ref();
        let runtime = runtime.map_err(|error| format!("cannot start threads: {error}"))?;
        let client = runtime.block_on(connect::open(uri, patience, password))?;
        Ok(Driver {
            client: Some(client),
            runtime,
        })
    }

    /// Runs a command that has a single reply.
    pub fn run(&self, database: &str, command: RawDocumentBuf) -> mongodb::error::Result<Document> {
        let database = self.database(database);
        self.runtime
            .block_on(async { database.run_raw_command(command).await })
    }

    /// Runs a command that opens a cursor. `await_time` is the `maxTimeMS` of each `getMore`.
    pub fn cursor(
        &self,
        database: &str,
        command: RawDocumentBuf,
        await_time: Option<Duration>,
    ) -> Cursor {
        let database = self.database(database);
        let (sender, receiver) = mpsc::channel(1);
        self.runtime.spawn(async move {
            let mut action = database.run_raw_cursor_command(command);
            if let Some(time) = await_time {
                action = action.max_time(time);
            }
            let mut batches = match action.batch().await {
                Ok(batches) => batches,
                Err(error) => return drop(sender.send(Err(error)).await),
            };
            while let Some(batch) = batches.next().await {
                let has_failed = batch.is_err();
                if sender.send(batch).await.is_err() || has_failed {
                    return;
                }
            }
        });
        Cursor(receiver)
    }

    fn database(&self, name: &str) -> Database {
        self.client.as_ref().expect("not dropped").database(name)
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // Dropping the client spawns a task that ends its sessions, which needs a runtime context.
        let _context = self.runtime.enter();
        self.client = None;
    }
}

impl Cursor {
    /// Waits for the next batch; `None` after the last one or after an error.
    pub fn next_batch(&mut self) -> mongodb::error::Result<Option<RawBatch>> {
        self.0.blocking_recv().transpose()
    }
}
