//! Builds the S3 client from resolved settings. The client itself reads no `AWS_*` variable.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{
    AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredentialProvider,
};
use object_store::{BackoffConfig, RetryConfig};
use reqwest::Url;

use super::checksum::ChecksumTransport;
use super::keys::Keys;
use super::transport::Transport;
use crate::settings::{Credentials, Settings};

/// The retry policy. A refused connection fails within 4 s. No attempt starts later than 10 s after
/// the first, so with the stall timeout a request to an unresponsive store fails within 30 s.
const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_secs(1),
        base: 3.0,
    },
    max_retries: 5,
    retry_timeout: Duration::from_secs(9),
};

/// Returns a client that deletes objects one by one, and one that deletes in bulk.
pub(super) fn build(
    bucket: &str,
    mut settings: Settings,
    keys: Option<Arc<Keys>>,
    stall_timeout: Duration,
) -> Result<(AmazonS3, AmazonS3), String> {
    let requests = &settings.requests;
    if let Some(endpoint) = settings
        .endpoint
        .as_mut()
        .filter(|_| requests.is_virtual_hosted)
    {
        prepend_bucket(endpoint, bucket)?;
    }
    let transport = Transport::new(&settings, stall_timeout)?;
    let mut builder = AmazonS3Builder::new()
        .with_http_connector(transport.clone())
        .with_retry(RETRY)
        .with_bucket_name(bucket)
        .with_virtual_hosted_style_request(requests.is_virtual_hosted)
        .with_region(&settings.region);
    if let Some(endpoint) = &settings.endpoint {
        builder = builder
            .with_endpoint(endpoint.as_str().trim_end_matches('/'))
            .with_allow_http(true);
    }
    for (key, value) in [
        ("aws_server_side_encryption", &requests.encryption),
        ("aws_sse_kms_key_id", &requests.kms_key_id),
    ] {
        if let Some(value) = value {
            builder = builder.with_config(key.parse().expect("a key of the client"), value);
        }
    }
    let region = settings.region.clone();
    let credentials: AwsCredentialProvider = match keys {
        Some(keys) => keys,
        None => role_credentials(builder.clone(), settings)?,
    };
    let builder = builder
        .with_credentials(credentials.clone())
        .with_http_connector(ChecksumTransport {
            transport,
            credentials,
            region,
            is_required: Arc::default(),
        });
    let finish = |builder: AmazonS3Builder| builder.build().map_err(|error| error.to_string());
    Ok((
        finish(builder.clone().with_disable_bulk_delete(true))?,
        finish(builder)?,
    ))
}

fn prepend_bucket(endpoint: &mut Url, bucket: &str) -> Result<(), &'static str> {
    // A host name ignores case, and so could lead to another bucket.
    let domain = endpoint
        .domain()
        .filter(|_| !bucket.contains(char::is_uppercase));
    let host = domain.map(|domain| format!("{bucket}.{domain}"));
    host.and_then(|host| endpoint.set_host(Some(&host)).ok()).ok_or(
        "CSTORE_S3_ADDRESSING_STYLE=virtual requires an endpoint with a host name, and a bucket \
         name in lower case",
    )
}

/// The library exposes its providers only through a finished client.
fn role_credentials(
    mut builder: AmazonS3Builder,
    settings: Settings,
) -> Result<AwsCredentialProvider, String> {
    let credentials = match settings.credentials {
        Credentials::Static { .. } => unreachable!("access keys have their own provider"),
        Credentials::WebIdentity {
            token_file,
            role_arn,
            session_name,
        } => vec![
            (Key::WebIdentityTokenFile, Some(token_file)),
            (Key::RoleArn, Some(role_arn)),
            (Key::RoleSessionName, session_name),
            (Key::StsEndpoint, settings.sts_endpoint.map(String::from)),
        ],
        Credentials::EcsTask { relative_uri } => {
            vec![(Key::ContainerCredentialsRelativeUri, Some(relative_uri))]
        }
        Credentials::EksPod { uri, token_file } => vec![
            (Key::ContainerCredentialsFullUri, Some(uri)),
            (Key::ContainerAuthorizationTokenFile, Some(token_file)),
        ],
        // Without other credentials, the client asks the instance metadata service.
        Credentials::Ec2Instance => Vec::new(),
    };
    for (key, value) in credentials {
        if let Some(value) = value {
            builder = builder.with_config(key, value);
        }
    }
    let client = builder.build().map_err(|error| error.to_string())?;
    Ok(client.credentials().clone())
}
