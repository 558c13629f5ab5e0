//! Writes an object in parts. One part is sent while the next is filled, so an upload holds two
//! parts in memory. An object smaller than one part is a single PUT.

use std::io::{self, Write};
use std::time::Duration;

use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStoreExt};

use super::S3Store;
use super::runtime::Pending;
use crate::{Error, Store, Upload};

/// The time limit for aborting an upload. An abort often follows an outage, and must not add a
/// second full timeout.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct S3Upload {
    store: S3Store,
    key: String,
    path: Path,
    buffer: Vec<u8>,
    /// The multipart upload, from when the first part is sent until completion.
    multipart: Option<Box<dyn MultipartUpload>>,
    parts: usize,
    in_flight: Option<Pending<()>>,
    /// The first error. A part is missing after it, so every later call must fail too.
    failure: Option<Error>,
}

impl S3Upload {
    pub(super) fn new(store: S3Store, key: &str, path: Path) -> S3Upload {
        S3Upload {
            store,
            key: key.to_owned(),
            path,
            buffer: Vec::new(),
            multipart: None,
            parts: 0,
            in_flight: None,
            failure: None,
        }
    }

    fn send_part(&mut self) -> object_store::Result<()> {
        self.wait_for_part()?;
        let multipart = match &mut self.multipart {
            Some(multipart) => multipart,
            unset => {
                let path = self.path.clone();
                let start = |s3: super::AmazonS3| async move { s3.put_multipart(&path).await };
                unset.insert(self.store.run(start)?)
            }
        };
        let part = multipart.put_part(std::mem::take(&mut self.buffer).into());
        self.in_flight = Some(self.store.runtime.spawn(part));
        self.parts += 1;
        Ok(())
    }

    fn wait_for_part(&mut self) -> object_store::Result<()> {
        self.in_flight.take().map_or(Ok(()), Pending::wait)
    }

    fn complete(&mut self) -> object_store::Result<()> {
        if !self.buffer.is_empty() {
            self.send_part()?;
        }
        self.wait_for_part()?;
        let mut multipart = self.multipart.take().expect("a part was sent");
        self.store.run(|_| async move {
            let result = multipart.complete().await;
            if result.is_err() {
                abort(multipart).await;
            }
            result.map(drop)
        })
    }
}

impl Write for S3Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.failure.is_none()
            && self.buffer.len() == part_bytes(self.parts)
            && let Err(error) = self.send_part()
        {
            self.failure = Some(self.store.error("write", &self.key, &error));
        }
        if let Some(error) = &self.failure {
            return Err(io::Error::other(error.clone()));
        }
        let room = part_bytes(self.parts) - self.buffer.len();
        let taken = &bytes[..bytes.len().min(room)];
        self.buffer.reserve_exact(room);
        self.buffer.extend_from_slice(taken);
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for S3Upload {
    fn finish(mut self: Box<Self>) -> Result<(), Error> {
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        if self.parts == 0 {
            let content = std::mem::take(&mut self.buffer);
            return self.store.put(&self.key, content);
        }
        let result = self.complete();
        result.map_err(|error| self.store.error("write", &self.key, &error))
    }
}

impl Drop for S3Upload {
    fn drop(&mut self) {
        // Cancel the part first: the store could keep a part that arrives after the abort.
        if let Some(part) = self.in_flight.take() {
            part.cancel();
        }
        if let Some(multipart) = self.multipart.take() {
            // Wait for the abort, because the process may be about to exit.
            let task = |_| async move {
                abort(multipart).await;
                Ok(())
            };
            self.store.run(task).ok();
        }
    }
}

/// Aborts a multipart upload. A failure is ignored: the parts then remain, unlisted, until a
/// lifecycle rule removes them.
async fn abort(mut multipart: Box<dyn MultipartUpload>) {
    tokio::time::timeout(ABORT_TIMEOUT, multipart.abort())
        .await
        .ok();
}

/// The size of the part with this index. S3 allows only 10,000 parts, so parts grow after the first
/// 39 GiB. Up to then all have the same size, which some stores require.
fn part_bytes(index: usize) -> usize {
    (8 << 20) << (index / 500).saturating_sub(9).min(6)
}

#[cfg(test)]
mod tests {
    use super::part_bytes;

    #[test]
    fn the_allowed_number_of_parts_holds_more_than_a_tebibyte() {
        assert_eq!(part_bytes(4999), 8 << 20);
        assert!((0..10_000).map(part_bytes).sum::<usize>() > 1 << 40);
    }
}
