//! Resolves the S3 settings: a pure function of the environment and the contents of files.
//!
//! The sources, in order of precedence:
//! 1. the credentials file, which must then hold the credentials;
//! 2. the `AWS_*` variables;
//! 3. the profile in `~/.aws/credentials` and `~/.aws/config`, unless there is a credentials file;
//! 4. the role variables that EKS and ECS set, and `CSTORE_AWS_CREDENTIAL_SOURCE`.
//!
//! All parts of the credentials come from one source. They are never sent to an endpoint that
//! another source configures together with different credentials. There is no default for the
//! credentials: a metadata service is used only on request.

mod ini;
mod requests;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use reqwest::Url;

use ini::{DEFAULT_PROFILE, Section};
use requests::RequestSettings;

const FILE_BYTES_MAX: u64 = 16 << 20;
const VARIABLES: &[&str] = &[
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_REGION",
    "AWS_DEFAULT_REGION",
    "AWS_ENDPOINT_URL_S3",
    "AWS_ENDPOINT_URL_STS",
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT",
    "AWS_CA_BUNDLE",
    "CSTORE_S3_ADDRESSING_STYLE",
    "CSTORE_S3_STORAGE_CLASS",
    "CSTORE_S3_SERVER_SIDE_ENCRYPTION",
    "CSTORE_S3_KMS_KEY_ID",
    "CSTORE_S3_RETRY_SECONDS",
];
const ROLE_VARIABLES: &[&str] = &[
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "CSTORE_AWS_CREDENTIAL_SOURCE",
];
const S3_ENDPOINT: &[&str] = &[
    "endpoint_url_s3",
    "s3.endpoint_url",
    "endpoint_url",
    "endpoint",
];
const STS_ENDPOINT: &[&str] = &["endpoint_url_sts", "sts.endpoint_url"];
const ANY_ENDPOINT: &[&str] = &["endpoint_url", "endpoint"];
/// Ways to obtain credentials that AWS's own tools support, and this crate does not.
const UNSUPPORTED: &[&str] = &[
    "source_profile",
    "credential_process",
    "sso_session",
    "sso_start_url",
];
const NO_CREDENTIALS: &str = "no S3 credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, \
    use a credentials file or ~/.aws/credentials, or set \
    CSTORE_AWS_CREDENTIAL_SOURCE=Ec2InstanceMetadata to use the role of an EC2 instance";

/// The resolved S3 settings. Not `Debug`, because they hold secrets.
pub(crate) struct Settings {
    pub(crate) credentials: Credentials,
    pub(crate) region: String,
    /// The S3 endpoint; `None` means Amazon's endpoint for the region.
    pub(crate) endpoint: Option<Url>,
    /// Where a web identity token is exchanged for keys. `None` is Amazon's STS.
    pub(crate) sts_endpoint: Option<Url>,
    /// CA certificates that replace the system's.
    pub(crate) ca_bundle: Option<PathBuf>,
    pub(crate) requests: RequestSettings,
}

pub(crate) enum Credentials {
    Static {
        key_id: String,
        secret: String,
        token: Option<String>,
    },
    /// EKS's IAM roles for service accounts.
    WebIdentity {
        token_file: String,
        role_arn: String,
        session_name: Option<String>,
    },
    EcsTask {
        relative_uri: String,
    },
    EksPod {
        uri: String,
        token_file: String,
    },
    Ec2Instance,
}

type Environment = BTreeMap<String, String>;
type ReadFile<'a> = &'a dyn Fn(&Path) -> io::Result<String>;

/// Returns the settings, or a message that says what to set.
pub(crate) fn resolve(
    environment: &Environment,
    credentials_file: Option<&Path>,
    read: ReadFile,
) -> Result<Settings, String> {
    let variables = Source::from_environment(environment, VARIABLES);
    let sources = if let Some(path) = credentials_file {
        vec![read_credentials_file(path, environment, read)?, variables]
    } else {
        let profile = read_profile(environment, variables.has_credentials(), read)?;
        let roles = Source::from_environment(environment, ROLE_VARIABLES);
        vec![variables, profile, roles]
    };
    let owner = sources.iter().find(|it| it.has_credentials());
    let owner = owner.ok_or(NO_CREDENTIALS)?;
    let first = |names| sources.iter().find_map(|it| it.first(names));
    let region = first(&["region", "default_region"]).unwrap_or("us-east-1");
    if !(region.chars()).all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) {
        return Err("the region may contain only letters, digits, '-' and '_'".into());
    }
    let credentials = (owner.credentials()).map_err(|it| format!("{} {it}", owner.name))?;
    let sts_endpoint = match credentials {
        Credentials::WebIdentity { .. } => match endpoint(&sources, owner, STS_ENDPOINT)? {
            None => endpoint(&sources, owner, ANY_ENDPOINT)?,
            specific => specific,
        },
        _ => None,
    };
    Ok(Settings {
        credentials,
        region: region.to_owned(),
        endpoint: endpoint(&sources, owner, S3_ENDPOINT)?,
        sts_endpoint,
        ca_bundle: first(&["ca_bundle"]).map(PathBuf::from),
        requests: requests::resolve(&sources)?,
    })
}

