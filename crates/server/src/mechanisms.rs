//! The authentication mechanisms that a server offers: mongod's `authenticationMechanisms`.

use std::str::FromStr;

use wire_protocol::scram::Mechanism;

/// The name of the mechanism that authenticates a client by its X.509 certificate.
pub(crate) const X509: &str = "MONGODB-X509";

/// A non-empty set of mechanisms; all of them by default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mechanisms {
    scram: Vec<Mechanism>,
    has_x509: bool,
}

/// The error for a mechanism name that this server does not implement.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not one of SCRAM-SHA-1, SCRAM-SHA-256 and {X509}")]
pub struct UnknownMechanism(String);

impl Default for Mechanisms {
    fn default() -> Self {
        Mechanisms {
            scram: Mechanism::ALL.into(),
            has_x509: true,
        }
    }
}

impl FromStr for Mechanisms {
    type Err = UnknownMechanism;

    /// Parses a comma-separated list.
    fn from_str(list: &str) -> Result<Self, UnknownMechanism> {
        let names: Vec<&str> = list.split(',').map(str::trim).collect();
        let is_known = |name: &str| name == X509 || Mechanism::of_name(name).is_some();
        if let Some(unknown) = names.iter().find(|name| !is_known(name)) {
            return Err(UnknownMechanism((*unknown).to_owned()));
        }
        let scram = Mechanism::ALL.into_iter();
        Ok(Mechanisms {
            scram: scram.filter(|it| names.contains(&it.name())).collect(),
            has_x509: names.contains(&X509),
        })
    }
}

impl Mechanisms {
    /// The enabled password mechanisms.
    pub(crate) fn scram(&self) -> &[Mechanism] {
        &self.scram
    }

    pub(crate) fn has_x509(&self) -> bool {
        self.has_x509
    }
}
