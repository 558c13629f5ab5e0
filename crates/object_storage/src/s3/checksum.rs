//! Adds `Content-MD5` to uploads once the store has asked for it, as a bucket with Object Lock
//! does. Other buckets are spared the second hash, because the signature covers the content. The
//! client's own `x-amz-checksum-*` headers would not do: several providers reject them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use base64::prelude::{BASE64_STANDARD, Engine};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use reqwest::header::AUTHORIZATION;
use reqwest::{Method, StatusCode};

use super::transport::Transport;

/// A smaller body fits the socket's buffer, so that an early reply is not lost.
const LARGE_BODY_BYTES: usize = 64 << 10;

#[derive(Clone, Debug)]
pub(super) struct ChecksumTransport {
    pub(super) transport: Transport,
    pub(super) credentials: AwsCredentialProvider,
    pub(super) region: String,
    pub(super) is_required: Arc<AtomicBool>,
}

impl ChecksumTransport {
    async fn send_with_checksum(
        &self,
        mut request: HttpRequest,
    ) -> Result<HttpResponse, HttpError> {
        let content = request.body().clone().collect().await?.to_bytes();
        let checksum = BASE64_STANDARD.encode(Md5::digest(&content));
        let headers = request.headers_mut();
        headers.insert(
            "content-md5",
            checksum.parse().expect("base64 is a valid header value"),
        );
        // The signature must cover the new header.
        headers.remove(AUTHORIZATION);
        headers.remove("x-amz-security-token");
        *request.body_mut() = content.into();
        let failed = |error| HttpError::new(HttpErrorKind::Unknown, error);
        let credential = self.credentials.get_credential().await.map_err(failed)?;
        AwsAuthorizer::new(&credential, "s3", &self.region)
            .try_authorize(&mut request, None)
            .map_err(failed)?;
        self.transport.call(request).await
    }
}

#[async_trait::async_trait]
impl HttpService for ChecksumTransport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method() != Method::PUT {
            return self.transport.call(request).await;
        }
        if self.is_required.load(Relaxed) {
            return self.send_with_checksum(request).await;
        }
        let outcome = self.transport.call(request.clone()).await;
        // The wording of the demand differs between stores. One that rejects a large upload early
        // may also close the connection before its reply is read.
        let may_need_checksum = match &outcome {
            Ok(response) => response.status() == StatusCode::BAD_REQUEST,
            Err(error) => {
                error.kind() == HttpErrorKind::Request
                    && request.body().content_length() >= LARGE_BODY_BYTES
            }
        };
        if !may_need_checksum {
            return outcome;
        }
        let response = self.send_with_checksum(request).await?;
        self.is_required
            .fetch_or(response.status().is_success(), Relaxed);
        Ok(response)
    }
}

impl HttpConnector for ChecksumTransport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}