/// Reads a settings file. The limit stops a wrong path, such as a device, from exhausting memory.
pub(crate) fn read_file(path: &Path) -> io::Result<String> {
    let mut file = std::fs::File::open(path)?.take(FILE_BYTES_MAX);
    let text = io::read_to_string(&mut file)?;
    if file.limit() == 0 {
        return Err(ErrorKind::FileTooLarge.into());
    }
    Ok(text)
}

/// Like [`read_file`], but skips a pipe or a terminal, on which a second read would block.
pub(crate) fn read_file_again(path: &Path) -> io::Result<String> {
    if !path.metadata()?.is_file() {
        return Err(ErrorKind::NotFound.into());
    }
    read_file(path)
}

/// One place that settings come from.
struct Source {
    /// A description of the source, for error messages.
    name: String,
    settings: Section,
}

impl Source {
    fn from_environment(environment: &Environment, names: &[&str]) -> Source {
        let setting =
            |name: &&str| Some((ini::normalize(name), variable(environment, name)?.into()));
        Source {
            name: "the environment".into(),
            settings: names.iter().filter_map(setting).collect(),
        }
    }

    fn from_profile(
        name: String,
        profile: &str,
        sections: &BTreeMap<String, Section>,
    ) -> Result<Source, String> {
        let mut settings = sections.get(profile).cloned().unwrap_or_default();
        if let Some(services) = settings.get("services") {
            // A missing section is an error: without its endpoints, requests would silently go to
            // Amazon.
            let header = format!("services {services}");
            let missing =
                || format!("{name} refers to the section [{header}], which does not exist");
            settings.extend(sections.get(&header).ok_or_else(missing)?.clone());
        }
        Ok(Source { name, settings })
    }

    fn first(&self, names: &[&str]) -> Option<&str> {
        let value = names.iter().find_map(|name| self.settings.get(*name));
        value.map(String::as_str)
    }

    /// Whether the source has any credential setting, even an incomplete one. Incomplete
    /// credentials must not fall through to the next source, which may belong to another account.
    fn has_credentials(&self) -> bool {
        let supported = [
            "access_key_id",
            "secret_access_key",
            "web_identity_token_file",
            "role_arn",
            "container_credentials_relative_uri",
            "container_credentials_full_uri",
            "credential_source",
        ];
        self.first(&supported).or(self.first(UNSUPPORTED)).is_some()
    }

    /// The source's credentials. An error is a phrase such as "does not set ...", to follow the
    /// source's name in a message.
    fn credentials(&self) -> Result<Credentials, String> {
        let get = |name: &str| self.settings.get(name).cloned();
        let need = |name: &str| {
            let missing = || format!("does not set AWS_{}", name.to_ascii_uppercase());
            get(name).ok_or_else(missing)
        };
        let has_keys = self
            .first(&["access_key_id", "secret_access_key"])
            .is_some();
        let unsupported = UNSUPPORTED.iter().find(|name| get(name).is_some());
        if let Some(name) = unsupported.filter(|_| !has_keys || get("role_arn").is_some()) {
            return Err(format!(
                "uses {name}, which is not supported; use access keys"
            ));
        }
        if has_keys {
            let (key_id, token) = (need("access_key_id")?, get("session_token"));
            // The key id and the token are sent in HTTP headers, so they must be printable ASCII.
            let is_valid = |text: &String| text.chars().all(|c| c.is_ascii_graphic());
            if !token.iter().chain([&key_id]).all(is_valid) {
                return Err(
                    "has an invalid character in the access key ID or session token".into(),
                );
            }
            let secret = need("secret_access_key")?;
            Ok(Credentials::Static {
                key_id,
                secret,
                token,
            })
        } else if let Some(token_file) = get("web_identity_token_file") {
            let (role_arn, session_name) = (need("role_arn")?, get("role_session_name"));
            Ok(Credentials::WebIdentity {
                token_file,
                role_arn,
                session_name,
            })
        } else if get("role_arn").is_some() {
            Err("sets role_arn, which is supported only with web_identity_token_file".into())
        } else if let Some(relative_uri) = get("container_credentials_relative_uri") {
            Ok(Credentials::EcsTask { relative_uri })
        } else if let Some(uri) = get("container_credentials_full_uri") {
            let token_file = need("container_authorization_token_file")?;
            Ok(Credentials::EksPod { uri, token_file })
        } else if get("credential_source").as_deref() == Some("Ec2InstanceMetadata") {
            Ok(Credentials::Ec2Instance)
        } else {
            Err("sets a credential source other than Ec2InstanceMetadata".into())
        }
    }
}

