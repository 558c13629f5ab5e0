//! The envelope of every object: a checksum and, with a key, authenticated encryption. Both cover
//! the object's name, so one object cannot be substituted for another.
//!
//! Each object is encrypted by AES-256-GCM under a key of its own, which HKDF derives from the key
//! file and a random salt. The nonce can therefore be constant.

use std::io::Read;
use std::path::Path;

use platform::{Entropy, OsEntropy};
use ring::{aead, digest, hkdf, hmac};

use crate::error::Error;

const MAGIC: &[u8; 8] = b"CSTOREOB";
/// The version of the envelope's format, which also covers the formats of the content inside it.
const VERSION: u8 = 1;
const PLAIN: u8 = 0;
const ENCRYPTED: u8 = 1;
const PLAIN_HEAD_BYTES: usize = MAGIC.len() + 2;
const KEY_ID_BYTES: usize = 8;
const SALT_BYTES: usize = 32;
const ENCRYPTED_HEAD_BYTES: usize = PLAIN_HEAD_BYTES + KEY_ID_BYTES + SALT_BYTES;
const TAG_BYTES: usize = 16;
const CHECKSUM_BYTES: usize = 4;
/// The allowed size of the secret. There is no key stretching, so a key file must hold a random
/// secret rather than a password.
const SECRET_BYTES: std::ops::RangeInclusive<usize> = 32..=4096;

/// The secret that encrypts a repository.
#[derive(Clone)]
pub struct Key {
    secret: hkdf::Prk,
    /// The HMAC key for content-derived object names. A plain hash would reveal whether an object
    /// holds some known content.
    names: hmac::Key,
    /// The key's id, stored in each object to distinguish a wrong key from an altered object.
    id: [u8; KEY_ID_BYTES],
}

impl Key {
    /// Reads a key file. Whitespace and a byte order mark in a text file are not part of the
    /// secret, so that saving the file with an editor or a password manager does not change the
    /// key.
    pub fn load(path: &Path) -> Result<Key, Error> {
        let unusable = |reason: String| Error::KeyFile {
            path: path.to_owned(),
            reason,
        };
        let mut bytes = Vec::new();
        let limit = 2 * *SECRET_BYTES.end() as u64;
        let read = std::fs::File::open(path).and_then(|it| it.take(limit).read_to_end(&mut bytes));
        let is_whole = read.map_err(|error| unusable(error.to_string()))? < limit as usize;
        if let Some(mut text) = as_text(&bytes) {
            text.retain(|it| !it.is_whitespace() && it != '\u{feff}');
            bytes = text.into_bytes();
        }
        if !is_whole || !SECRET_BYTES.contains(&bytes.len()) {
            return Err(unusable(format!(
                "expected {} to {} random bytes; create one with: openssl rand -base64 32",
                SECRET_BYTES.start(),
                SECRET_BYTES.end()
            )));
        }
        Ok(Key::derive(&bytes))
    }

    pub(crate) fn derive(secret: &[u8]) -> Key {
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, b"cstore backup").extract(secret);
        let subkey = |purpose: &[u8]| {
            let info = [purpose];
            let derived = secret.expand(&info, hmac::HMAC_SHA256);
            hmac::Key::from(derived.expect("one hash is a valid length"))
        };
        let id = hmac::sign(&subkey(b"id"), b"");
        Key {
            names: subkey(b"names"),
            id: *id.as_ref().first_chunk().expect("a hash is longer"),
            secret,
        }
    }

    fn cipher(&self, salt: &[u8]) -> (aead::LessSafeKey, aead::Nonce) {
        let info = [b"object", salt];
        let derived = self.secret.expand(&info, &aead::AES_256_GCM);
        let key = aead::UnboundKey::from(derived.expect("one hash is a valid length"));
        let nonce = aead::Nonce::assume_unique_for_key([0; aead::NONCE_LEN]);
        (aead::LessSafeKey::new(key), nonce)
    }
}

