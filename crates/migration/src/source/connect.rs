//! Connects to the source with the official driver, using the system's trust store and a separately
//! supplied password. No error quotes the connection string's user name or password.

use std::io::Write;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::Password;
use mongodb::Client;
use mongodb::options::{AuthMechanism, ClientOptions, ConnectionString, Tls};
use tempfile::NamedTempFile;

use crate::{Error, Result};

/// Creates the driver's client. `password` is called if `uri` names a user without a password.
pub(super) async fn open(
    uri: &str,
    patience: Duration,
    password: &dyn Fn(&str) -> Result<Password>,
) -> Result<Client> {
    let failed = |error: mongodb::error::Error| Error::Failed(format!("--from: {}", error.kind));
    let mut options = ClientOptions::parse(parse(uri)?).await.map_err(failed)?;
    options
        .app_name
        .get_or_insert_with(|| "cstore migrate".to_owned());
    options.server_selection_timeout.get_or_insert(patience);
    // Ignore the read preference: a lagging secondary would make the cut-over miss writes.
    options.selection_criteria = None;
    if let Some(credential) = &mut options.credential
        && credential.password.is_none()
        && credential.mechanism != Some(AuthMechanism::MongoDbX509)
        && let Some(user) = &credential.username
    {
        credential.password = Some(password(user)?.reveal().to_owned());
    }
    let mut roots = None;
    if let Some(Tls::Enabled(tls)) = &mut options.tls
        && tls.ca_file_path.is_none()
    {
        roots = system_roots().map_err(|error| {
            Error::Failed(format!(
                "cannot write the system's CA certificates to a temporary file: {error}; set \
                 TMPDIR, or tlsCAFile in --from"
            ))
        })?;
        tls.ca_file_path = roots.as_ref().map(|file| file.path().to_owned());
    }
    // The driver reads the CA file only in this call, so the temporary file can be deleted after
    // it.
    let client = Client::with_options(options).map_err(failed);
    drop(roots);
    client
}

fn parse(uri: &str) -> Result<ConnectionString> {
    let invalid = |reason: &str| Error::Failed(format!("--from: {reason}"));
    let escape = "percent-encode the characters : / ? # [ ] @ % in the user name and password, \
                  and @ in options";
    let schemes = ["mongodb://", "mongodb+srv://"];
    let Some(scheme) = schemes.into_iter().find(|it| uri.starts_with(it)) else {
        return Err(invalid(
            "expected mongodb://HOST:PORT or mongodb+srv://HOST",
        ));
    };
    let (user, rest) = uri[scheme.len()..]
        .rsplit_once('@')
        .unwrap_or(("", &uri[scheme.len()..]));
    // If a password has an unescaped `/` or `?`, the driver would parse its start as a port number,
    // and quote that in an error.
    if user.contains(['/', '?']) {
        return Err(invalid(escape));
    }
    ConnectionString::parse(uri).map_err(|_| {
        let placeholder = if user.is_empty() { "" } else { "USER@" };
        match ConnectionString::parse(format!("{scheme}{placeholder}{rest}")) {
            Ok(_) => invalid(escape),
            Err(error) => invalid(&error.kind.to_string()),
        }
    })
}

/// Writes the system's root certificates to a temporary file, because the driver accepts them only
/// as a file. `None` if the system has none, in which case the driver uses its built-in roots.
fn system_roots() -> std::io::Result<Option<NamedTempFile>> {
    let certificates = rustls_native_certs::load_native_certs().certs;
    if certificates.is_empty() {
        return Ok(None);
    }
    let mut file = NamedTempFile::new()?;
    for certificate in certificates {
        let text = BASE64.encode(certificate);
        writeln!(
            file,
            "-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----"
        )?;
    }
    Ok(Some(file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_connection_string_is_explained_without_its_password() {
        for (uri, reason) in [
            ("me:secret@h", "expected mongodb://"),
            ("mongodb://me:12/secret@h", "percent-encode"),
            ("mongodb://me:secret?x@h", "percent-encode"),
            ("mongodb://me:a@secret@h", "percent-encode"),
            ("mongodb+srv://me:secret%zz@a.b.c", "percent-encode"),
            ("mongodb://me:secret@h:port", "port"),
            ("mongodb://me:secret@h/?tsl=true", "tsl"),
        ] {
            let error = parse(uri).expect_err(uri).to_string();
            assert!(
                error.contains(reason) && !error.contains("secret"),
                "{uri}: {error}"
            );
        }
        parse("mongodb+srv://me:se%2Fcret@a.b.c/?appName=x").expect("valid");
    }
}
