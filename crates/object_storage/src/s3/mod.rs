//! A store in an S3 bucket, through the `object_store` crate.
//!
//! The service must have strongly consistent reads and listings. Its replies show whether it
//! requires checksums, and whether it supports conditional PUT and bulk deletion. The client retries
//! each request for a few seconds, and `patience.rs` decides about longer outages.

mod checksum;
mod client;
mod create;
mod failure;
mod keys;
mod patience;
mod runtime;
#[cfg(test)]
mod tests;
mod transport;
mod upload;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use cold_sort::ColdSort;
use futures_util::{StreamExt, stream};
use object_store::aws::AmazonS3;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{
    Attribute, AttributeValue, Attributes, GetOptions, ListResult, ObjectStore, ObjectStoreExt,
    PutOptions, PutPayload,
};
use reqwest::{StatusCode, Url};

use crate::settings::Settings;
use crate::{Error, Location, Object, Retries, Store, Upload, Version, key};
use keys::{Keys, Reload};
use patience::Patience;
use runtime::Runtime;

/// The metadata field for a random token, by which a call recognizes its object after a lost reply.
const WRITER_FIELD: &str = "cstore-writer";
/// S3's limit on the number of keys in one delete request.
const DELETE_KEYS_MAX: usize = 1000;
/// Smaller objects keep the default storage class. Amazon's cheaper classes bill this size for a
/// month or more, even for a record that is rewritten every few seconds.
const STORAGE_CLASS_BYTES_MIN: usize = 128 << 10;

#[derive(Clone)]
pub(crate) struct S3Store {
    location: Location,
    /// The prefix added to every key: empty, or ending in `/`.
    prefix: String,
    remote_id: String,
    client: AmazonS3,
    bulk_client: AmazonS3,
    storage_class: Option<String>,
    keys: Option<Arc<Keys>>,
    patience: Arc<Patience>,
    support: Arc<Support>,
    runtime: Arc<Runtime>,
}

/// What the store's replies have shown so far.
#[derive(Default)]
struct Support {
    has_conditional_put: OnceLock<bool>,
    lacks_bulk_delete: AtomicBool,
}

impl S3Store {
    pub(crate) fn new(
        bucket: &str,
        prefix: &str,
        mut settings: Settings,
        retries: Retries,
        reload: Reload,
    ) -> Result<S3Store, String> {
        if retries == Retries::Brief {
            settings.requests.retry_period = Some(Duration::ZERO);
        }
        S3Store::with_stall_timeout(bucket, prefix, settings, reload, transport::STALL_TIMEOUT)
    }

    fn with_stall_timeout(
        bucket: &str,
        prefix: &str,
        settings: Settings,
        reload: Reload,
        stall_timeout: Duration,
    ) -> Result<S3Store, String> {
        let service = settings
            .endpoint
            .as_ref()
            .map_or(&*settings.region, Url::as_str);
        let remote_id = format!("{service} {bucket}/{prefix}");
        let keys = Keys::new(&settings, reload);
        let patience = Arc::new(Patience::new(settings.requests.retry_period));
        let storage_class = settings.requests.storage_class.clone();
        let (client, bulk_client) = client::build(bucket, settings, keys.clone(), stall_timeout)?;
        Ok(S3Store {
            location: Location::S3 {
                bucket: bucket.to_owned(),
                prefix: prefix.to_owned(),
            },
            prefix: key::directory_prefix(prefix)?,
            remote_id,
            client,
            bulk_client,
            storage_class,
            keys,
            patience,
            support: Arc::default(),
            runtime: Arc::new(Runtime::new().map_err(|error| error.to_string())?),
        })
    }

