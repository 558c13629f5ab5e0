//! A store in an S3 bucket, through the `object_store` crate.
//!
//! The service must support conditional PUT (`If-None-Match: *`) and strongly consistent reads and
//! listings. The client retries each request for a few seconds; longer outages are left to the
//! caller.

mod client;
mod failure;
mod runtime;
#[cfg(test)]
mod tests;
mod transport;
mod upload;

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::AmazonS3;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{
    Attribute, AttributeValue, GetOptions, ObjectStore, ObjectStoreExt, PutMode, PutOptions,
};
use reqwest::StatusCode;

use crate::settings::Settings;
use crate::{Error, Location, Object, Store, Upload, key};
use runtime::Runtime;

/// The metadata field in which `create` stores a random token that identifies the call.
const WRITER_FIELD: &str = "cstore-writer";
const CREATE_ATTEMPTS_MAX: usize = 3;
/// S3's limit on the number of keys in one delete request.
const DELETE_KEYS_MAX: usize = 1000;

#[derive(Clone)]
pub(crate) struct S3Store {
    location: Location,
    /// The prefix added to every key: empty, or ending in `/`.
    prefix: String,
    client: AmazonS3,
    runtime: Arc<Runtime>,
}

impl S3Store {
    pub(crate) fn new(bucket: &str, prefix: &str, settings: Settings) -> Result<S3Store, String> {
        S3Store::with_stall_timeout(bucket, prefix, settings, transport::STALL_TIMEOUT)
    }

    fn with_stall_timeout(
        bucket: &str,
        prefix: &str,
        settings: Settings,
        stall_timeout: Duration,
    ) -> Result<S3Store, String> {
        Ok(S3Store {
            location: Location::S3 {
                bucket: bucket.to_owned(),
                prefix: prefix.to_owned(),
            },
            prefix: key::directory_prefix(prefix)?,
            client: client::build(bucket, settings, stall_timeout)?,
            runtime: Arc::new(Runtime::new().map_err(|error| error.to_string())?),
        })
    }

    fn run<T: Send + 'static, F>(&self, task: impl FnOnce(AmazonS3) -> F) -> object_store::Result<T>
    where
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        self.runtime.spawn(task(self.client.clone())).wait()
    }

    fn path(&self, action: &'static str, key: &str) -> Result<Path, Error> {
        key::check(key).map_err(|reason| Error::failed(action, self.url(key), reason))?;
        let path = Path::parse(format!("{}{key}", self.prefix));
        path.map_err(|error| Error::failed(action, self.url(key), error))
    }

    fn error(&self, action: &'static str, key: &str, error: &object_store::Error) -> Error {
        let url = self.url(key);
        if failure::code(error) == Some("NoSuchKey") {
            return Error::NotFound { url };
        }
        Error::failed(action, url, failure::describe(error))
    }

    /// The object's size and `WRITER_FIELD`.
    fn head(&self, path: Path) -> object_store::Result<(u64, Option<AttributeValue>)> {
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
            Ok((result.meta.size, writer.cloned()))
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
        let mut options = PaginatedListOptions {
            // MinIO rejects a starting point outside the prefix.
            offset: (after > prefix && after.starts_with(&prefix)).then(|| after.clone()),
            delimiter: delimiter.map(Into::into),
            ..PaginatedListOptions::default()
        };
        let result = self.run(|s3| async move {
            let (mut objects, mut directories) = (Vec::new(), Vec::new());
            loop {
                let page = s3.list_paginated(Some(&prefix), options.clone()).await?;
                directories.extend(page.result.common_prefixes);
                for object in page.result.objects {
                    let path: &str = object.location.as_ref();
                    // The prefix check drops the marker object that S3 consoles create for a
                    // folder.
                    if path.starts_with(&prefix) && path > after.as_str() {
                        objects.push(Object {
                            key: path[root_bytes..].to_owned(),
                            bytes: object.size,
                            modified_ms: object.last_modified.timestamp_millis(),
                        });
                    }
                }
                options.page_token = page.page_token.filter(|token| !token.is_empty());
                if options.page_token.is_none() {
                    return Ok((objects, directories));
                }
            }
        });
        result
            .map_err(|error| Error::failed("list", self.url(directory), failure::describe(&error)))
    }
}

impl Store for S3Store {
    fn url(&self, key: &str) -> String {
        self.location.url(key)
    }

    fn put(&self, key: &str, content: Vec<u8>) -> Result<(), Error> {
        let path = self.path("write", key)?;
        let result = self.run(|s3| async move { s3.put(&path, content.into()).await.map(drop) });
        result.map_err(|error| self.error("write", key, &error))
    }

    fn create(&self, key: &str, content: Vec<u8>) -> Result<bool, Error> {
        let path = self.path("write", key)?;
        let token = AttributeValue::from(format!("{:016x}", RandomState::new().hash_one(key)));
        let mut options = PutOptions::from(PutMode::Create);
        let field = Attribute::Metadata(WRITER_FIELD.into());
        options.attributes.insert(field, token.clone());
        let content = object_store::PutPayload::from(content);
        for _ in 0..CREATE_ATTEMPTS_MAX {
            let (target, content, options) = (path.clone(), content.clone(), options.clone());
            match self.run(|s3| async move { s3.put_opts(&target, content, options).await }) {
                Ok(_) => return Ok(true),
                Err(object_store::Error::AlreadyExists { .. }) => {}
                Err(error) => return Err(self.error("write", key, &error)),
            }
            // The existing object may be this call's own, if the client retried after a lost reply.
            // Compare the token rather than the content, which can be the same for two writers.
            match self
                .head(path.clone())
                .map_err(|it| self.error("write", key, &it))
            {
                Ok((_, writer)) => return Ok(writer == Some(token)),
                // The conflict (409) was with a write that has not completed, or with a deletion.
                Err(Error::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let cause = "other requests for the same key keep conflicting with this one";
        Err(Error::failed("write", self.url(key), cause))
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
        let result = self.head(self.path("read", key)?).map(|(bytes, _)| bytes);
        result.map_err(|error| self.error("read", key, &error))
    }

    fn list(&self, directory: &str, after: Option<&str>) -> Result<Vec<Object>, Error> {
        let (mut objects, _) = self.scan(directory, after.unwrap_or(""), None)?;
        objects.sort_by(|a, b| a.key.cmp(&b.key));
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
            let batch = stream::iter(batch.to_vec()).map(Ok).boxed();
            let result = self.run(|s3| s3.delete_stream(batch).try_collect::<Vec<_>>());
            result.map_err(|error| self.error("delete from", "", &error))?;
        }
        Ok(())
    }

    fn upload(&self, key: &str) -> Result<Box<dyn Upload>, Error> {
        let path = self.path("write", key)?;
        Ok(Box::new(upload::S3Upload::new(self.clone(), key, path)))
    }
}
