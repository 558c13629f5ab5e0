//! SCRAM, the client's side: what RFC 5802 (SHA-1) and RFC 7677 (SHA-256) have client and server
//! say to each other, without channel binding. The cryptography is RustCrypto's.
//!
//! Promises: the password itself is never sent, and a server that does not know it is found out.
//! Does not know commands, connections, or where passwords come from.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use hmac::{Hmac, KeyInit, Mac};
use md5::{Digest, Md5};
use sha1::Sha1;
use sha2::Sha256;

use super::address::ScramMechanism;

/// Fewer rounds would make a password that somebody overheard easy to guess (RFC 7677, 4).
const ITERATIONS_MIN: u32 = 4096;
/// More would only keep this machine busy.
const ITERATIONS_MAX: u32 = 10_000_000;
/// No channel binding, and no other identity to act as.
const GS2_HEADER: &str = "n,,";

/// Why an exchange ends without a login.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ScramError {
    #[error("the password has characters that SCRAM-SHA-256 forbids ({0})")]
    Password(String),
    #[error("malformed SCRAM message from the server")]
    Malformed,
    #[error("the server's SCRAM nonce does not match")]
    Nonce,
    #[error(
        "the server requested {0} SCRAM iterations; the allowed range is {ITERATIONS_MIN} to \
         {ITERATIONS_MAX}"
    )]
    Iterations(u32),
    #[error("the server rejected the client proof: {0}")]
    Refused(String),
    #[error("invalid SCRAM server signature: the server's identity could not be verified")]
    Impostor,
}

/// What the password becomes with a server's salt. It takes thousands of rounds to compute, and is
/// the same for every connection to members of one cluster.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Keys {
    mechanism: ScramMechanism,
    salt: Vec<u8>,
    iterations: u32,
    client: Vec<u8>,
    server: Vec<u8>,
}

/// A login that has said who wants in.
pub(super) struct FirstMessage {
    mechanism: ScramMechanism,
    bare: String,
    nonce: String,
}

/// A login that has proven the password, and waits for the server to do the same.
pub(super) struct FinalMessage {
    text: String,
    mechanism: ScramMechanism,
    server_key: Vec<u8>,
    signed: String,
}

impl FirstMessage {
    /// Begins a login. `nonce` is printable, without a comma, and never used twice.
    pub(super) fn new(mechanism: ScramMechanism, user: &str, nonce: &str) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        FirstMessage {
            mechanism,
            bare: format!("n={user},r={nonce}"),
            nonce: nonce.to_owned(),
        }
    }

    pub(super) fn mechanism(&self) -> ScramMechanism {
        self.mechanism
    }

    /// What is sent first.
    pub(super) fn text(&self) -> String {
        format!("{GS2_HEADER}{}", self.bare)
    }

    /// Answers the server's challenge. `keys` are those of an earlier login, taken if they fit, else
    /// replaced.
    pub(super) fn answer(
        &self,
        challenge: &[u8],
        prepared_password: &str,
        keys: &mut Option<Keys>,
    ) -> Result<FinalMessage, ScramError> {
        let challenge = std::str::from_utf8(challenge).map_err(|_| ScramError::Malformed)?;
        let mut attributes = challenge.split(',');
        let mut attribute = |name: &str| {
            let found = attributes.next().and_then(|it| it.strip_prefix(name));
            found.ok_or(ScramError::Malformed)
        };
        let nonce = attribute("r=")?;
        let salt = attribute("s=")?;
        let iterations = attribute("i=")?;
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err(ScramError::Nonce);
        }
        let salt = BASE64.decode(salt).map_err(|_| ScramError::Malformed)?;
        let iterations = iterations.parse().map_err(|_| ScramError::Malformed)?;
        if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations) {
            return Err(ScramError::Iterations(iterations));
        }
        let known = keys.take().filter(|keys| {
            (keys.mechanism, keys.iterations) == (self.mechanism, iterations) && keys.salt == salt
        });
        let keys =
            keys.insert(known.unwrap_or_else(|| {
                Keys::derive(self.mechanism, prepared_password, salt, iterations)
            }));
        let without_proof = format!("c={},r={nonce}", BASE64.encode(GS2_HEADER));
        let signed = format!("{},{challenge},{without_proof}", self.bare);
        let signature = self
            .mechanism
            .hmac(&self.mechanism.hash(&keys.client), signed.as_bytes());
        let proof: Vec<u8> = keys
            .client
            .iter()
            .zip(signature)
            .map(|(a, b)| a ^ b)
            .collect();
        Ok(FinalMessage {
            text: format!("{without_proof},p={}", BASE64.encode(proof)),
            mechanism: self.mechanism,
            server_key: keys.server.clone(),
            signed,
        })
    }
}

