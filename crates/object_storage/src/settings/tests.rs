//! Only resolves settings. No client is built, so nothing here can reach a metadata service.

use super::*;

const KEYS: &str = "AWS_ACCESS_KEY_ID=env AWS_SECRET_ACCESS_KEY=hidden";
const FILE_KEYS: &str = "aws_access_key_id = file\naws_secret_access_key = hidden\n";

/// Resolves the settings and describes the result. `variables` is a list of `NAME=value` words, and
/// `files` pairs paths with contents. A file named `given` is used as the credentials file.
fn resolved(variables: &str, files: &[(&str, &str)]) -> String {
    let pairs = variables.split(' ').filter_map(|word| word.split_once('='));
    let pairs = pairs.chain([("HOME", "/home")]);
    let environment = pairs
        .map(|(name, value)| (name.into(), value.into()))
        .collect();
    let read = |path: &Path| match files.iter().find(|(name, _)| path == Path::new(name)) {
        Some((_, "unreadable")) => Err(ErrorKind::PermissionDenied.into()),
        Some((_, text)) => Ok((*text).to_owned()),
        None => Err(ErrorKind::NotFound.into()),
    };
    let given = files.iter().any(|(name, _)| *name == "given");
    let settings = match resolve(&environment, given.then_some(Path::new("given")), &read) {
        Ok(settings) => settings,
        Err(message) => {
            assert!(!message.contains("hidden"), "{message}");
            return format!("error: {message}");
        }
    };
    let mut words = match settings.credentials {
        Credentials::Static {
            key_id,
            secret,
            token,
        } => vec![Some(key_id), Some(secret), token],
        Credentials::WebIdentity {
            token_file,
            role_arn,
            session_name,
        } => {
            vec![
                Some("web".into()),
                Some(token_file),
                Some(role_arn),
                session_name,
            ]
        }
        Credentials::EcsTask { relative_uri } => vec![Some(format!("ecs {relative_uri}"))],
        Credentials::EksPod { uri, token_file } => vec![Some(format!("eks {uri} {token_file}"))],
        Credentials::Ec2Instance => vec![Some("ec2".into())],
    };
    words.extend([Some(settings.region), settings.endpoint.map(String::from)]);
    words.push(settings.sts_endpoint.map(|url| format!("sts={url}")));
    words.push(settings.ca_bundle.map(|it| it.display().to_string()));
    words.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn assert_rejected(variables: &str, files: &[(&str, &str)], expected: &str) {
    let result = resolved(variables, files);
    assert!(
        result.starts_with("error: ") && result.contains(expected),
        "{result}"
    );
}

#[test]
fn without_credentials_the_error_says_what_to_set() {
    for variables in [
        "",
        "AWS_ENDPOINT_URL=http://store AWS_REGION=r AWS_SESSION_TOKEN=hidden",
        "AWS_ACCESS_KEY_ID= AWS_SECRET_ACCESS_KEY= CSTORE_AWS_CREDENTIAL_SOURCE=",
    ] {
        let config = [("/home/.aws/config", "[default]\nregion = r")];
        assert_rejected(variables, &config, NO_CREDENTIALS);
    }
}

#[test]
fn incomplete_credentials_do_not_fall_through_to_another_source() {
    let shared = [("/home/.aws/credentials", FILE_KEYS)];
    assert_rejected(
        "AWS_ACCESS_KEY_ID=a",
        &shared,
        "not set AWS_SECRET_ACCESS_KEY",
    );
    assert_rejected(
        "AWS_SECRET_ACCESS_KEY=hidden",
        &shared,
        "not set AWS_ACCESS_KEY_ID",
    );
    assert_rejected(
        KEYS,
        &[("given", "")],
        "given does not set aws_access_key_id",
    );
    assert_rejected("AWS_ROLE_ARN=arn", &[], "only with web_identity_token_file");
    assert_rejected("AWS_WEB_IDENTITY_TOKEN_FILE=t", &[], "not set AWS_ROLE_ARN");
    assert_rejected(
        "AWS_CONTAINER_CREDENTIALS_FULL_URI=u",
        &[],
        "AUTHORIZATION_TOKEN_FILE",
    );
    assert_rejected(
        "CSTORE_AWS_CREDENTIAL_SOURCE=yes",
        &[],
        "other than Ec2InstanceMetadata",
    );
    for name in UNSUPPORTED {
        assert_rejected("", &[("/home/.aws/config", &format!("{name} = x"))], name);
    }
    let assumed = format!("{FILE_KEYS}role_arn = arn\nsource_profile = default");
    assert_rejected("", &[("given", &assumed)], "source_profile");
}

#[test]
fn roles_are_used_on_request_and_after_keys() {
    for (variables, expected) in [
        ("CSTORE_AWS_CREDENTIAL_SOURCE=Ec2InstanceMetadata", "ec2"),
        (
            "AWS_WEB_IDENTITY_TOKEN_FILE=t AWS_ROLE_ARN=arn",
            "web t arn",
        ),
        ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/v2", "ecs /v2"),
        (
            "AWS_CONTAINER_CREDENTIALS_FULL_URI=u AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=t",
            "eks u t",
        ),
    ] {
        assert_eq!(resolved(variables, &[]), format!("{expected} us-east-1"));
        assert_eq!(
            resolved(&format!("{variables} {KEYS}"), &[]),
            "env hidden us-east-1"
        );
    }
    for path in ["given", "/home/.aws/config"] {
        let file = [(path, "[default]\ncredential_source = Ec2InstanceMetadata")];
        assert_eq!(resolved("", &file), "ec2 us-east-1");
    }
}

#[test]
fn specific_variables_override_general_ones() {
    let general = format!("{KEYS} AWS_DEFAULT_REGION=a AWS_ENDPOINT=http://a AWS_REGION=");
    assert_eq!(resolved(&general, &[]), "env hidden a http://a/");
    let specific = format!(
        "{general} AWS_REGION=b AWS_ENDPOINT_URL=http://b AWS_ENDPOINT_URL_S3=https://c:9000 \
         AWS_SESSION_TOKEN=token\n AWS_CA_BUNDLE=ca.pem"
    );
    assert_eq!(
        resolved(&specific, &[]),
        "env hidden token b https://c:9000/ ca.pem"
    );
}

#[test]
fn a_profile_merges_both_shared_files() {
    let credentials = format!("[default]\naws_access_key_id = other\n[backup]\n{FILE_KEYS}");
    let config = "[profile backup]\nservices = local\ns3 =\n  region = nested\nregion = r\n\
                  [services local]\nsts =\n  endpoint_url = http://sts\ns3 =\n  endpoint_url = http://s3";
    let files = [
        ("keys", credentials.as_str()),
        ("/home/.aws/config", config),
    ];
    let variables = "AWS_SHARED_CREDENTIALS_FILE=keys AWS_PROFILE=backup";
    assert_eq!(resolved(variables, &files), "file hidden r http://s3/");
    assert_rejected("AWS_PROFILE=typo", &files, "'typo' (AWS_PROFILE)");

    let unreadable = [("/home/.aws/config", "unreadable")];
    assert_eq!(resolved(KEYS, &unreadable), "env hidden us-east-1");
    assert_rejected("", &unreadable, "cannot read /home/.aws/config");
}

#[test]
fn keys_are_not_sent_to_the_endpoint_of_other_keys() {
    let with_endpoint = format!("{FILE_KEYS}endpoint_url = http://file");
    let endpoint = "AWS_ENDPOINT_URL=http://env";
    let other = format!("{KEYS} {endpoint} AWS_SESSION_TOKEN=token");
    assert_eq!(
        resolved(&other, &[("given", &with_endpoint)]),
        "file hidden us-east-1 http://file/"
    );
    assert_eq!(
        resolved(endpoint, &[("given", FILE_KEYS)]),
        "file hidden us-east-1 http://env/"
    );
    assert_rejected(
        &other,
        &[("given", FILE_KEYS)],
        "set AWS_ENDPOINT_URL in the credentials file",
    );

    let shared = ("/home/.aws/credentials", with_endpoint.as_str());
    assert_rejected(KEYS, &[shared], "set AWS_ENDPOINT_URL in the environment");
    assert_eq!(
        resolved(&other, &[shared]),
        "env hidden token us-east-1 http://env/"
    );
    assert_eq!(
        resolved("", &[("given", FILE_KEYS), shared]),
        "file hidden us-east-1"
    );
}

#[test]
fn the_credentials_file_may_be_written_in_many_ways() {
    for text in [
        "\u{feff}[default]\r\naws_access_key_id=a\r\naws_secret_access_key = b#;=\r\n",
        "# keys\nexport AWS_ACCESS_KEY_ID=\"a\" # ours\nexport AWS_SECRET_ACCESS_KEY='b#;='\n",
        "AWS_SESSION_TOKEN=\n  AWS_ACCESS_KEY_ID=a ; ours\n  AWS_SECRET_ACCESS_KEY=b#;=\nOTHER=1",
        "AWS_SESSION_TOKEN= # none\nAWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b#;=",
        "[only] ; comment\n\taws_access_key_id = a\n\taws_secret_access_key = b#;=",
        "[default]\naws_access_key_id=x\n[profile p]\naws_access_key_id=a\naws_secret_access_key=b#;=",
    ] {
        assert_eq!(
            resolved("AWS_PROFILE=p", &[("given", text)]),
            "a b#;= us-east-1",
            "{text}"
        );
    }
}

#[test]
fn invalid_settings_are_named_without_their_values() {
    assert_rejected("", &[("given", "\nhidden")], "given: line 2 is not");
    assert_rejected("", &[("given", "a = \"hidden")], "given: line 1 is not");
    assert_rejected("", &[("given", "[a]\n[b]")], "set AWS_PROFILE");
    assert_rejected(
        "",
        &[("given", "unreadable")],
        "cannot read the credentials file given",
    );
    assert_rejected(&format!("{KEYS} AWS_REGION=a/b"), &[], "the region");
    assert_rejected(
        &format!("{KEYS} AWS_SESSION_TOKEN=hidden\nx"),
        &[],
        "invalid character",
    );
    for endpoint in [
        "store:9000",
        "store",
        "ftp://store",
        "http://u:hidden@store",
        "http://s?a",
    ] {
        assert_rejected(
            &format!("{KEYS} AWS_ENDPOINT_URL={endpoint}"),
            &[],
            "must have the form",
        );
    }
}

#[test]
fn a_web_identity_token_goes_to_the_configured_endpoint() {
    let role = "AWS_WEB_IDENTITY_TOKEN_FILE=t AWS_ROLE_ARN=arn";
    for (endpoints, expected) in [
        ("AWS_ENDPOINT_URL=http://a", "http://a/ sts=http://a/"),
        (
            "AWS_ENDPOINT_URL=http://a AWS_ENDPOINT_URL_STS=http://b",
            "http://a/ sts=http://b/",
        ),
        ("AWS_ENDPOINT_URL_S3=http://a", "http://a/"),
    ] {
        let settings = resolved(&format!("{role} {endpoints}"), &[]);
        assert_eq!(settings, format!("web t arn us-east-1 {expected}"));
    }
    let file = "web_identity_token_file = t\nrole_arn = arn\nservices = s\n\
                [services s]\nsts =\n  endpoint_url = http://b";
    assert_eq!(
        resolved("", &[("given", file)]),
        "web t arn us-east-1 sts=http://b/"
    );
    assert_rejected(
        &format!("{role} AWS_ENDPOINT_URL_STS=b"),
        &[],
        "must have the form",
    );
    assert_eq!(
        resolved(&format!("{KEYS} AWS_ENDPOINT_URL_STS=b"), &[]),
        "env hidden us-east-1"
    );
}

#[test]
fn a_missing_profile_or_services_section_is_an_error() {
    let several = format!("[default]\n{FILE_KEYS}[other]\n");
    assert_eq!(
        resolved("", &[("given", &several)]),
        "file hidden us-east-1"
    );
    assert_rejected(
        "AWS_PROFILE=typo",
        &[("given", &several)],
        "'typo' (AWS_PROFILE) is not in the credentials file",
    );
    let dangling = format!("{FILE_KEYS}services = typo\n[services local]");
    for path in ["given", "/home/.aws/config"] {
        assert_rejected("", &[(path, &dangling)], "[services typo]");
    }
}

#[test]
fn a_conflicting_sts_endpoint_names_its_own_variable() {
    assert_rejected(
        &format!("{KEYS} AWS_ENDPOINT_URL_STS=http://b"),
        &[("given", "web_identity_token_file = t\nrole_arn = arn")],
        "set AWS_ENDPOINT_URL_STS in the credentials file",
    );
}

#[test]
fn invalid_request_settings_are_named() {
    for (setting, expected) in [
        ("ADDRESSING_STYLE=dns", "must be path or virtual"),
        ("STORAGE_CLASS=Glacier", "can be read at once"),
        ("SERVER_SIDE_ENCRYPTION=sse-c", "SSE-C is not supported"),
        ("KMS_KEY_ID=key", "requires CSTORE_S3_SERVER_SIDE"),
        ("RETRY_SECONDS=5m", "a whole number"),
    ] {
        assert_rejected(&format!("{KEYS} CSTORE_S3_{setting}"), &[], expected);
        let file = format!("{FILE_KEYS}CSTORE_S3_{setting}");
        assert_rejected("", &[("given", &file)], expected);
    }
}
