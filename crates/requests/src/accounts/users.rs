//! Users, stored in `admin.system.users` in MongoDB's format.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bson::RawDocumentBuf;
use bson::raw::{CString, RawDocument};
use document::raw::DocumentWriter;
use platform::{Entropy, OsEntropy};
use state_machine::{Namespace, Snapshot};

use super::restrictions::{self, Endpoints, Restrictions};
use super::roles::{self, RoleName, all_stored, stored};
use super::{DATABASE, USERS};
use crate::failure::{Code, Failure};

pub use super::scram::{Credentials, Mechanism};

/// The database of users who authenticate without a password.
pub const EXTERNAL: &str = "$external";

/// A user's name and database.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct UserName {
    /// The name within the database.
    pub user: String,
    /// The authentication database.
    pub database: String,
}

/// A stored user.
#[derive(Debug, Clone)]
pub struct User {
    /// The name and database, which are unique among existing users.
    pub name: UserName,
    /// A random id that distinguishes this user from an earlier one of the same name.
    pub id: [u8; 16],
    /// The stored credentials, one set for each of the user's SCRAM mechanisms.
    pub credentials: Vec<Credentials>,
    /// The roles granted directly.
    pub roles: Vec<RoleName>,
    /// The user's own `authenticationRestrictions`, without those of its roles.
    pub restrictions: Restrictions,
    /// `customData`, which the server does not interpret.
    pub custom_data: Option<RawDocumentBuf>,
}

impl std::fmt::Display for UserName {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}@{}", self.user, self.database)
    }
}

impl UserName {
    /// Builds a user name, without checking that the user exists.
    pub fn new(user: &str, database: &str) -> UserName {
        UserName {
            user: user.to_owned(),
            database: database.to_owned(),
        }
    }

    /// The `_id` of the user's document.
    pub fn id(&self) -> String {
        format!("{}.{}", self.database, self.user)
    }

    /// The stored user of this name.
    pub fn find(&self, snapshot: &Snapshot) -> Result<Option<User>, Failure> {
        let found = stored(snapshot, USERS, &self.id())?;
        found.map(|document| User::parse(&document)).transpose()
    }

    /// The `UserNotFound` error.
    pub fn not_found(&self) -> Failure {
        Failure::new(
            Code::UserNotFound,
            format!(
                "Could not find user \"{}\" for db \"{}\"",
                self.user, self.database
            ),
        )
    }
}

/// All users, in the order of their databases and names.
pub fn all(snapshot: &Snapshot) -> Result<Vec<User>, Failure> {
    let documents = all_stored(snapshot, USERS)?;
    documents
        .iter()
        .map(|document| User::parse(document))
        .collect()
}

/// Whether the cluster has ever had a user. Creating the first user creates `system.users`, which
/// cannot be dropped, so the answer survives `dropUser`, restarts and failovers.
pub fn ever_existed(snapshot: &Snapshot) -> bool {
    snapshot
        .collection(&Namespace::new(DATABASE, USERS))
        .is_some()
}

/// An id for a new user.
pub fn new_id() -> [u8; 16] {
    let mut id = [0; 16];
    OsEntropy.fill(&mut id);
    // The version and variant bits of a random UUID (RFC 9562, 5.4).
    id[6] = id[6] & 0x0f | 0x40;
    id[8] = id[8] & 0x3f | 0x80;
    id
}

impl User {
    pub(crate) fn parse(document: &RawDocument) -> Result<User, Failure> {
        let database = document.get_str("db")?;
        let mut credentials = Vec::new();
        if let Ok(given) = document.get_document("credentials") {
            for mechanism in Mechanism::ALL {
                if let Ok(kept) = given.get_document(mechanism.name()) {
                    credentials.push(parse_credentials(mechanism, kept)?);
                }
            }
        }
        let id = document.get_binary("userId").ok();
        Ok(User {
            name: UserName::new(document.get_str("user")?, database),
            id: id
                .and_then(|id| id.bytes.try_into().ok())
                .unwrap_or_default(),
            credentials,
            roles: match document.get("roles")? {
                Some(roles) => RoleName::parse_all(roles, database)?,
                None => Vec::new(),
            },
            restrictions: Restrictions::of_stored(document)?,
            custom_data: document
                .get_document("customData")
                .ok()
                .map(ToOwned::to_owned),
        })
    }

    /// Whether a connection meets the restrictions of the user and of all its roles.
    pub fn may_connect(
        &self,
        snapshot: &Snapshot,
        endpoints: Option<Endpoints>,
    ) -> Result<bool, Failure> {
        let inherited = roles::restrictions(snapshot, &self.roles)?;
        Ok(self.restrictions.allow(endpoints) && inherited.iter().all(|it| it.allow(endpoints)))
    }

    /// The stored document.
    pub fn document(&self) -> Result<RawDocumentBuf, Failure> {
        let mut fields = DocumentWriter::new();
        fields.string("_id", &self.name.id());
        fields.uuid("userId", &self.id);
        fields.string("user", &self.name.user);
        fields.string("db", &self.name.database);
        fields.open_document("credentials");
        for kept in &self.credentials {
            fields.open_document(kept.mechanism.name());
            fields.i32(
                "iterationCount",
                i32::try_from(kept.iterations).unwrap_or(i32::MAX),
            );
            fields.string("salt", &BASE64.encode(&kept.salt));
            fields.string("storedKey", &BASE64.encode(&kept.stored_key));
            fields.string("serverKey", &BASE64.encode(&kept.server_key));
            fields.close();
        }
        if self.name.database == EXTERNAL {
            fields.bool("external", true);
        }
        fields.close();
        self.restrictions.write_stored(&mut fields);
        if let Some(data) = &self.custom_data {
            fields.document("customData", data);
        }
        roles::write_names(&mut fields, "roles", &self.roles);
        Ok(fields.finish())
    }

    /// The user as `usersInfo` shows it: without restrictions, and with credentials on request.
    pub fn shown(&self, with_credentials: bool) -> Result<RawDocumentBuf, Failure> {
        let mut shown = RawDocumentBuf::new();
        for field in &self.document()? {
            let (name, value) = field?;
            if name != restrictions::FIELD && (name != "credentials" || with_credentials) {
                shown.append(CString::from(name), value);
            }
        }
        let mechanisms = self.credentials.iter().map(|kept| kept.mechanism.name());
        let mechanisms: bson::RawArrayBuf = match self.name.database == EXTERNAL {
            true => [EXTERNAL].into_iter().collect(),
            false => mechanisms.collect(),
        };
        shown.append(bson::raw::cstr!("mechanisms"), mechanisms);
        Ok(shown)
    }
}

fn parse_credentials(mechanism: Mechanism, kept: &RawDocument) -> Result<Credentials, Failure> {
    let bytes = |name: &str| {
        let text = kept.get_str(name)?;
        let damaged = |_| {
            let text = format!("'{name}' of a user's credentials is not base64");
            Failure::new(Code::UnsupportedFormat, text)
        };
        BASE64.decode(text).map_err(damaged)
    };
    Ok(Credentials {
        mechanism,
        iterations: u32::try_from(kept.get_i32("iterationCount")?).unwrap_or(u32::MAX),
        salt: bytes("salt")?,
        stored_key: bytes("storedKey")?,
        server_key: bytes("serverKey")?,
    })
}

/// Parses a user document from a dump.
pub fn imported(document: &RawDocument) -> Result<User, Failure> {
    let user = User::parse(document)?;
    Ok(User {
        // Users from old MongoDB versions have no id.
        id: match user.id {
            id if id == [0; 16] => new_id(),
            id => id,
        },
        ..user
    })
}