impl FinalMessage {
    /// What is sent last.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// Checks that the server knows the password too.
    pub(super) fn check(&self, last: &[u8]) -> Result<(), ScramError> {
        let last = std::str::from_utf8(last).map_err(|_| ScramError::Malformed)?;
        if let Some(reason) = last.strip_prefix("e=") {
            return Err(ScramError::Refused(reason.to_owned()));
        }
        let signature = last.strip_prefix("v=").and_then(|it| it.split(',').next());
        let signature = signature.and_then(|it| BASE64.decode(it).ok());
        let signature = signature.ok_or(ScramError::Malformed)?;
        let (key, signed) = (&self.server_key, self.signed.as_bytes());
        match self.mechanism.verifies(key, signed, &signature) {
            true => Ok(()),
            false => Err(ScramError::Impostor),
        }
    }
}

/// The password as the mechanism takes it: with SHA-1, MongoDB hashes it with the user's name first.
pub(super) fn prepare(
    mechanism: ScramMechanism,
    user: &str,
    password: &str,
) -> Result<String, ScramError> {
    match mechanism {
        ScramMechanism::Sha1 => {
            let digest = Md5::digest(format!("{user}:mongo:{password}"));
            Ok(digest.iter().map(|byte| format!("{byte:02x}")).collect())
        }
        ScramMechanism::Sha256 => match stringprep::saslprep(password) {
            Ok(prepared) => Ok(prepared.into_owned()),
            Err(error) => Err(ScramError::Password(reason(&error))),
        },
    }
}

/// Why SASLprep refuses a text, without the character: it is a part of the password.
fn reason(_: &stringprep::Error) -> String {
    "control characters, unassigned code points or mixed text directions; see RFC 4013".to_owned()
}

impl Keys {
    fn derive(mechanism: ScramMechanism, password: &str, salt: Vec<u8>, iterations: u32) -> Keys {
        let password = password.as_bytes();
        let salted = match mechanism {
            ScramMechanism::Sha1 => {
                pbkdf2::pbkdf2_hmac_array::<Sha1, 20>(password, &salt, iterations).to_vec()
            }
            ScramMechanism::Sha256 => {
                pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password, &salt, iterations).to_vec()
            }
        };
        Keys {
            mechanism,
            client: mechanism.hmac(&salted, b"Client Key"),
            server: mechanism.hmac(&salted, b"Server Key"),
            salt,
            iterations,
        }
    }
}

impl ScramMechanism {
    pub(super) fn hash(self, bytes: &[u8]) -> Vec<u8> {
        match self {
            ScramMechanism::Sha1 => Sha1::digest(bytes).to_vec(),
            ScramMechanism::Sha256 => Sha256::digest(bytes).to_vec(),
        }
    }

    pub(super) fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        match self {
            ScramMechanism::Sha1 => code::<Hmac<Sha1>>(key, message)
                .finalize()
                .into_bytes()
                .to_vec(),
            ScramMechanism::Sha256 => code::<Hmac<Sha256>>(key, message)
                .finalize()
                .into_bytes()
                .to_vec(),
        }
    }

    /// Compares in constant time.
    fn verifies(self, key: &[u8], message: &[u8], expected: &[u8]) -> bool {
        match self {
            ScramMechanism::Sha1 => code::<Hmac<Sha1>>(key, message)
                .verify_slice(expected)
                .is_ok(),
            ScramMechanism::Sha256 => code::<Hmac<Sha256>>(key, message)
                .verify_slice(expected)
                .is_ok(),
        }
    }
}

