//! Server-side SCRAM (RFC 5802, RFC 7677), as MongoDB's drivers use it. Passwords are not stored,
//! and the stored keys are not sufficient to log in.
//!
//! To prevent user enumeration, an unknown user gets an ordinary server-first message, with a mock
//! salt that is stable for that name.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
pub use wire_protocol::scram::Mechanism;

const NONCE_BYTES: usize = 24;
/// The size limit of the client-first message. An exchange keeps several copies of it, for a client
/// that is not yet authenticated and outside the memory budget. The limit leaves room for the
/// longest user name, 2 KiB.
const FIRST_MESSAGE_BYTES_MAX: usize = 4 << 10;

/// A failed SCRAM exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScramError {
    /// The message is not valid SCRAM.
    Malformed,
    /// The proof is wrong, or the user does not exist.
    Refused,
}

/// The stored SCRAM credentials for one mechanism.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The mechanism that the keys were derived for.
    pub mechanism: Mechanism,
    pub(crate) iterations: u32,
    pub(crate) salt: Vec<u8>,
    pub(crate) stored_key: Vec<u8>,
    pub(crate) server_key: Vec<u8>,
}

/// MongoDB's default salt length and iteration count.
fn defaults(mechanism: Mechanism) -> (usize, u32) {
    match mechanism {
        Mechanism::Sha1 => (16, 10_000),
        Mechanism::Sha256 => (28, 15_000),
    }
}

impl Credentials {
    /// Derives credentials from a password; `None` if SASLprep rejects it. Deliberately takes
    /// several milliseconds.
    pub fn of_password(
        mechanism: Mechanism,
        user: &str,
        password: &str,
        random: &dyn Fn(&mut [u8]),
    ) -> Option<Credentials> {
        let (salt_bytes, iterations) = defaults(mechanism);
        let mut salt = vec![0; salt_bytes];
        random(&mut salt);
        let keys = mechanism.derive_keys(&mechanism.prepare(user, password)?, &salt, iterations);
        Some(Credentials {
            mechanism,
            iterations,
            stored_key: keys.stored_key,
            server_key: keys.server_key,
            salt,
        })
    }

    /// Mock credentials for an unknown user; deterministic for a given name.
    fn mock_for_unknown_user(mechanism: Mechanism, user: &str, secret: &[u8]) -> Credentials {
        let (salt_bytes, iterations) = defaults(mechanism);
        let mut salt = Mechanism::Sha256.hmac(secret, user.as_bytes());
        salt.truncate(salt_bytes);
        Credentials {
            mechanism,
            iterations,
            salt,
            stored_key: Vec::new(),
            server_key: Vec::new(),
        }
    }
}

/// The server's state of a SCRAM exchange, between the client-first and client-final messages.
#[derive(Debug)]
pub struct Exchange {
    /// The user name that the client sent.
    pub user: String,
    credentials: Credentials,
    nonce: String,
    /// The start of the `AuthMessage`: client-first-message-bare and server-first-message.
    so_far: String,
}

/// The user name in a client-first message.
pub fn user_of(first: &[u8]) -> Result<String, ScramError> {
    if first.len() > FIRST_MESSAGE_BYTES_MAX {
        return Err(ScramError::Malformed);
    }
    let text = std::str::from_utf8(first).map_err(|_| ScramError::Malformed)?;
    let bare = without_head(text)?;
    let user = field(bare, "n").ok_or(ScramError::Malformed)?;
    Ok(user.replace("=2C", ",").replace("=3D", "="))
}

/// Strips the GS2 header. Channel binding and authorization identities are not supported.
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
    /// Starts an exchange, and returns it with the server-first message. `credentials` is `None` if
    /// the user does not exist or has no credentials for `mechanism`.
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
        let credentials = credentials
            .unwrap_or_else(|| Credentials::mock_for_unknown_user(mechanism, &user, secret));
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

    /// Whether the credentials that this exchange checks the proof against are among `credentials`.
    pub fn uses_one_of(&self, credentials: &[Credentials]) -> bool {
        credentials.contains(&self.credentials)
    }

    /// Verifies the client's proof, and returns the server signature.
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
        if stored_key.is_empty() || !mechanism.verify_proof(stored_key, &signed, &proof) {
            return Err(ScramError::Refused);
        }
        let signature = mechanism.hmac(server_key, signed.as_bytes());
        Ok(format!("v={}", BASE64.encode(signature)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example exchange of RFC 7677, section 3, with its salt and nonces.
    #[test]
    fn the_rfc_example_exchange_succeeds_and_a_wrong_proof_fails() {
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").expect("base64");
        let mechanism = Mechanism::Sha256;
        let keys = mechanism.derive_keys("pencil", &salt, 4096);
        let credentials = Credentials {
            mechanism,
            iterations: 4096,
            stored_key: keys.stored_key,
            server_key: keys.server_key,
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
    fn an_unknown_user_is_rejected_only_at_the_final_message() {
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
