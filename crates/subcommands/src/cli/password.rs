//! Reads passwords from a file, the environment or a prompt without echo. There is no password
//! flag, because `ps` would show it.

use std::io::Read;
use std::path::Path;

use client::Password;

use super::CliError;

/// Environment variable for the login password.
pub(crate) const VARIABLE: &str = "CSTORE_PASSWORD";
/// The size limit of a password file. A larger file was probably specified by mistake.
const BYTES_MAX: u64 = 4096;

/// The login password.
pub(super) fn of_login(user: &str, file: Option<&Path>) -> Result<Password, CliError> {
    obtain(user, file, "--password-file", VARIABLE)
}

/// The login password for the source of a migration.
pub(super) fn of_source(user: &str, file: Option<&Path>) -> Result<Password, CliError> {
    let user = format!("{user} on the source");
    obtain(
        &user,
        file,
        "--from-password-file",
        "CSTORE_SOURCE_PASSWORD",
    )
}

fn obtain(
    user: &str,
    file: Option<&Path>,
    flag: &str,
    variable: &str,
) -> Result<Password, CliError> {
    if let Some(file) = file {
        return read(file);
    }
    match std::env::var(variable) {
        Ok(password) if !password.is_empty() => Ok(Password::new(password)),
        Err(std::env::VarError::NotUnicode(_)) => {
            Err(CliError::Failed(format!("${variable} is not valid UTF-8")))
        }
        _ => ask(
            &format!("password for {user}: "),
            &format!("the password of {user}; use {flag} FILE or ${variable}"),
        ),
    }
}

/// Reads a user's new password from `file`, or else prompts for it twice.
pub(super) fn read_new(user: &str, file: Option<&Path>) -> Result<Password, CliError> {
    if let Some(file) = file {
        return read(file);
    }
    let otherwise = format!("the new password of {user}; use --new-password-file FILE");
    let password = ask(&format!("new password for {user}: "), &otherwise)?;
    match password == ask("confirm password: ", &otherwise)? {
        true => Ok(password),
        false => Err(CliError::Failed(
            "the passwords do not match; nothing was changed".to_owned(),
        )),
    }
}

fn ask(question: &str, otherwise: &str) -> Result<Password, CliError> {
    let answer = rpassword::prompt_password(question).map_err(|error| {
        CliError::Failed(format!(
            "no terminal is available to prompt for {otherwise} ({error})"
        ))
    })?;
    match answer.is_empty() {
        true => Err(CliError::Failed("no password was given".to_owned())),
        false => Ok(Password::new(answer)),
    }
}

/// Reads a single line from a file, or from stdin for `-`.
fn read(file: &Path) -> Result<Password, CliError> {
    let failed = |reason: String| CliError::File {
        path: file.display().to_string(),
        reason,
    };
    let mut text = String::new();
    let read = match file == Path::new("-") {
        true => std::io::stdin()
            .lock()
            .take(BYTES_MAX)
            .read_to_string(&mut text),
        false => std::fs::File::open(file)
            .and_then(|opened| opened.take(BYTES_MAX).read_to_string(&mut text)),
    };
    read.map_err(|error| failed(error.to_string()))?;
    line(&text).map_err(|reason| failed(reason.to_owned()))
}

fn line(text: &str) -> Result<Password, &'static str> {
    let line = text.strip_suffix('\n').unwrap_or(text);
    let line = line.strip_suffix('\r').unwrap_or(line);
    match line {
        "" => Err("the password file is empty"),
        line if line.contains('\n') || line.len() as u64 >= BYTES_MAX => {
            Err("the password file must contain exactly one line")
        }
        line => Ok(Password::new(line)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_file_must_contain_exactly_one_line() {
        for text in ["p w", "p w\n", "p w\r\n"] {
            assert_eq!(line(text), Ok(Password::new("p w")), "{text:?}");
        }
        for text in ["", "\n", "a\nb", &"x".repeat(5000)] {
            line(text).expect_err("no password");
        }
    }
}
