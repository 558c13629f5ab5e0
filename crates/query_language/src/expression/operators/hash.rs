//! `$hash` and `$hexHash`: the digest of a string or of binary data.

use std::borrow::Cow;

use bson::raw::{RawBson, RawBsonRef};
use bson::spec::BinarySubtype;
use md5::Md5;
use sha2::{Digest, Sha256};
use twox_hash::XxHash64;

use super::binary_text;
use super::named::{NamedParameters, Wording};
use crate::expression::operands::{Operands, fail, null, text};
use crate::expression::value::Computation;

pub(super) const HASH: NamedParameters = NamedParameters {
    not_object: 9,
    unknown: 9,
    wording: Wording::Requires,
    parameters: &[("input", Some(9)), ("algorithm", Some(9))],
};

pub(super) fn binary(operands: &Operands<'_>) -> Computation {
    let wrong = |code, index, wanted: &str| {
        let (name, found) = (operands.name, operands.type_name(index));
        fail(code, format!("{name} requires {wanted}, found: {found}"))
    };
    let input = match operands.value(0) {
        _ if operands.nullish(0) => return null(),
        RawBsonRef::String(text) => Cow::Borrowed(text.as_bytes()),
        RawBsonRef::Binary(binary) => binary_text::payload(binary),
        _ => return wrong(10_754_000, 0, "a string or binData as 'input'"),
    };
    let bytes = match operands.value(1).as_str() {
        Some("md5") => Md5::digest(&input).to_vec(),
        Some("sha256") => Sha256::digest(&input).to_vec(),
        Some("xxh64") => XxHash64::oneshot(0, &input).to_be_bytes().to_vec(),
        Some(other) => {
            return fail(
                10_754_002,
                format!("unknown hash algorithm '{other}'; use md5, sha256 or xxh64"),
            );
        }
        None => return wrong(10_754_001, 1, "a string as 'algorithm'"),
    };
    let subtype = BinarySubtype::Generic;
    Ok(Some(RawBson::Binary(bson::Binary { subtype, bytes })))
}

pub(super) fn hexadecimal(operands: &Operands<'_>) -> Computation {
    match binary(operands)? {
        Some(RawBson::Binary(digest)) => {
            let digits = binary_text::Format::Hex.encode(digest.as_raw_binary());
            text(digits.expect("all bytes have a hexadecimal form"))
        }
        _ => null(),
    }
}