/// Decodes UTF-8, or UTF-16 as PowerShell writes it.
fn as_text(bytes: &[u8]) -> Option<String> {
    let Some(units) = bytes.strip_prefix(b"\xff\xfe") else {
        return String::from_utf8(bytes.to_vec()).ok();
    };
    let (units, rest) = units.as_chunks();
    let units: Vec<u16> = units.iter().map(|it| u16::from_le_bytes(*it)).collect();
    let text = String::from_utf16(&units).ok();
    text.filter(|text| rest.is_empty() && text.is_ascii())
}

/// SHA-256 of the content, or its HMAC if there is a key.
pub(crate) fn fingerprint(key: Option<&Key>, content: &[u8]) -> Vec<u8> {
    match key {
        Some(key) => hmac::sign(&key.names, content).as_ref().to_vec(),
        None => digest::digest(&digest::SHA256, content).as_ref().to_vec(),
    }
}

/// The bytes that an envelope adds.
pub(crate) fn overhead(key: Option<&Key>) -> usize {
    CHECKSUM_BYTES + key.map_or(PLAIN_HEAD_BYTES, |_| ENCRYPTED_HEAD_BYTES + TAG_BYTES)
}

pub(crate) fn seal(key: Option<&Key>, name: &str, content: &[u8]) -> Vec<u8> {
    let mut object = Vec::with_capacity(content.len() + overhead(key));
    object.extend(MAGIC);
    object.extend([VERSION, key.map_or(PLAIN, |_| ENCRYPTED)]);
    if let Some(key) = key {
        let mut salt = [0; SALT_BYTES];
        OsEntropy.fill(&mut salt);
        object.extend(key.id.iter().chain(&salt));
        let associated = aead::Aad::from([&object, name.as_bytes()].concat());
        object.extend(content);
        let (cipher, nonce) = key.cipher(&salt);
        let body = &mut object[ENCRYPTED_HEAD_BYTES..];
        let tag = cipher.seal_in_place_separate_tag(nonce, associated, body);
        object.extend(tag.expect("objects are far below 64 GiB").as_ref());
    } else {
        object.extend(content);
    }
    object.extend(checksum(name, &object));
    object
}

/// Verifies an object, decrypts it if necessary, and returns its content. `url` is used in error
/// messages.
pub(crate) fn open(
    key: Option<&Key>,
    name: &str,
    url: &str,
    mut object: Vec<u8>,
) -> Result<Vec<u8>, Error> {
    let url = || url.to_owned();
    let altered = |reason| Error::Altered { url: url(), reason };
    let wrong_key = |reason| Err(Error::WrongKey { url: url(), reason });
    if object.len() < overhead(None) || !object.starts_with(MAGIC) {
        return Err(altered("it has no valid header"));
    }
    let stored = object.split_off(object.len() - CHECKSUM_BYTES);
    if stored != checksum(name, &object) {
        return Err(altered("the checksum does not match"));
    }
    let (found, mode) = (object[MAGIC.len()], object[MAGIC.len() + 1]);
    if found != VERSION {
        return Err(Error::Newer { url: url(), found });
    }
    let key = match (key, mode) {
        (None, PLAIN) => return Ok(object.split_off(PLAIN_HEAD_BYTES)),
        (None, _) => return wrong_key("is encrypted, but no key file was given"),
        (Some(_), PLAIN) => return wrong_key("is not encrypted, but a key file was given"),
        (Some(key), _) => key,
    };
    let head = object.get(..ENCRYPTED_HEAD_BYTES);
    let head = head.ok_or_else(|| altered("it has no valid header"))?;
    let (id, salt) = head[PLAIN_HEAD_BYTES..].split_at(KEY_ID_BYTES);
    if id != key.id {
        return wrong_key("was encrypted with a different key than the one in the key file");
    }
    let (cipher, nonce) = key.cipher(salt);
    let associated = aead::Aad::from([head, name.as_bytes()].concat());
    let content = cipher.open_within(nonce, associated, &mut object, ENCRYPTED_HEAD_BYTES..);
    let bytes = content.map_err(|_| altered("authentication failed"))?.len();
    object.truncate(bytes);
    Ok(object)
}

