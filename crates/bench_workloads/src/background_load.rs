//! Background load during a run: change streams and open transactions.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread::JoinHandle;

use bson::{RawDocumentBuf, rawdoc};
use client::nonblocking::{Connection, Primary};
use client::{Access, Client, ClientError, message};
use load_generator::new_session;
use tokio::task::LocalSet;

use super::BenchArgs;
use super::BenchError;

/// How long a `getMore` waits for the first event.
const AWAIT_MS: i64 = 1_000;
/// Suffix of the collection that the idle transactions write to.
const HELD_SUFFIX: &str = "-held";

/// Change streams on the collection, consumed on a dedicated thread.
pub(super) struct Watchers {
    /// The session of all streams. Ending the session closes their cursors.
    session: RawDocumentBuf,
    told: Arc<Told>,
    failure: Receiver<ClientError>,
    thread: JoinHandle<()>,
}

/// State shared by the streams.
#[derive(Default)]
struct Told {
    events: AtomicU64,
    /// Signals the streams to stop.
    is_enough: AtomicBool,
}

impl Watchers {
    /// Returns once all streams are open.
    pub fn start(
        args: &BenchArgs,
        access: &Access,
        address: String,
    ) -> Result<Watchers, BenchError> {
        let told = Arc::new(Told::default());
        let (failed, failure) = sync_channel(1);
        let (ready, is_ready) = sync_channel(1);
        let session = new_session();
        let (args, counted, named) = (args.clone(), Arc::clone(&told), session.clone());
        let access = access.clone();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("the load has a runtime like it");
            let watched = LocalSet::new().block_on(&runtime, async {
                let primary = Primary::new(access, address);
                let mut watching = Vec::new();
                for _ in 0..args.watchers {
                    let stream = ChangeStream::open(&args, &named, &primary).await?;
                    let told = Arc::clone(&counted);
                    watching.push(tokio::task::spawn_local(stream.follow(told)));
                }
                // The receiver may have been dropped.
                let _ = ready.send(());
                for stream in watching {
                    // The panic hook has already reported a panic.
                    stream.await.unwrap_or(Ok(()))?;
                }
                Ok(())
            });
            if let Err(error) = watched {
                let _ = failed.send(error);
            }
        });
        let watchers = Watchers {
            session,
            told,
            failure,
            thread,
        };
        // If the thread failed before all streams were open, `check` returns its error.
        let _ = is_ready.recv();
        watchers.check()?;
        Ok(watchers)
    }

    /// Total events received so far.
    pub fn told(&self) -> u64 {
        self.told.events.load(Ordering::Relaxed)
    }

    /// Closes the streams. Fails if any of them failed during the run.
    pub fn stop(self, client: &mut Client) -> Result<(), BenchError> {
        self.check()?;
        // Stop the streams first: `endSessions` skips cursors that have a `getMore` in progress.
        self.told.is_enough.store(true, Ordering::Relaxed);
        if self.thread.join().is_err() {
            return Err(BenchError::Failed("a worker thread panicked".to_owned()));
        }
        client.run("admin", &rawdoc! { "endSessions": [self.session] })?;
        Ok(())
    }

    fn check(&self) -> Result<(), BenchError> {
        match self.failure.try_recv() {
            Ok(error) => Err(BenchError::Failed(format!("change stream failed: {error}"))),
            Err(_) => Ok(()),
        }
    }
}

/// One change stream, on its own connection.
struct ChangeStream {
    connection: Connection,
    next: Vec<u8>,
}

impl ChangeStream {
    async fn open(
        args: &BenchArgs,
        session: &RawDocumentBuf,
        primary: &Rc<Primary>,
    ) -> Result<ChangeStream, ClientError> {
        let mut connection = primary.connect(None).await?;
        let command = rawdoc! {
            "aggregate": args.collection.as_str(), "pipeline": [{ "$changeStream": {} }], "cursor": { "batchSize": 0 },
            "lsid": session.clone(), "$db": args.db.as_str(),
        };
        let reply = connection.call(&message::encode(0, &command, None)).await?;
        let cursor = reply.get_document("cursor");
        let cursor = cursor.and_then(|cursor| cursor.get_i64("id")).unwrap_or(0);
        let next = rawdoc! {
            "getMore": cursor, "collection": args.collection.as_str(), "maxTimeMS": AWAIT_MS,
            "lsid": session.clone(), "$db": args.db.as_str(),
        };
        Ok(ChangeStream {
            connection,
            next: message::encode(0, &next, None),
        })
    }

    async fn follow(mut self, told: Arc<Told>) -> Result<(), ClientError> {
        while !told.is_enough.load(Ordering::Relaxed) {
            let reply = self.connection.call(&self.next).await?;
            let cursor = reply.get_document("cursor");
            let events = cursor.and_then(|cursor| cursor.get_array("nextBatch"));
            let count = events.map_or(0, |events| events.into_iter().count());
            told.events.fetch_add(count as u64, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Idle transactions that have each written one document.
pub(super) struct OpenTransactions(Vec<RawDocumentBuf>);

impl OpenTransactions {
    pub fn begin(client: &mut Client, args: &BenchArgs) -> Result<OpenTransactions, BenchError> {
        let collection = format!("{}{HELD_SUFFIX}", args.collection);
        if args.open_transactions > 0 {
            // Create the collection first: a transaction that creates it would block the other
            // transactions.
            let document = rawdoc! { "n": 0 };
            let command = rawdoc! { "insert": collection.as_str() };
            client.write(&args.db, &command, Some(("documents", &[document])))?;
        }
        let sessions = (0..args.open_transactions).map(|_| {
            let session = new_session();
            let command = rawdoc! {
                "insert": collection.as_str(), "documents": [{ "n": 1 }], "lsid": session.clone(), "txnNumber": 1_i64,
                "startTransaction": true, "autocommit": false,
            };
            client.run(&args.db, &command)?;
            Ok(session)
        });
        Ok(OpenTransactions(
            sessions.collect::<Result<_, BenchError>>()?,
        ))
    }

    /// Aborts the transactions. Fails if any of them was no longer open.
    pub fn abort(self, client: &mut Client) -> Result<(), BenchError> {
        for session in self.0 {
            let command = rawdoc! {
                "abortTransaction": 1, "lsid": session, "txnNumber": 1_i64, "autocommit": false,
            };
            client.run("admin", &command).map_err(|error| {
                BenchError::Failed(format!(
                    "a background transaction was aborted: {error}. Transactions expire \
                     after transactionLifetimeLimitSeconds (default 60); use a shorter \
                     --duration"
                ))
            })?;
        }
        Ok(())
    }
}
