//! SCRAM (RFC 5802, RFC 7677) from the server's side, as MongoDB's drivers speak it. The passwords
//! themselves are nowhere: what is kept cannot be used to log in.
//!
//! Whoever asks for a user that does not exist gets the same first answer as for one that does, from a
//! salt that is always the same for that name.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hmac::digest::KeyInit;
use hmac::{Hmac, Mac};
use md5::Md5;
use sha1::Sha1;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

/// Rounds of the costly part, MongoDB's defaults.
const SHA_1_ITERATIONS: u32 = 10_000;
const SHA_256_ITERATIONS: u32 = 15_000;
const NONCE_BYTES: usize = 24;

/// One of the two that are offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mechanism {
    Sha1,
    Sha256,
}

/// Why an exchange ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ScramError {
    /// What came is none of its messages.
    Malformed,
    /// The proof is wrong, or there is nobody to prove anything.
    Refused,
}

/// What is kept of a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Credentials {
    pub mechanism: Mechanism,
    pub iterations: u32,
    pub salt: Vec<u8>,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
}

impl Mechanism {
    pub(crate) const ALL: [Mechanism; 2] = [Mechanism::Sha1, Mechanism::Sha256];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Mechanism::Sha1 => "SCRAM-SHA-1",
            Mechanism::Sha256 => "SCRAM-SHA-256",
        }
    }

    pub(crate) fn of_name(name: &str) -> Option<Mechanism> {
        Mechanism::ALL.into_iter().find(|it| it.name() == name)
    }

    fn salt_bytes(self) -> usize {
        match self {
            Mechanism::Sha1 => 16,
            Mechanism::Sha256 => 28,
        }
    }

    fn iterations(self) -> u32 {
        match self {
            Mechanism::Sha1 => SHA_1_ITERATIONS,
            Mechanism::Sha256 => SHA_256_ITERATIONS,
        }
    }

    fn hash(self, bytes: &[u8]) -> Vec<u8> {
        match self {
            Mechanism::Sha1 => Sha1::digest(bytes).to_vec(),
            Mechanism::Sha256 => Sha256::digest(bytes).to_vec(),
        }
    }

    fn mac(self, key: &[u8], bytes: &[u8]) -> Vec<u8> {
        const ANY_LENGTH: &str = "a key may have any length";
        match self {
            Mechanism::Sha1 => {
                let mut mac = Hmac::<Sha1>::new_from_slice(key).expect(ANY_LENGTH);
                mac.update(bytes);
                mac.finalize().into_bytes().to_vec()
            }
            Mechanism::Sha256 => {
                let mut mac = Hmac::<Sha256>::new_from_slice(key).expect(ANY_LENGTH);
                mac.update(bytes);
                mac.finalize().into_bytes().to_vec()
            }
        }
    }

    fn stretch(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        match self {
            Mechanism::Sha1 => {
                pbkdf2::pbkdf2_hmac_array::<Sha1, 20>(password, salt, iterations).to_vec()
            }
            Mechanism::Sha256 => {
                pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password, salt, iterations).to_vec()
            }
        }
    }

    /// What goes through the costly part: the older mechanism hashes name and password first.
    fn prepared(self, user: &str, password: &str) -> Option<Vec<u8>> {
        match self {
            Mechanism::Sha1 => {
                let digest = Md5::digest(format!("{user}:mongo:{password}").as_bytes());
                Some(
                    digest
                        .iter()
                        .map(|byte| format!("{byte:02x}"))
                        .collect::<String>()
                        .into_bytes(),
                )
            }
            Mechanism::Sha256 => {
                let prepared = stringprep::saslprep(password).ok()?;
                Some(prepared.into_owned().into_bytes())
            }
        }
    }
}

impl Credentials {
    /// Of a new password; `None` if it has characters that no password may have. Takes some
    /// milliseconds on purpose.
    pub(crate) fn of_password(
        mechanism: Mechanism,
        user: &str,
        password: &str,
        random: &dyn Fn(&mut [u8]),
    ) -> Option<Credentials> {
        let mut salt = vec![0; mechanism.salt_bytes()];
        random(&mut salt);
        let iterations = mechanism.iterations();
        let prepared = mechanism.prepared(user, password)?;
        let salted = mechanism.stretch(&prepared, &salt, iterations);
        Some(Credentials {
            mechanism,
            iterations,
            stored_key: mechanism.hash(&mechanism.mac(&salted, b"Client Key")),
            server_key: mechanism.mac(&salted, b"Server Key"),
            salt,
        })
    }

    /// What is shown for a user that does not exist, always the same for one name.
    fn of_nobody(mechanism: Mechanism, user: &str, secret: &[u8]) -> Credentials {
        let mut salt = Mechanism::Sha256.mac(secret, user.as_bytes());
        salt.truncate(mechanism.salt_bytes());
        Credentials {
            mechanism,
            iterations: mechanism.iterations(),
            salt,
            stored_key: Vec::new(),
            server_key: Vec::new(),
        }
    }
}

/// An exchange after its first message.
#[derive(Debug)]
pub(super) struct Exchange {
    pub user: String,
    credentials: Credentials,
    nonce: String,
    /// The client's first message without its head, and the answer.
    so_far: String,
}

/// The user that a first message names, so that his credentials can be looked up.
pub(super) fn user_of(first: &[u8]) -> Result<String, ScramError> {
    let text = std::str::from_utf8(first).map_err(|_| ScramError::Malformed)?;
    let bare = without_head(text)?;
    let user = field(bare, "n").ok_or(ScramError::Malformed)?;
    Ok(user.replace("=2C", ",").replace("=3D", "="))
}

