//! SCRAM-SHA-1 (RFC 5802) and SCRAM-SHA-256 (RFC 7677) as MongoDB uses them: key derivation, proofs
//! and signatures for both sides, and the client's messages. The cryptography is RustCrypto's.

pub mod client;

use hmac::{Hmac, KeyInit, Mac};
use md5::{Digest, Md5};
use sha1::Sha1;
use sha2::Sha256;
use subtle::ConstantTimeEq;

/// A SCRAM mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mechanism {
    /// SCRAM-SHA-1.
    Sha1,
    /// SCRAM-SHA-256.
    Sha256,
}

/// The keys derived from a password (RFC 5802, section 3).
#[derive(Clone)]
pub struct Keys {
    /// Proves knowledge of the password, so the server must not store it.
    pub client_key: Vec<u8>,
    /// The hash of the client key, which verifies proofs.
    pub stored_key: Vec<u8>,
    /// Signs the server's final message.
    pub server_key: Vec<u8>,
}

impl Mechanism {
    /// Every supported mechanism.
    pub const ALL: [Mechanism; 2] = [Mechanism::Sha1, Mechanism::Sha256];

    /// The SASL name.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Sha1 => "SCRAM-SHA-1",
            Mechanism::Sha256 => "SCRAM-SHA-256",
        }
    }

    /// The mechanism with this SASL name.
    pub fn of_name(name: &str) -> Option<Mechanism> {
        Mechanism::ALL.into_iter().find(|it| it.name() == name)
    }

    /// Prepares a password for [`Mechanism::derive_keys`]: MongoDB's MD5 digest for SHA-1, and
    /// SASLprep for SHA-256. `None` if SASLprep rejects the password.
    pub fn prepare(self, user: &str, password: &str) -> Option<String> {
        match self {
            Mechanism::Sha1 => {
                let digest = Md5::digest(format!("{user}:mongo:{password}"));
                Some(hex::encode(digest))
            }
            Mechanism::Sha256 => Some(stringprep::saslprep(password).ok()?.into_owned()),
        }
    }

    /// Runs PBKDF2, which takes milliseconds by design.
    pub fn derive_keys(self, prepared_password: &str, salt: &[u8], iterations: u32) -> Keys {
        let password = prepared_password.as_bytes();
        let salted: &[u8] = match self {
            Mechanism::Sha1 => &pbkdf2::pbkdf2_hmac_array::<Sha1, 20>(password, salt, iterations),
            Mechanism::Sha256 => {
                &pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password, salt, iterations)
            }
        };
        let client_key = self.hmac(salted, b"Client Key");
        Keys {
            stored_key: self.hash(&client_key),
            server_key: self.hmac(salted, b"Server Key"),
            client_key,
        }
    }

    /// Checks the client's proof of `auth_message` in constant time.
    pub fn verify_proof(self, stored_key: &[u8], auth_message: &str, proof: &[u8]) -> bool {
        let signature = self.hmac(stored_key, auth_message.as_bytes());
        proof.len() == signature.len()
            && self.hash(&xor(proof, &signature)).ct_eq(stored_key).into()
    }

    /// HMAC with the mechanism's hash function.
    pub fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        match self {
            Mechanism::Sha1 => mac::<Hmac<Sha1>>(key, message),
            Mechanism::Sha256 => mac::<Hmac<Sha256>>(key, message),
        }
    }

    fn hash(self, bytes: &[u8]) -> Vec<u8> {
        match self {
            Mechanism::Sha1 => Sha1::digest(bytes).to_vec(),
            Mechanism::Sha256 => Sha256::digest(bytes).to_vec(),
        }
    }
}

fn mac<M: Mac + KeyInit>(key: &[u8], message: &[u8]) -> Vec<u8> {
    let mac = <M as KeyInit>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.chain_update(message).finalize().into_bytes().to_vec()
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(a, b)| a ^ b).collect()
}
