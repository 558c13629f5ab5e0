//! Reads `MONGO_INITDB_ROOT_USERNAME`, `MONGO_INITDB_ROOT_PASSWORD` and their `_FILE` forms.
//!
//! An empty variable counts as unset, because Compose substitutes an empty string for a variable
//! that it does not know. Errors name variables and files, never a value.

use std::ffi::OsString;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use client::Password;

pub(crate) const USERNAME: &str = "MONGO_INITDB_ROOT_USERNAME";
pub(super) const PASSWORD: &str = "MONGO_INITDB_ROOT_PASSWORD";
/// Every variable that this module reads.
pub(crate) const VARIABLES: [&str; 4] = [
    USERNAME,
    PASSWORD,
    "MONGO_INITDB_ROOT_USERNAME_FILE",
    "MONGO_INITDB_ROOT_PASSWORD_FILE",
];
/// The size limit of a `_FILE` value. A larger file was probably specified by mistake.
const FILE_BYTES_MAX: u64 = 4096;

/// The name and password of the root user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RootCredentials {
    pub name: String,
    pub password: Password,
}

/// An invalid or unreadable root user variable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CredentialsError {
    #[error("{0} and {0}_FILE are both set; remove one")]
    BothForms(&'static str),
    #[error("{set} is set, but {missing} is empty or unset; set both or neither")]
    Incomplete {
        set: &'static str,
        missing: &'static str,
    },
    #[error("{0} is not valid UTF-8")]
    NotUnicode(&'static str),
    #[error(
        "{variable}_FILE: cannot read {} as uid {}: {source}",
        path.display(), rustix::process::geteuid().as_raw()
    )]
    Unreadable {
        variable: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    #[error(
        "{variable}_FILE: {} must contain one line of 1 to {FILE_BYTES_MAX} bytes",
        path.display()
    )]
    NotOneLine {
        variable: &'static str,
        path: PathBuf,
    },
}

type Lookup<'a> = &'a dyn Fn(&str) -> Option<OsString>;

/// Whether any of the variables is set, which enables authentication.
pub(crate) fn has_root_user(lookup: impl Fn(&str) -> Option<String>) -> bool {
    VARIABLES
        .iter()
        .any(|name| lookup(name).is_some_and(|value| !value.is_empty()))
}

impl RootCredentials {
    /// Reads the credentials from the environment; `None` if no variable is set.
    pub(crate) fn from_env() -> Result<Option<Self>, CredentialsError> {
        Self::read(&|name| std::env::var_os(name))
    }

    fn read(lookup: Lookup<'_>) -> Result<Option<Self>, CredentialsError> {
        let incomplete = |set, missing| Err(CredentialsError::Incomplete { set, missing });
        match (value(USERNAME, lookup)?, value(PASSWORD, lookup)?) {
            (Some(name), Some(password)) => Ok(Some(RootCredentials {
                name,
                password: Password::new(password),
            })),
            (Some(_), None) => incomplete(USERNAME, PASSWORD),
            (None, Some(_)) => incomplete(PASSWORD, USERNAME),
            (None, None) => Ok(None),
        }
    }
}

fn value(variable: &'static str, lookup: Lookup<'_>) -> Result<Option<String>, CredentialsError> {
    let non_empty = |name: &str| lookup(name).filter(|value| !value.is_empty());
    match (non_empty(variable), non_empty(&format!("{variable}_FILE"))) {
        (Some(_), Some(_)) => Err(CredentialsError::BothForms(variable)),
        (Some(value), None) => {
            let text = value.into_string();
            text.map(Some)
                .map_err(|_| CredentialsError::NotUnicode(variable))
        }
        (None, Some(path)) => line_of(variable, Path::new(&path)).map(Some),
        (None, None) => Ok(None),
    }
}

fn line_of(variable: &'static str, path: &Path) -> Result<String, CredentialsError> {
    let mut text = String::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(2 * FILE_BYTES_MAX).read_to_string(&mut text))
        .map_err(|source| CredentialsError::Unreadable {
            variable,
            path: path.to_owned(),
            source,
        })?;
    let line = text.trim_end_matches(['\r', '\n']);
    if line.is_empty() || line.contains('\n') || line.len() as u64 > FILE_BYTES_MAX {
        let path = path.to_owned();
        return Err(CredentialsError::NotOneLine { variable, path });
    }
    Ok(line.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads credentials from `variables`, whose names omit the `MONGO_INITDB_ROOT_` prefix.
    fn read(variables: &[(&str, &str)]) -> Result<Option<RootCredentials>, String> {
        let lookup = |name: &str| {
            let name = name.strip_prefix("MONGO_INITDB_ROOT_");
            let found = variables.iter().find(|(given, _)| Some(*given) == name);
            found.map(|(_, value)| value.into())
        };
        RootCredentials::read(&lookup).map_err(|error| error.to_string())
    }

    fn read_password_file(text: &str) -> Result<Option<RootCredentials>, String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, text).expect("writable");
        let path = file.path().to_str().expect("UTF-8");
        read(&[("USERNAME", "u"), ("PASSWORD", ""), ("PASSWORD_FILE", path)])
    }

    #[test]
    fn empty_variables_count_as_unset() {
        assert_eq!(read(&[]), Ok(None));
        let empty = [("USERNAME", ""), ("PASSWORD", ""), ("PASSWORD_FILE", "")];
        assert_eq!(read(&empty), Ok(None));
    }

    #[test]
    fn only_trailing_newlines_are_removed_from_a_file() {
        for text in [" p w ", " p w \n", " p w \r\n", " p w \n\n"] {
            let root = read_password_file(text).expect(text).expect("a user");
            assert_eq!(root.password.reveal(), " p w ");
        }
        for text in ["", "\n", "hunter2\nb", &"hunter2".repeat(2000)] {
            let error = read_password_file(text).expect_err("not one line");
            assert!(error.contains("one line") && !error.contains("hunter2"));
        }
    }

    #[test]
    fn errors_name_the_variable_and_not_the_password() {
        let (user, password) = (("USERNAME", "u"), ("PASSWORD", "hunter2"));
        let file = ("PASSWORD_FILE", "/nonexistent");
        for (variables, expected) in [
            (&[user][..], "ROOT_PASSWORD is empty or unset"),
            (&[user, ("PASSWORD", "")], "ROOT_PASSWORD is empty or unset"),
            (&[password], "ROOT_USERNAME is empty or unset"),
            (&[user, password, file], "ROOT_PASSWORD_FILE are both set"),
            (
                &[user, file],
                "ROOT_PASSWORD_FILE: cannot read /nonexistent",
            ),
        ] {
            let error = read(variables).expect_err(expected);
            assert!(
                error.contains(expected) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
