//! Conversions between strings and binary data, in the formats of `$convert`.

use std::borrow::Cow;

use base64::alphabet;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use base64::engine::{DecodePaddingMode, Engine};
use bson::raw::{RawBinaryRef, RawBsonRef};
use bson::spec::BinarySubtype;
use bson::{Binary, Uuid};
use document::{DocumentError, display};

use crate::expression::operands::fail;

const LENIENT: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
const BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
const BASE64_URL: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    LENIENT
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);
/// The length of a UUID with its four hyphens.
const UUID_TEXT_BYTES: usize = 36;

/// The data as MongoDB sees it, which includes the inner length of the old binary subtype.
pub(crate) fn payload(binary: RawBinaryRef<'_>) -> Cow<'_, [u8]> {
    if binary.subtype != BinarySubtype::BinaryOld {
        return Cow::Borrowed(binary.bytes);
    }
    Cow::Owned([&(binary.bytes.len() as u32).to_le_bytes(), binary.bytes].concat())
}

/// The `format` parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// The UUID format for the UUID subtype, and base64 for other data. Valid only for encoding.
    Auto,
    Base64,
    Base64Url,
    Hex,
    Utf8,
    Uuid,
}

impl Format {
    pub fn parse(value: RawBsonRef<'_>) -> Result<Format, DocumentError> {
        let RawBsonRef::String(name) = value else {
            return fail(
                4_341_114,
                format!(
                    "$convert requires that 'format' be a string, found: {} with value {}",
                    display::type_name(value.element_type()),
                    display::computed(value)
                ),
            );
        };
        Ok(match name {
            "auto" => Format::Auto,
            "base64" => Format::Base64,
            "base64url" => Format::Base64Url,
            "hex" => Format::Hex,
            "utf8" => Format::Utf8,
            "uuid" => Format::Uuid,
            _ => {
                return fail(
                    4_341_125,
                    format!("Invalid 'format' argument for $convert: {name}"),
                );
            }
        })
    }

    /// Encodes `binary` as text, or returns why it cannot be.
    pub fn encode(self, binary: RawBinaryRef<'_>) -> Result<String, &'static str> {
        let bytes = &*payload(binary);
        let uuid = <[u8; 16]>::try_from(bytes)
            .ok()
            .filter(|_| binary.subtype == BinarySubtype::Uuid);
        match (self, uuid) {
            (Format::Auto | Format::Uuid, Some(uuid)) => Ok(Uuid::from_bytes(uuid).to_string()),
            (Format::Uuid, None) => Err("BinData does not represent a valid UUID"),
            (Format::Auto | Format::Base64, _) => Ok(BASE64.encode(bytes)),
            (Format::Base64Url, _) => Ok(BASE64_URL.encode(bytes)),
            (Format::Hex, _) => Ok(hex::encode_upper(bytes)),
            (Format::Utf8, _) => String::from_utf8(bytes.to_vec())
                .map_err(|_| "BinData does not represent a valid UTF-8 string"),
        }
    }

    /// The data in `text`, or the reason why it is invalid.
    pub fn decode(self, text: &str, subtype: BinarySubtype) -> Result<Binary, &'static str> {
        if (self == Format::Uuid) != (subtype == BinarySubtype::Uuid) {
            return Err("Only the 'uuid' format is allowed with the UUID subtype");
        }
        let bytes = match self {
            Format::Auto => Err("Invalid format 'auto'"),
            Format::Base64 => BASE64.decode(text).map_err(|_| "invalid base64"),
            Format::Base64Url => BASE64_URL.decode(text).map_err(|_| "invalid base64"),
            Format::Hex => hex::decode(text).map_err(|_| "invalid hexadecimal digits"),
            Format::Utf8 => Ok(text.as_bytes().to_vec()),
            Format::Uuid => match Uuid::parse_str(text) {
                Ok(uuid) if text.len() == UUID_TEXT_BYTES => Ok(uuid.bytes().to_vec()),
                _ => Err("Invalid UUID string"),
            },
        }?;
        Ok(Binary { subtype, bytes })
    }
}