fn checksum(name: &str, bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    crc32c::crc32c_append(crc32c::crc32c(name.as_bytes()), bytes).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(key: Option<&Key>, name: &str, object: &[u8]) -> String {
        let opened = open(key, name, "URL", object.to_vec());
        opened.expect_err("it must be rejected").to_string()
    }

    fn with_new_checksum(name: &str, mut object: Vec<u8>) -> Vec<u8> {
        object.truncate(object.len() - CHECKSUM_BYTES);
        object.extend(checksum(name, &object));
        object
    }

    #[test]
    fn every_changed_byte_truncation_and_rename_is_detected() {
        for key in [None, Some(&Key::derive(b"one"))] {
            let object = seal(key, "a", b"secret content");
            assert_eq!(object.len(), 14 + overhead(key));
            let opened = open(key, "a", "URL", object.clone());
            assert_eq!(opened.expect("intact"), b"secret content");
            assert!(error(key, "b", &object).starts_with("URL is corrupt"));
            for at in 0..object.len() {
                let mut changed = object.clone();
                changed[at] ^= 1;
                assert!(error(key, "a", &changed).starts_with("URL is corrupt"));
                assert!(error(key, "a", &object[..at]).starts_with("URL is corrupt"));
            }
        }
    }

    #[test]
    fn a_recomputed_checksum_does_not_defeat_authentication() {
        let key = Key::derive(b"one");
        let object = seal(Some(&key), "a", b"secret content");
        assert!(!object.windows(6).any(|it| it == b"secret"));
        assert_ne!(object, seal(Some(&key), "a", b"secret content"));
        let renamed = with_new_checksum("b", object.clone());
        assert!(error(Some(&key), "b", &renamed).ends_with("authentication failed"));
        for at in 0..object.len() - CHECKSUM_BYTES {
            let mut changed = object.clone();
            changed[at] ^= 1;
            error(Some(&key), "a", &with_new_checksum("a", changed));
            let truncated = object[..at + CHECKSUM_BYTES].to_vec();
            error(Some(&key), "a", &with_new_checksum("a", truncated));
        }
    }

    #[test]
    fn a_wrong_missing_or_superfluous_key_gets_a_specific_error() {
        let (one, two) = (Key::derive(b"one"), Key::derive(b"two"));
        let encrypted = seal(Some(&one), "a", b"");
        assert!(error(Some(&two), "a", &encrypted).contains("a different key"));
        assert!(error(None, "a", &encrypted).contains("no key file"));
        assert!(error(Some(&one), "a", &seal(None, "a", b"")).contains("not encrypted"));
    }

    #[test]
    fn a_key_does_not_depend_on_the_encoding_or_whitespace_of_its_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let load = |bytes: &[u8]| {
            std::fs::write(directory.path().join("key"), bytes).expect("writable");
            Key::load(&directory.path().join("key")).map(|key| key.id)
        };
        let text = "0123456789abcdef0123456789abcdef";
        let expected = Key::derive(text.as_bytes()).id;
        let wide = format!("\u{feff}{text}\r\n");
        let wide: Vec<u8> = wide.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let wrapped = format!("\u{feff}{}\r\n{}\r\n", &text[..9], &text[9..]);
        for saved in [text.as_bytes(), wrapped.as_bytes(), &wide] {
            assert_eq!(load(saved).expect("valid"), expected);
        }
        assert_eq!(load(&[200; 32]).expect("valid"), Key::derive(&[200; 32]).id);
        for unusable in [&b""[..], b"password\n", &[b'a'; 5_000]] {
            load(unusable).expect_err("wrong length");
        }
    }
}
