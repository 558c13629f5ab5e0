//! The thread that runs a store's requests. Callers wait on a channel and not in `block_on`, so a
//! store can be used and dropped inside another runtime's context without a panic.

use std::io;
use std::sync::mpsc::{Receiver, sync_channel};

pub(super) struct Runtime(Option<tokio::runtime::Runtime>);

/// A handle to a running task, for waiting for its result or cancelling it.
pub(super) struct Pending<T> {
    result: Receiver<object_store::Result<T>>,
    task: tokio::task::AbortHandle,
}

impl Runtime {
    pub(super) fn new() -> io::Result<Runtime> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        // The blocking threads only resolve host names.
        builder.worker_threads(1).max_blocking_threads(4);
        let runtime = builder.thread_name("s3").enable_all().build()?;
        Ok(Runtime(Some(runtime)))
    }

    pub(super) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Pending<T> {
        let (sender, result) = sync_channel(1);
        let runtime = self.0.as_ref().expect("only `drop` takes the runtime");
        let task = runtime
            .spawn(async move { sender.send(task.await).is_ok() })
            .abort_handle();
        Pending { result, task }
    }
}

impl Drop for Runtime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl<T> Pending<T> {
    pub(super) fn wait(self) -> object_store::Result<T> {
        self.result
            .recv()
            .map_err(|_| object_store::Error::Generic {
                store: "S3",
                source: "the S3 client panicked".into(),
            })?
    }

    pub(super) fn cancel(self) {
        self.task.abort();
    }
}
