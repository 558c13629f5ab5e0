//! HTTP for the S3 client, with a stall timeout in place of a total one: a transfer may take any
//! time as long as bytes move. (`reqwest`'s read timeout keeps running during an upload.)

use std::error::Error;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use reqwest::header::CONTENT_LENGTH;
use reqwest::{Certificate, Url};
use tokio::sync::Notify;

use crate::settings::{Credentials, Settings};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Shorter than the 20 s after which Amazon closes an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// The chunk size of request bodies. The HTTP library buffers up to 16 chunks, so small chunks keep
/// the stall timeout's view of the progress accurate.
const CHUNK_BYTES: usize = 16 << 10;
/// AWS serves role credentials over IPv6 in `fd00:ec2::/32` instead of the link-local range.
const AWS_LOCAL_PREFIX: [u16; 2] = [0xfd00, 0xec2];

#[derive(Clone, Debug)]
pub(super) struct Transport {
    /// The client for non-local hosts, which honors `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`.
    proxied: reqwest::Client,
    direct: reqwest::Client,
    /// `BUCKET.localhost`, if that is the endpoint. Not every resolver knows such names (RFC 6761).
    loopback_name: Option<String>,
    stall_timeout: Duration,
}

/// A request that got no complete response.
#[derive(Debug, thiserror::Error)]
#[error("{origin}: {cause}")]
pub(super) struct TransportError {
    origin: String,
    cause: String,
}

impl Transport {
    pub(super) fn new(settings: &Settings, stall_timeout: Duration) -> Result<Transport, String> {
        // This fails only if the process already has a crypto provider, which is fine.
        rustls::crypto::ring::default_provider()
            .install_default()
            .ok();
        let host = settings.endpoint.as_ref().and_then(Url::host_str);
        let loopback_name =
            host.filter(|it| settings.requests.is_virtual_hosted && it.ends_with(".localhost"));
        let mut direct = reqwest::Client::builder().no_proxy();
        if let Some(name) = loopback_name {
            let addresses = [
                (Ipv4Addr::LOCALHOST, 0).into(),
                (Ipv6Addr::LOCALHOST, 0).into(),
            ];
            direct = direct.resolve_to_addrs(name, &addresses);
        }
        Ok(Transport {
            proxied: http_client(reqwest::Client::builder(), settings)?,
            direct: http_client(direct, settings)?,
            loopback_name: loopback_name.map(str::to_owned),
            stall_timeout,
        })
    }

    /// Sends the request and reads the whole response. Signals `progress` for every chunk.
    async fn exchange(
        &self,
        request: reqwest::RequestBuilder,
        content: Bytes,
        progress: Arc<Notify>,
    ) -> reqwest::Result<HttpResponse> {
        let body = if content.is_empty() {
            content.into()
        } else {
            let progress = Arc::clone(&progress);
            let chunks = (0..content.len()).step_by(CHUNK_BYTES).map(move |start| {
                progress.notify_one();
                let end = content.len().min(start + CHUNK_BYTES);
                Ok::<_, std::io::Error>(content.slice(start..end))
            });
            reqwest::Body::wrap_stream(stream::iter(chunks))
        };
        let mut response = request.body(body).send().await?;
        let mut content = Vec::new();
        // Preallocation is best effort, because the declared length is untrusted.
        let length = response.content_length().and_then(|it| it.try_into().ok());
        content.try_reserve_exact(length.unwrap_or(0)).ok();
        progress.notify_one();
        while let Some(chunk) = response.chunk().await? {
            progress.notify_one();
            content.extend_from_slice(&chunk);
        }
        let mut complete = HttpResponse::new(content.into());
        *complete.status_mut() = response.status();
        *complete.headers_mut() = std::mem::take(response.headers_mut());
        Ok(complete)
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (mut parts, body) = request.into_parts();
        let url = Url::parse(&parts.uri.to_string())
            .map_err(|error| HttpError::new(HttpErrorKind::InvalidRequest, error))?;
        let origin = url.origin().ascii_serialization();
        let content = body.collect().await?.to_bytes();
        if !content.is_empty() {
            parts.headers.insert(CONTENT_LENGTH, content.len().into());
        }
        let client = if is_local(&url) || url.host_str() == self.loopback_name.as_deref() {
            &self.direct
        } else {
            &self.proxied
        };
        let request = client.request(parts.method, url).headers(parts.headers);
        let progress = Arc::new(Notify::new());
        let stall = async {
            let next_chunk = || tokio::time::timeout(self.stall_timeout, progress.notified());
            while next_chunk().await.is_ok() {}
        };
        let (kind, cause) = tokio::select! {
            biased;
            result = self.exchange(request, content, Arc::clone(&progress)) => match result {
                Ok(response) => return Ok(response),
                Err(error) if error.is_connect() && error.is_timeout() => {
                    (HttpErrorKind::Connect, "connection timed out".to_owned())
                }
                // `object_store` always retries this error kind, which is safe because all of this
                // crate's requests can be repeated.
                Err(error) => (HttpErrorKind::Request, root_cause(&error)),
            },
            () = stall => {
                (HttpErrorKind::Timeout, format!("no response for {:?}", self.stall_timeout))
            }
        };
        Err(HttpError::new(kind, TransportError { origin, cause }))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

/// An error and its sources, outermost first.
pub(super) fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    causes(error).last().unwrap_or(error).to_string()
}

/// Whether the host is a loopback or link-local address. Requests to such a host must bypass any
/// proxy. The proxy would either connect to that address on its own machine and return that
/// machine's role credentials, or see this machine's credentials.
pub(super) fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or("").trim_matches(['[', ']']);
    match host.parse().map(|address: IpAddr| address.to_canonical()) {
        Ok(IpAddr::V4(address)) => address.is_loopback() || address.is_link_local(),
        Ok(IpAddr::V6(address)) => {
            address.is_loopback()
                || address.is_unicast_link_local()
                || address.segments().starts_with(&AWS_LOCAL_PREFIX)
        }
        Err(_) => host == "localhost",
    }
}

fn http_client(
    builder: reqwest::ClientBuilder,
    settings: &Settings,
) -> Result<reqwest::Client, String> {
    let mut builder = builder
        .user_agent("cstore")
        .http1_only()
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(IDLE_TIMEOUT);
    let endpoint = settings.endpoint.as_ref();
    if let Some(path) = &settings.ca_bundle {
        let name = format!("the CA bundle {}", path.display());
        let pem = std::fs::read(path).map_err(|it| format!("cannot read {name}: {it}"))?;
        let certificates = Certificate::from_pem_bundle(&pem).unwrap_or_default();
        if certificates.is_empty() {
            return Err(format!("{name} contains no PEM certificate"));
        }
        builder = builder.tls_certs_only(certificates);
    } else if endpoint.is_some_and(|url| url.scheme() == "http")
        && matches!(settings.credentials, Credentials::Static { .. })
    {
        // Plain HTTP must work in a container that has no system certificates.
        builder = builder.tls_certs_only([]);
    }
    builder.build().map_err(|error| {
        let cause = root_cause(&error);
        format!("cannot set up TLS: {cause}; set AWS_CA_BUNDLE to a file of CA certificates")
    })
}