/// Channel binding is not offered, and nobody may ask in another's name.
fn without_head(text: &str) -> Result<&str, ScramError> {
    let rest = text.strip_prefix("n,").or_else(|| text.strip_prefix("y,"));
    let rest = rest.ok_or(ScramError::Malformed)?;
    rest.strip_prefix(',').ok_or(ScramError::Malformed)
}

fn field<'t>(text: &'t str, name: &str) -> Option<&'t str> {
    let mut fields = text.split(',');
    fields.find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
}

impl Exchange {
    /// Answers the first message. `credentials` are the user's, if there is one who can log in so.
    pub fn begin(
        mechanism: Mechanism,
        first: &[u8],
        credentials: Option<Credentials>,
        secret: &[u8],
        random: &dyn Fn(&mut [u8]),
    ) -> Result<(Exchange, String), ScramError> {
        let user = user_of(first)?;
        let text = std::str::from_utf8(first).map_err(|_| ScramError::Malformed)?;
        let bare = without_head(text)?;
        let theirs = field(bare, "r").filter(|nonce| !nonce.is_empty());
        let theirs = theirs.ok_or(ScramError::Malformed)?;
        let mut ours = [0; NONCE_BYTES];
        random(&mut ours);
        let nonce = format!("{theirs}{}", BASE64.encode(ours));
        let credentials =
            credentials.unwrap_or_else(|| Credentials::of_nobody(mechanism, &user, secret));
        let answer = format!(
            "r={nonce},s={},i={}",
            BASE64.encode(&credentials.salt),
            credentials.iterations
        );
        let exchange = Exchange {
            user,
            credentials,
            nonce,
            so_far: format!("{bare},{answer}"),
        };
        Ok((exchange, answer))
    }

    /// Checks the client's proof, and gives the server's.
    pub fn finish(self, last: &[u8]) -> Result<String, ScramError> {
        let text = std::str::from_utf8(last).map_err(|_| ScramError::Malformed)?;
        let (without_proof, proof) = text.rsplit_once(",p=").ok_or(ScramError::Malformed)?;
        let proof = BASE64.decode(proof).map_err(|_| ScramError::Malformed)?;
        let binding = field(without_proof, "c").ok_or(ScramError::Malformed)?;
        let binding = BASE64.decode(binding).map_err(|_| ScramError::Malformed)?;
        let is_fresh = field(without_proof, "r") == Some(self.nonce.as_str());
        if !is_fresh || !(binding == b"n,," || binding == b"y,,") {
            return Err(ScramError::Refused);
        }
        let Credentials {
            mechanism,
            stored_key,
            server_key,
            ..
        } = &self.credentials;
        let signed = format!("{},{without_proof}", self.so_far);
        let signature = mechanism.mac(stored_key, signed.as_bytes());
        if proof.len() != signature.len() || stored_key.is_empty() {
            return Err(ScramError::Refused);
        }
        let client_key: Vec<u8> = proof.iter().zip(&signature).map(|(a, b)| a ^ b).collect();
        let is_right = mechanism.hash(&client_key).ct_eq(stored_key);
        match bool::from(is_right) {
            true => {
                let own = mechanism.mac(server_key, signed.as_bytes());
                Ok(format!("v={}", BASE64.encode(own)))
            }
            false => Err(ScramError::Refused),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 7677, section 3, with its salt and nonces.
    #[test]
    fn the_exchange_of_the_rfc_succeeds_and_a_wrong_proof_does_not() {
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").expect("base64");
        let mechanism = Mechanism::Sha256;
        let salted = mechanism.stretch(b"pencil", &salt, 4096);
        let credentials = Credentials {
            mechanism,
            iterations: 4096,
            stored_key: mechanism.hash(&mechanism.mac(&salted, b"Client Key")),
            server_key: mechanism.mac(&salted, b"Server Key"),
            salt,
        };
        let exchange = || {
            Exchange {
            user: "user".to_owned(),
            credentials: credentials.clone(),
            nonce: "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0".to_owned(),
            so_far: "n=user,r=rOprNGfwEbeRWgbNEkqO,\
                     r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
                .to_owned(),
        }
        };
        let last = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        let answer = exchange().finish(last.as_bytes());
        assert_eq!(
            answer.as_deref(),
            Ok("v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=")
        );
        let wrong = last.replace("p=dHz", "p=dHy");
        assert_eq!(
            exchange().finish(wrong.as_bytes()),
            Err(ScramError::Refused)
        );
        let replayed = last.replace("hNlF$k0,p", "hNlF$k1,p");
        assert_eq!(
            exchange().finish(replayed.as_bytes()),
            Err(ScramError::Refused)
        );
        for cut in 0..last.len() {
            assert!(exchange().finish(&last.as_bytes()[..cut]).is_err());
        }
    }

    #[test]
    fn nobody_is_told_from_somebody_only_at_the_end() {
        let random = |bytes: &mut [u8]| bytes.fill(7);
        let begin = || {
            Exchange::begin(
                Mechanism::Sha1,
                b"n,,n=a=2Cb,r=xyz",
                None,
                b"secret",
                &random,
            )
        };
        let (exchange, answer) = begin().expect("well-formed");
        assert_eq!(exchange.user, "a,b");
        assert_eq!(begin().expect("well-formed").1, answer);
        let nonce = field(&answer, "r").expect("it has one");
        let last = format!("c=biws,r={nonce},p={}", BASE64.encode([0; 20]));
        assert_eq!(exchange.finish(last.as_bytes()), Err(ScramError::Refused));
        for malformed in [
            &b""[..],
            b"n,,",
            b"n,,n=a",
            b"p=tls,,n=a,r=x",
            b"n,a=b,n=a,r=x",
            b"\xff",
        ] {
            let begun = Exchange::begin(Mechanism::Sha1, malformed, None, b"secret", &random);
            assert_eq!(begun.err(), Some(ScramError::Malformed));
        }
    }
}