/// The endpoint from the first source that has one of the settings `names`. `owner` is the source
/// of the credentials.
fn endpoint(sources: &[Source], owner: &Source, names: &[&str]) -> Result<Option<Url>, String> {
    let mut endpoints = (sources.iter()).filter_map(|it| Some((it, it.first(names)?)));
    let Some((source, text)) = endpoints.next() else {
        return Ok(None);
    };
    let key_id = |source: &Source| source.settings.get("access_key_id").cloned();
    let same_keys = key_id(source).is_some() && key_id(source) == key_id(owner);
    // The endpoint belongs to other credentials. Fail, because it is not safe to send the owner's
    // credentials either to it or to Amazon.
    if !std::ptr::eq(source, owner) && source.has_credentials() && !same_keys {
        let (owner, source) = (&owner.name, &source.name);
        let suffix = if names == STS_ENDPOINT { "_STS" } else { "" };
        return Err(format!(
            "the credentials come from {owner}, but the endpoint in {source} belongs to other \
             credentials; set AWS_ENDPOINT_URL{suffix} in {owner}"
        ));
    }
    let url = Url::parse(text).ok().filter(|url| {
        let has_user = !url.username().is_empty() || url.password().is_some();
        let has_suffix = url.query().or(url.fragment()).is_some();
        matches!(url.scheme(), "http" | "https") && !has_user && !has_suffix
    });
    let form = "https://HOST[:PORT] or http://HOST[:PORT]";
    let invalid = || format!("the endpoint in {} must have the form {form}", source.name);
    url.map(Some).ok_or_else(invalid)
}

/// Reads the credentials file. If it has several profiles, uses the one that `AWS_PROFILE` names,
/// or else the default profile.
fn read_credentials_file(
    path: &Path,
    environment: &Environment,
    read: ReadFile,
) -> Result<Source, String> {
    let name = format!("the credentials file {}", path.display());
    let text = read(path).map_err(|error| format!("cannot read {name}: {error}"))?;
    let sections = ini::parse(&text).map_err(|error| format!("{name}: {error}"))?;
    let profiles = (sections.keys().map(String::as_str)).filter(|it| !it.starts_with("services "));
    let profiles: Vec<&str> = profiles.collect();
    let profile = match (variable(environment, "AWS_PROFILE"), &profiles[..]) {
        (_, []) => DEFAULT_PROFILE,
        (_, &[only]) => only,
        (Some(profile), _) if profiles.contains(&profile) => profile,
        (Some(profile), _) => {
            return Err(format!(
                "the profile '{profile}' (AWS_PROFILE) is not in {name}"
            ));
        }
        (None, _) if profiles.contains(&DEFAULT_PROFILE) => DEFAULT_PROFILE,
        (None, _) => {
            return Err(format!(
                "{name} has several profiles; set AWS_PROFILE to one"
            ));
        }
    };
    let source = Source::from_profile(name, profile, &sections)?;
    if !source.has_credentials() {
        let name = source.name;
        return Err(format!(
            "{name} does not set aws_access_key_id and aws_secret_access_key"
        ));
    }
    Ok(source)
}

/// Merges the profile's settings from AWS's shared config and credentials files.
fn read_profile(
    environment: &Environment,
    has_keys: bool,
    read: ReadFile,
) -> Result<Source, String> {
    let mut sections = BTreeMap::<String, Section>::new();
    for (name, default) in [
        ("AWS_CONFIG_FILE", ".aws/config"),
        ("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials"),
    ] {
        let named = variable(environment, name).map(PathBuf::from);
        let in_home = variable(environment, "HOME").map(|home| Path::new(home).join(default));
        let Some(path) = named.as_ref().or(in_home.as_ref()) else {
            continue;
        };
        let text = match read(path) {
            Ok(text) => text,
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                continue;
            }
            // Ignore an unreadable default file if the variables supply credentials: a sandboxed
            // service often cannot read its home directory.
            Err(_) if has_keys && named.is_none() => continue,
            Err(error) => return Err(format!("cannot read {}: {error}", path.display())),
        };
        let parsed = ini::parse(&text).map_err(|error| format!("{}: {error}", path.display()))?;
        for (name, settings) in parsed {
            sections.entry(name).or_default().extend(settings);
        }
    }
    let profile = variable(environment, "AWS_PROFILE").unwrap_or(DEFAULT_PROFILE);
    if profile != DEFAULT_PROFILE && !sections.contains_key(profile) {
        return Err(format!(
            "the profile '{profile}' (AWS_PROFILE) is not in AWS's credentials or config file"
        ));
    }
    let name = format!("the AWS profile '{profile}'");
    Source::from_profile(name, profile, &sections)
}

/// The trimmed value of a variable; `None` if it is unset or empty. Secrets that were created from
/// files often end in a newline.
fn variable<'a>(environment: &'a Environment, name: &str) -> Option<&'a str> {
    let value = environment.get(name).map(|value| value.trim());
    value.filter(|value| !value.is_empty())
}