fn code<M: Mac + KeyInit>(key: &[u8], message: &[u8]) -> M {
    let mut code = <M as KeyInit>::new_from_slice(key).expect("HMAC takes keys of any length");
    code.update(message);
    code
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example dialogues of the two RFCs: (mechanism, nonce, challenge, proof, last).
    const DIALOGUES: [(ScramMechanism, &str, &str, &str, &str); 2] = [
        (
            ScramMechanism::Sha1,
            "fyko+d2lbbFgONRv9qkxdawL",
            "r=fyko+d2lbbFgONRv9qkxdawL3rfcNHYJY1ZVvWVs7j,s=QSXCR+Q6sek8bf92,i=4096",
            "c=biws,r=fyko+d2lbbFgONRv9qkxdawL3rfcNHYJY1ZVvWVs7j,p=v0X8v3Bz2T0CJGbJQyF0X+HI4Ts=",
            "v=rmF9pqV8S7suAoZWja4dJRkFsKQ=",
        ),
        (
            ScramMechanism::Sha256,
            "rOprNGfwEbeRWgbNEkqO",
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096",
            "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
             p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
            "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
        ),
    ];

    #[test]
    fn the_examples_of_the_rfcs_are_spoken_word_for_word() {
        for (mechanism, nonce, challenge, proof, last) in DIALOGUES {
            let first = FirstMessage::new(mechanism, "user", nonce);
            assert_eq!(first.text(), format!("n,,n=user,r={nonce}"));
            let mut keys = None;
            let answer = first.answer(challenge.as_bytes(), "pencil", &mut keys);
            let answer = answer.expect("a sound challenge");
            assert_eq!(answer.text(), proof);
            assert_eq!(answer.check(last.as_bytes()), Ok(()));
            // With the keys of that login the password is not needed again.
            let again = first.answer(challenge.as_bytes(), "", &mut keys);
            assert_eq!(again.expect("the same").text(), proof);
        }
    }

    #[test]
    fn a_server_that_does_not_know_the_password_is_found_out() {
        let (mechanism, nonce, challenge, _, last) = DIALOGUES[1];
        let first = FirstMessage::new(mechanism, "user", nonce);
        let answer = first.answer(challenge.as_bytes(), "pencil", &mut None);
        let answer = answer.expect("a sound challenge");
        let cases = [
            ("v=rmF9pqV8S7suAoZWja4dJRkFsKQ=", ScramError::Impostor),
            ("v=!", ScramError::Malformed),
            ("", ScramError::Malformed),
            (
                "e=invalid-proof",
                ScramError::Refused("invalid-proof".to_owned()),
            ),
        ];
        for (wrong, expected) in cases {
            assert_eq!(answer.check(wrong.as_bytes()), Err(expected), "{wrong}");
        }
        let other = first.answer(challenge.as_bytes(), "pen", &mut None);
        let other = other.expect("a sound challenge");
        assert_eq!(other.check(last.as_bytes()), Err(ScramError::Impostor));
    }

    #[test]
    fn challenges_that_are_not_sound_are_refused() {
        let first = FirstMessage::new(ScramMechanism::Sha256, "user", "abc");
        for (challenge, expected) in [
            ("r=abd1,s=AAAA,i=4096", ScramError::Nonce),
            ("r=abc,s=AAAA,i=4096", ScramError::Nonce),
            ("r=abc1,s=AAAA,i=1", ScramError::Iterations(1)),
            (
                "r=abc1,s=AAAA,i=4000000000",
                ScramError::Iterations(4_000_000_000),
            ),
            ("r=abc1,s=AAAA,i=x", ScramError::Malformed),
            ("r=abc1,s=?,i=4096", ScramError::Malformed),
            ("r=abc1,s=AAAA", ScramError::Malformed),
            ("m=x,r=abc1,s=AAAA,i=4096", ScramError::Malformed),
            ("", ScramError::Malformed),
        ] {
            let answer = first.answer(challenge.as_bytes(), "p", &mut None);
            assert_eq!(answer.err(), Some(expected), "{challenge}");
        }
    }

    #[test]
    fn names_and_passwords_are_prepared_as_each_mechanism_wants_them() {
        let first = FirstMessage::new(ScramMechanism::Sha256, "a=b,c", "x");
        assert_eq!(first.text(), "n,,n=a=3Db=2Cc,r=x");
        // The MD5 hash of "user:mongo:pencil".
        let hashed = prepare(ScramMechanism::Sha1, "user", "pencil").expect("any will do");
        assert_eq!(hashed, "1c33006ec1ffd90f9cadcbcc0e118200");
        // Examples of RFC 4013, section 3.
        let prepared = |password| prepare(ScramMechanism::Sha256, "user", password);
        assert_eq!(prepared("I\u{ad}X").as_deref(), Ok("IX"));
        assert_eq!(prepared("\u{2168}").as_deref(), Ok("IX"));
        let refused = prepared("secret\u{7}").expect_err("a control character");
        assert!(!refused.to_string().contains("secret"), "{refused}");
    }
}