    /// Runs a request, and repeats it after a temporary failure or a rotation of the keys.
    fn run<T: Send + 'static, F>(
        &self,
        task: impl FnOnce(AmazonS3) -> F + Clone,
    ) -> object_store::Result<T>
    where
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        let mut failing_since = None;
        loop {
            let used = self.keys.as_deref().map(Keys::current);
            let outcome = self.runtime.spawn(task.clone()(self.client.clone())).wait();
            if outcome
                .as_ref()
                .err()
                .is_none_or(|it| failure::status(it).is_some())
            {
                self.patience.note_answer();
            }
            let Err(error) = &outcome else { return outcome };
            let repeats = if failure::is_temporary(error) {
                self.back_off(&mut failing_since, error)
            } else {
                failure::may_be_unauthorized(error)
                    && self.keys.as_deref().map(Keys::reload) != used
            };
            if !repeats {
                return outcome;
            }
        }
    }

    /// Waits after a temporary failure, and returns whether to try again.
    fn back_off(&self, failing_since: &mut Option<Instant>, error: &object_store::Error) -> bool {
        let elapsed = failing_since.get_or_insert_with(Instant::now).elapsed();
        self.patience
            .back_off(elapsed, &self.error("access", "", error).to_string())
    }

    /// The attributes of a new object of this size.
    fn attributes(&self, bytes: usize) -> Attributes {
        let class = self
            .storage_class
            .clone()
            .filter(|_| bytes >= STORAGE_CLASS_BYTES_MIN);
        Attributes::from_iter(class.map(|it| (Attribute::StorageClass, it)))
    }

    /// Like `attributes`, with a new token in `WRITER_FIELD`.
    fn attributes_with_token(&self, bytes: usize) -> (Attributes, AttributeValue) {
        let token = AttributeValue::from(format!("{:016x}", patience::random()));
        let mut attributes = self.attributes(bytes);
        attributes.insert(Attribute::Metadata(WRITER_FIELD.into()), token.clone());
        (attributes, token)
    }

    fn put_at(
        &self,
        path: &Path,
        content: PutPayload,
        options: PutOptions,
    ) -> object_store::Result<()> {
        let path = path.clone();
        self.run(|s3| async move { s3.put_opts(&path, content, options).await.map(drop) })
    }

    fn delete_batch(&self, paths: &[Path]) -> object_store::Result<()> {
        let delete_with = |client: &AmazonS3| {
            self.run(|_| {
                let mut outcomes =
                    client.delete_stream(stream::iter(paths.to_vec()).map(Ok).boxed());
                // Some stores report a missing key. For a bulk request, that is a real failure.
                let is_single = std::ptr::eq(client, &self.client);
                async move {
                    while let Some(outcome) = outcomes.next().await {
                        if !(is_single && outcome.as_ref().is_err_and(failure::is_missing_key)) {
                            outcome?;
                        }
                    }
                    Ok(())
                }
            })
        };
        if self.support.lacks_bulk_delete.load(Relaxed) {
            return delete_with(&self.client);
        }
        match delete_with(&self.bulk_client) {
            // Stores reject bulk requests in many ways, and the client hides the error codes of
            // individual keys. Single requests either succeed or show the cause.
            Err(error) if !failure::is_temporary(&error) => {
                delete_with(&self.client)?;
                self.support
                    .lacks_bulk_delete
                    .store(failure::status(&error).is_some(), Relaxed);
                Ok(())
            }
            outcome => outcome,
        }
    }

    fn list_pages(
        &self,
        prefix: &str,
        mut options: PaginatedListOptions,
        mut take: impl FnMut(ListResult),
    ) -> object_store::Result<()> {
        loop {
            let (prefix, request) = (prefix.to_owned(), options.clone());
            let page =
                self.run(|s3| async move { s3.list_paginated(Some(&prefix), request).await })?;
            take(page.result);
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            if options.page_token.is_none() {
                return Ok(());
            }
        }
    }

    fn path(&self, action: &'static str, key: &str) -> Result<Path, Error> {
        key::check(key).map_err(|reason| Error::failed(action, self.url(key), reason))?;
        let path = Path::parse(format!("{}{key}", self.prefix));
        path.map_err(|error| Error::failed(action, self.url(key), error))
    }

    fn error(&self, action: &'static str, key: &str, error: &object_store::Error) -> Error {
        let url = self.url(key);
        if failure::is_missing_key(error) {
            return Error::NotFound { url };
        }
        Error::failed(action, url, failure::describe(error))
    }

    /// The object's version and `WRITER_FIELD`.
    fn head(&self, path: Path) -> object_store::Result<(Version, Option<AttributeValue>)> {
        self.run(|s3| async move {
            let result = match s3.get_opts(&path, GetOptions::new().with_head(true)).await {
                // A HEAD response has no body, so it cannot distinguish a missing key from a
                // missing bucket, or a wrong secret from a lack of permission. Repeat the request
                // as a one-byte GET to get the error code.
                Err(error) if failure::status(&error).is_some_and(|it| it.is_client_error()) => {
                    let first_byte = GetOptions::new().with_range(Some(0..1));
                    s3.get_opts(&path, first_byte).await?
                }
                result => result?,
            };
            let writer = result
                .attributes
                .get(&Attribute::Metadata(WRITER_FIELD.into()));
            let (bytes, tag) = (result.meta.size, result.meta.e_tag);
            Ok((Version { bytes, tag }, writer.cloned()))
        })
    }

    /// The objects and the subdirectories' paths, from all pages of a listing.
    fn scan(
        &self,
        directory: &str,
        after: &str,
        delimiter: Option<&'static str>,
    ) -> Result<(Vec<Object>, Vec<Path>), Error> {
        let directory_prefix = key::directory_prefix(directory)
            .map_err(|reason| Error::failed("list", self.url(directory), reason))?;
        let prefix = format!("{}{directory_prefix}", self.prefix);
        let (after, root_bytes) = (format!("{}{after}", self.prefix), self.prefix.len());
        let options = PaginatedListOptions {
            // MinIO rejects a starting point outside the prefix.
            offset: (after > prefix && after.starts_with(&prefix)).then(|| after.clone()),
            delimiter: delimiter.map(Into::into),
            ..PaginatedListOptions::default()
        };
        // The prefix check drops the marker object that S3 consoles create for a folder.
        let is_listed = |path: &str| {
            let is_reserved = |segment: &str| segment.starts_with(key::RESERVED_PREFIX);
            path.strip_prefix(&prefix)
                .is_some_and(|it| !it.split('/').any(is_reserved))
        };
        let (mut objects, mut directories) = (Vec::new(), Vec::new());
        let result = self.list_pages(&prefix, options, |page| {
            directories.extend(
                page.common_prefixes
                    .into_iter()
                    .filter(|it| is_listed(it.as_ref())),
            );
            for object in page.objects {
                let path: &str = object.location.as_ref();
                if is_listed(path) && path > after.as_str() {
                    objects.push(Object {
                        key: path[root_bytes..].to_owned(),
                        bytes: object.size,
                        modified_ms: object.last_modified.timestamp_millis(),
                    });
                }
            }
        });
        result
            .map(|()| (objects, directories))
            .map_err(|error| Error::failed("list", self.url(directory), failure::describe(&error)))
    }
}

