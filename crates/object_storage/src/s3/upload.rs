//! Writes an object in parts. One part is sent while the next is filled, so an upload holds two
//! parts in memory. An object smaller than one part is a single PUT.

use std::io::{self, Write};
use std::time::Duration;

use object_store::aws::AmazonS3;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{AttributeValue, MultipartId, PutPayload};

use super::runtime::Pending;
use super::{S3Store, failure};
use crate::{Error, Store, Upload};

/// The time limit for aborting an upload. An abort often follows an outage, and must not add a
/// second full timeout.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct S3Upload {
    store: S3Store,
    key: String,
    path: Path,
    buffer: Vec<u8>,
    /// The multipart upload and its writer's token, from the first part until completion.
    multipart: Option<(MultipartId, AttributeValue)>,
    stored: Vec<PartId>,
    in_flight: Option<(Part, Pending<PartId>)>,
    /// The first error. A part is missing after it, so every later call must fail too.
    failure: Option<Error>,
}

#[derive(Clone)]
struct Part {
    path: Path,
    upload: MultipartId,
    index: usize,
    content: PutPayload,
}

impl Part {
    async fn send(self, s3: AmazonS3) -> object_store::Result<PartId> {
        s3.put_part(&self.path, &self.upload, self.index, self.content)
            .await
    }
}

impl S3Upload {
    pub(super) fn new(store: S3Store, key: &str, path: Path) -> S3Upload {
        S3Upload {
            store,
            key: key.to_owned(),
            path,
            buffer: Vec::new(),
            multipart: None,
            stored: Vec::new(),
            in_flight: None,
            failure: None,
        }
    }

    /// The size of the part that is being filled.
    fn part_bytes(&self) -> usize {
        part_bytes(self.stored.len() + usize::from(self.in_flight.is_some()))
    }

    fn send_part(&mut self) -> object_store::Result<()> {
        self.wait_for_part()?;
        let (upload, _) = match &mut self.multipart {
            Some(multipart) => multipart,
            unset => {
                let path = self.path.clone();
                let (attributes, token) = self.store.attributes_with_token(self.buffer.len());
                let start = |s3: AmazonS3| async move {
                    s3.create_multipart_opts(&path, attributes.into()).await
                };
                unset.insert((self.store.run(start)?, token))
            }
        };
        let part = Part {
            path: self.path.clone(),
            upload: upload.clone(),
            index: self.stored.len(),
            content: std::mem::take(&mut self.buffer).into(),
        };
        let request = part.clone().send(self.store.client.clone());
        self.in_flight = Some((part, self.store.runtime.spawn(request)));
        Ok(())
    }

    fn wait_for_part(&mut self) -> object_store::Result<()> {
        if let Some((part, pending)) = self.in_flight.take() {
            // Only the first attempt runs in the background.
            let repeat = |_| self.store.run(|s3| part.send(s3));
            self.stored.push(pending.wait().or_else(repeat)?);
        }
        Ok(())
    }

    fn complete(&mut self) -> object_store::Result<()> {
        if !self.buffer.is_empty() {
            self.send_part()?;
        }
        self.wait_for_part()?;
        let (upload, token) = self.multipart.clone().expect("a part was sent");
        let (path, parts) = (self.path.clone(), std::mem::take(&mut self.stored));
        let complete =
            |s3: AmazonS3| async move { s3.complete_multipart(&path, &upload, parts).await };
        if let Err(error) = self.store.run(complete) {
            // An attempt whose reply was lost may have completed the upload.
            let is_complete = failure::code(&error) == Some("NoSuchUpload")
                && self
                    .store
                    .head(self.path.clone())
                    .is_ok_and(|(_, writer)| writer == Some(token));
            if !is_complete {
                return Err(error);
            }
        }
        self.multipart = None;
        Ok(())
    }
}

impl Write for S3Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.failure.is_none()
            && self.buffer.len() == self.part_bytes()
            && let Err(error) = self.send_part()
        {
            self.failure = Some(self.store.error("write", &self.key, &error));
        }
        if let Some(error) = &self.failure {
            return Err(io::Error::other(error.clone()));
        }
        let room = self.part_bytes() - self.buffer.len();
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
        if self.multipart.is_none() {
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
        if let Some((_, pending)) = self.in_flight.take() {
            pending.cancel();
        }
        if let Some((upload, _)) = self.multipart.take() {
            let (s3, path) = (self.store.client.clone(), self.path.clone());
            let abort = async move {
                Ok(tokio::time::timeout(ABORT_TIMEOUT, s3.abort_multipart(&path, &upload)).await)
            };
            // Wait, because the process may be about to exit. After a failure, the parts remain
            // unlisted until a lifecycle rule removes them.
            self.store.runtime.spawn(abort).wait().ok();
        }
    }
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
