//! The `CSTORE_S3_*` settings, which shape the requests. Whatever a store's replies reveal is
//! detected instead, and has no setting.

use std::time::Duration;

use super::Source;

const ENCRYPTIONS: [&str; 3] = ["AES256", "aws:kms", "aws:kms:dsse"];
/// Objects of these classes cannot be read without a separate retrieval.
const ARCHIVE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];

#[derive(Default)]
pub(crate) struct RequestSettings {
    /// Whether the bucket is part of the host name instead of the path.
    pub(crate) is_virtual_hosted: bool,
    pub(crate) storage_class: Option<String>,
    pub(crate) encryption: Option<String>,
    pub(crate) kms_key_id: Option<String>,
    pub(crate) retry_period: Option<Duration>,
}

/// Takes each setting from the first source that has it.
pub(super) fn resolve(sources: &[Source]) -> Result<RequestSettings, String> {
    let get = |name: &str, expected: &str, is_valid: fn(&str) -> bool| {
        let found = sources.iter().find_map(|it| Some((it, it.first(&[name])?)));
        match found {
            Some((source, value)) if !is_valid(value) => {
                let (name, source) = (name.to_ascii_uppercase(), &source.name);
                Err(format!("CSTORE_{name} in {source} must be {expected}"))
            }
            _ => Ok(found.map(|(_, value)| value.to_owned())),
        }
    };
    let style = get("s3_addressing_style", "path or virtual", |it| {
        matches!(it, "path" | "virtual")
    })?;
    let storage_class = get(
        "s3_storage_class",
        "a class whose objects can be read at once, such as STANDARD_IA",
        |it| is_word(it) && !ARCHIVE_CLASSES.contains(&&*it.to_ascii_uppercase()),
    )?;
    let encryption = get(
        "s3_server_side_encryption",
        "AES256, aws:kms or aws:kms:dsse; SSE-C is not supported",
        |it| ENCRYPTIONS.contains(&it),
    )?;
    let kms_key_id = get("s3_kms_key_id", "a key's ID, alias or ARN", is_word)?;
    if kms_key_id.is_some() && matches!(encryption.as_deref(), None | Some("AES256")) {
        return Err(
            "CSTORE_S3_KMS_KEY_ID requires CSTORE_S3_SERVER_SIDE_ENCRYPTION=aws:kms".into(),
        );
    }
    let seconds = get("s3_retry_seconds", "a whole number", |it| {
        it.parse::<u64>().is_ok()
    })?;
    Ok(RequestSettings {
        is_virtual_hosted: style.as_deref() == Some("virtual"),
        storage_class,
        encryption,
        kms_key_id,
        retry_period: seconds
            .and_then(|it| it.parse().ok())
            .map(Duration::from_secs),
    })
}

fn is_word(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_graphic())
}