impl Store for S3Store {
    fn url(&self, key: &str) -> String {
        self.location.url(key)
    }

    fn remote_id(&self) -> Option<String> {
        Some(self.remote_id.clone())
    }

    fn put(&self, key: &str, content: Vec<u8>) -> Result<(), Error> {
        let (path, attributes) = (self.path("write", key)?, self.attributes(content.len()));
        let result = self.put_at(&path, content.into(), attributes.into());
        result.map_err(|error| {
            if failure::is_locked(&error)
                || (failure::may_forbid_overwrite(&error) && self.head(path).is_ok())
            {
                return Error::locked("overwrite", &self.url(key), &failure::describe(&error));
            }
            self.error("write", key, &error)
        })
    }

    fn create(&self, key: &str, content: Vec<u8>) -> Result<bool, Error> {
        create::create(self, key, content)
    }

    fn get(&self, key: &str) -> Result<Vec<u8>, Error> {
        let path = self.path("read", key)?;
        let result = self.run(|s3| async move { s3.get(&path).await?.bytes().await });
        result
            .map(Vec::from)
            .map_err(|error| self.error("read", key, &error))
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Result<Vec<u8>, Error> {
        let path = self.path("read", key)?;
        // S3 servers parse offsets as signed 64-bit numbers, so the end is clamped.
        let range = range.start..range.end.min(i64::MAX.unsigned_abs());
        if range.is_empty() {
            return self.size(key).map(|_| Vec::new());
        }
        match self.run(|s3| async move { s3.get_range(&path, range).await }) {
            Ok(content) => Ok(content.into()),
            Err(error) if failure::status(&error) == Some(StatusCode::RANGE_NOT_SATISFIABLE) => {
                Ok(Vec::new())
            }
            Err(error) => Err(self.error("read", key, &error)),
        }
    }

    fn size(&self, key: &str) -> Result<u64, Error> {
        self.version(key).map(|it| it.bytes)
    }

    fn version(&self, key: &str) -> Result<Version, Error> {
        let result = self
            .head(self.path("read", key)?)
            .map(|(version, _)| version);
        result.map_err(|error| self.error("read", key, &error))
    }

    fn list(&self, directory: &str, after: Option<&str>) -> Result<Vec<Object>, Error> {
        let (mut objects, _) = self.scan(directory, after.unwrap_or(""), None)?;
        objects.cold_sort_by(|a, b| a.key.cmp(&b.key));
        Ok(objects)
    }

    fn list_directories(&self, directory: &str) -> Result<Vec<String>, Error> {
        let (_, paths) = self.scan(directory, "", Some("/"))?;
        let mut names: Vec<String> = paths
            .iter()
            .filter_map(Path::filename)
            .map(String::from)
            .collect();
        // S3 sorts by the name with its trailing '/', which puts "a-b" before "a".
        names.sort();
        names.dedup();
        Ok(names)
    }

    fn delete(&self, keys: &[String]) -> Result<(), Error> {
        let paths = keys.iter().map(|key| self.path("delete", key));
        for batch in paths
            .collect::<Result<Vec<_>, _>>()?
            .chunks(DELETE_KEYS_MAX)
        {
            self.delete_batch(batch)
                .map_err(|error| match failure::code(&error) {
                    Some("AccessDenied") => Error::DeleteDenied { url: self.url("") },
                    _ if failure::is_locked(&error) => {
                        Error::locked("delete from", &self.url(""), &failure::describe(&error))
                    }
                    _ => self.error("delete from", "", &error),
                })?;
        }
        Ok(())
    }

    fn upload(&self, key: &str) -> Result<Box<dyn Upload>, Error> {
        let path = self.path("write", key)?;
        Ok(Box::new(upload::S3Upload::new(self.clone(), key, path)))
    }
}
