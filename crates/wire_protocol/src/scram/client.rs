//! The client side of SCRAM (RFC 5802 for SHA-1, RFC 7677 for SHA-256), without channel binding.
//!
//! The password is never sent, and the server is authenticated too. Commands, connections and
//! obtaining the password are left to the caller.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use subtle::ConstantTimeEq;

use super::{Keys, Mechanism, xor};

/// Fewer iterations would make an offline attack on a captured exchange easy (RFC 7677, section 4).
const ITERATIONS_MIN: u32 = 4096;
/// Limits the CPU time that a server can demand.
const ITERATIONS_MAX: u32 = 10_000_000;
/// No channel binding and no authorization identity.
const GS2_HEADER: &str = "n,,";

/// A failed SCRAM exchange.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScramError {
    /// SASLprep rejects the password.
    #[error(
        "the password has characters that SCRAM-SHA-256 forbids (control characters, \
         unassigned code points or mixed text directions; see RFC 4013)"
    )]
    Password,
    /// A server message cannot be parsed.
    #[error("malformed SCRAM message from the server")]
    Malformed,
    /// The server's nonce does not extend the client's.
    #[error("the server's SCRAM nonce does not match")]
    Nonce,
    /// The iteration count is out of range.
    #[error(
        "the server requested {0} SCRAM iterations; the allowed range is {ITERATIONS_MIN} to \
         {ITERATIONS_MAX}"
    )]
    Iterations(u32),
    /// The server sent an error attribute.
    #[error("the server rejected the client proof: {0}")]
    Refused(String),
    /// The server's signature is wrong, so the server does not have the user's credentials.
    #[error("invalid SCRAM server signature: the server's identity could not be verified")]
    Impostor,
}

/// Keys derived from a password and a server's salt. They take thousands of iterations to compute,
/// and are the same for all members of a cluster.
pub struct CachedKeys {
    /// Mechanism, salt and iteration count.
    parameters: (Mechanism, Vec<u8>, u32),
    keys: Keys,
}

/// The client-first message, which names the user.
pub struct FirstMessage {
    mechanism: Mechanism,
    bare: String,
    nonce: String,
}

/// The client-final message with the proof, and the expected server signature.
pub struct FinalMessage {
    text: String,
    server_signature: Vec<u8>,
}

impl FirstMessage {
    /// Begins a login. `nonce` must be printable, contain no comma, and never be reused.
    pub fn new(mechanism: Mechanism, user: &str, nonce: &str) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        FirstMessage {
            mechanism,
            bare: format!("n={user},r={nonce}"),
            nonce: nonce.to_owned(),
        }
    }

    /// The mechanism of this exchange.
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// The message to send.
    pub fn text(&self) -> String {
        format!("{GS2_HEADER}{}", self.bare)
    }

    /// Answers the server's challenge. `cache` holds the keys of an earlier login. They are reused
    /// if the mechanism, salt and iteration count are the same, and replaced otherwise.
    pub fn answer(
        &self,
        challenge: &[u8],
        prepared_password: &str,
        cache: &mut Option<CachedKeys>,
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
        let parameters = (self.mechanism, salt, iterations);
        let known = cache.take().filter(|it| it.parameters == parameters);
        let cached = cache.insert(known.unwrap_or_else(|| {
            CachedKeys {
                keys: self
                    .mechanism
                    .derive_keys(prepared_password, &parameters.1, iterations),
                parameters,
            }
        }));
        let keys = &cached.keys;
        let without_proof = format!("c={},r={nonce}", BASE64.encode(GS2_HEADER));
        let signed = format!("{},{challenge},{without_proof}", self.bare);
        let sign = |key| self.mechanism.hmac(key, signed.as_bytes());
        let proof = xor(&keys.client_key, &sign(&keys.stored_key));
        Ok(FinalMessage {
            text: format!("{without_proof},p={}", BASE64.encode(proof)),
            server_signature: sign(&keys.server_key),
        })
    }
}

impl FinalMessage {
    /// The message to send.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Verifies the server signature in the server-final message.
    pub fn check(&self, last: &[u8]) -> Result<(), ScramError> {
        let last = std::str::from_utf8(last).map_err(|_| ScramError::Malformed)?;
        if let Some(reason) = last.strip_prefix("e=") {
            return Err(ScramError::Refused(reason.to_owned()));
        }
        let signature = last.strip_prefix("v=").and_then(|it| it.split(',').next());
        let signature = signature.and_then(|it| BASE64.decode(it).ok());
        let signature = signature.ok_or(ScramError::Malformed)?;
        match signature.ct_eq(&self.server_signature).into() {
            true => Ok(()),
            false => Err(ScramError::Impostor),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example exchanges of the two RFCs: (mechanism, client nonce, server-first message,
    /// client-final message, server-final message).
    const RFC_EXCHANGES: [(Mechanism, &str, &str, &str, &str); 2] = [
        (
            Mechanism::Sha1,
            "fyko+d2lbbFgONRv9qkxdawL",
            "r=fyko+d2lbbFgONRv9qkxdawL3rfcNHYJY1ZVvWVs7j,s=QSXCR+Q6sek8bf92,i=4096",
            "c=biws,r=fyko+d2lbbFgONRv9qkxdawL3rfcNHYJY1ZVvWVs7j,p=v0X8v3Bz2T0CJGbJQyF0X+HI4Ts=",
            "v=rmF9pqV8S7suAoZWja4dJRkFsKQ=",
        ),
        (
            Mechanism::Sha256,
            "rOprNGfwEbeRWgbNEkqO",
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096",
            "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
             p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
            "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
        ),
    ];

    #[test]
    fn client_messages_match_the_rfc_examples() {
        for (mechanism, nonce, challenge, proof, last) in RFC_EXCHANGES {
            let first = FirstMessage::new(mechanism, "user", nonce);
            assert_eq!(first.text(), format!("n,,n=user,r={nonce}"));
            let mut keys = None;
            let answer = first.answer(challenge.as_bytes(), "pencil", &mut keys);
            let answer = answer.expect("a sound challenge");
            assert_eq!(answer.text(), proof);
            assert_eq!(answer.check(last.as_bytes()), Ok(()));
            // With the cached keys, a second login does not need the password.
            let again = first.answer(challenge.as_bytes(), "", &mut keys);
            assert_eq!(again.expect("the same").text(), proof);
        }
    }

    #[test]
    fn an_invalid_server_final_message_is_rejected() {
        let (mechanism, nonce, challenge, _, last) = RFC_EXCHANGES[1];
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
    fn invalid_challenges_are_rejected() {
        let first = FirstMessage::new(Mechanism::Sha256, "user", "abc");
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
    fn user_names_are_escaped_and_passwords_are_prepared_per_mechanism() {
        let first = FirstMessage::new(Mechanism::Sha256, "a=b,c", "x");
        assert_eq!(first.text(), "n,,n=a=3Db=2Cc,r=x");
        // The MD5 hash of "user:mongo:pencil".
        let hashed = Mechanism::Sha1.prepare("user", "pencil");
        assert_eq!(hashed.as_deref(), Some("1c33006ec1ffd90f9cadcbcc0e118200"));
        // Examples of RFC 4013, section 3.
        let prepared = |password| Mechanism::Sha256.prepare("user", password);
        assert_eq!(prepared("I\u{ad}X").as_deref(), Some("IX"));
        assert_eq!(prepared("\u{2168}").as_deref(), Some("IX"));
        assert_eq!(prepared("secret\u{7}"), None);
    }
}
