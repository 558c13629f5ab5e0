//! `encrypt`: requires a client-encrypted value, which is binary data of subtype 6. The server has
//! no keys, so it checks only the original type that the client stores in the header.

use std::collections::BTreeSet;

use bson::raw::RawBsonRef;
use bson::spec::BinarySubtype;
use document::error::DocumentError;
use document::raw;

use super::{mismatch, types};

/// The values of a ciphertext's first byte for which its header contains the original type.
const WITH_TYPE: [u8; 2] = [1, 2];
/// The offset of the original type in the header, after the first byte and the 16-byte key id.
const TYPE_POSITION: usize = 17;

/// The parsed `encrypt` keyword.
#[derive(Debug)]
pub(super) struct EncryptionRule {
    /// The allowed original types; `None` for any.
    types: Option<BTreeSet<u8>>,
}

impl EncryptionRule {
    pub fn parse(value: RawBsonRef<'_>) -> Result<EncryptionRule, DocumentError> {
        let RawBsonRef::Document(options) = value else {
            return mismatch("encrypt", "an object");
        };
        let mut encrypted = EncryptionRule { types: None };
        for option in raw::elements(options) {
            match option.name {
                "bsonType" => encrypted.types = Some(types("bsonType", option.value())?),
                "algorithm" | "keyId" => {}
                unknown => {
                    return Err(DocumentError::location(
                        40415,
                        format!("BSON field 'encrypt.{unknown}' is an unknown field."),
                    ));
                }
            }
        }
        Ok(encrypted)
    }

    pub fn accepts(&self, value: RawBsonRef<'_>) -> bool {
        let RawBsonRef::Binary(binary) = value else {
            return false;
        };
        let may_be_of =
            |types: &BTreeSet<u8>| match (binary.bytes.first(), binary.bytes.get(TYPE_POSITION)) {
                (Some(kind), Some(original)) if WITH_TYPE.contains(kind) => {
                    types.contains(original)
                }
                _ => true,
            };
        binary.subtype == BinarySubtype::Encrypted && self.types.as_ref().is_none_or(may_be_of)
    }
}
