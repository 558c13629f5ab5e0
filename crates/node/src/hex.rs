//! Hexadecimal text for cluster and directory ids.

/// Formats an id as lower-case hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Parses the output of [`hex()`].
pub fn unhex(text: &str) -> Option<[u8; 16]> {
    hex::FromHex::from_hex(text).ok()
}
