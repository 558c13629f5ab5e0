//! Builds the S3 client from resolved settings. The client itself reads no `AWS_*` variable.

use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::{BackoffConfig, RetryConfig};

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

pub(super) fn build(
    bucket: &str,
    settings: Settings,
    stall_timeout: Duration,
) -> Result<AmazonS3, String> {
    let mut builder = AmazonS3Builder::new()
        .with_http_connector(Transport::new(&settings, stall_timeout)?)
        .with_retry(RETRY)
        .with_bucket_name(bucket)
        .with_region(settings.region);
    if let Some(endpoint) = settings.endpoint {
        builder = builder.with_endpoint(endpoint).with_allow_http(true);
    }
    let credentials = match settings.credentials {
        Credentials::Static {
            key_id,
            secret,
            token,
        } => vec![
            (Key::AccessKeyId, Some(key_id)),
            (Key::SecretAccessKey, Some(secret)),
            (Key::Token, token),
        ],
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
    builder.build().map_err(|error| error.to_string())
}
