//! Classifies the S3 client's errors, and reduces them to one line.
//!
//! Of a response, only the status, the error code and the message are kept. The rest of the XML can
//! repeat the signed request, including the session token.

use object_store::RetryError;
use reqwest::StatusCode;

use super::transport::{TransportError, causes, root_cause};

const MESSAGE_CHARS_MAX: usize = 200;

/// The HTTP status, if the store answered.
pub(super) fn status(error: &object_store::Error) -> Option<StatusCode> {
    find::<RetryError>(error)?.status()
}

/// S3's error code, such as `NoSuchKey`. The response to HEAD has none.
pub(super) fn code(error: &object_store::Error) -> Option<&str> {
    element(error, "Code")
}

pub(super) fn is_missing_key(error: &object_store::Error) -> bool {
    code(error) == Some("NoSuchKey")
}

/// Whether a bucket lock of Cloudflare R2, or a retention policy or hold of Google Cloud Storage,
/// protects the object.
pub(super) fn is_locked(error: &object_store::Error) -> bool {
    matches!(
        code(error),
        Some("ObjectLockedByBucketPolicy" | "ObjectUnderActiveHold" | "RetentionPolicyNotMet")
    )
}

/// Whether a PUT may have failed only because its key exists. Credentials can have the permission
/// to create objects without that to replace them.
pub(super) fn may_forbid_overwrite(error: &object_store::Error) -> bool {
    is_locked(error) || code(error) == Some("AccessDenied")
}

/// Whether the same request may succeed later.
pub(super) fn is_temporary(error: &object_store::Error) -> bool {
    find::<TransportError>(error).is_some()
        || status(error).is_some_and(|it| matches!(it.as_u16(), 408 | 429 | 500 | 502..=504 | 520..))
        // These also come with the status 200, 400 or 409.
        || matches!(code(error), Some("InternalError" | "OperationAborted" | "RequestTimeout" | "ServiceUnavailable" | "SlowDown"))
}

/// Whether the store lacks the operation or one of its headers.
pub(super) fn is_unsupported(error: &object_store::Error) -> bool {
    status(error).is_some_and(|it| matches!(it.as_u16(), 405 | 501))
        || matches!(
            code(error),
            Some("InvalidArgument" | "InvalidRequest" | "NotImplemented" | "UnsupportedHeader")
        )
}

/// Whether other credentials may help. An expired session token has the status 400.
pub(super) fn may_be_unauthorized(error: &object_store::Error) -> bool {
    status(error).is_some_and(|it| matches!(it.as_u16(), 400 | 401 | 403))
}

pub(super) fn describe(error: &object_store::Error) -> String {
    if let Some(error) = find::<TransportError>(error) {
        return error.to_string();
    }
    let Some(status) = status(error) else {
        return shorten(&root_cause(error));
    };
    let Some(code) = code(error) else {
        return format!("the endpoint answered HTTP {status} without an S3 error code");
    };
    let message = match code {
        "NoSuchBucket" => "the bucket does not exist",
        "InvalidAccessKeyId" => "the access key ID is unknown to this endpoint",
        "SignatureDoesNotMatch" => "the secret access key is wrong",
        "AccessDenied" => "access denied; check the permissions of the credentials",
        "RequestTimeTooSkewed" => "the clock of this machine differs too much from the store's",
        _ => element(error, "Message").unwrap_or("the request failed"),
    };
    format!(
        "{} (HTTP {} {})",
        shorten(message),
        status.as_u16(),
        shorten(code)
    )
}

fn find<T: std::error::Error + 'static>(error: &object_store::Error) -> Option<&T> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

fn element<'a>(error: &'a object_store::Error, name: &str) -> Option<&'a str> {
    let body = find::<RetryError>(error)?.body()?;
    let (_, rest) = body.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0.trim())
}

fn shorten(text: &str) -> String {
    let text: String = text.chars().take(MESSAGE_CHARS_MAX).collect();
    let quotes = ["&#39;", "&apos;", "&#34;", "&quot;"];
    quotes.iter().fold(text, |text, it| text.replace(it, "'"))
}
