//! Which setups may listen beyond loopback without authentication, and for which sources.

use node::Sources;

use super::*;
use crate::serve::Settings;

const IMAGE: (&str, &str) = (MONGO_IMAGE_VARIABLE, "1");
const DISABLED: &str = "security:\n  authorization: disabled\n";

/// Resolves a `--bind_ip_all` setup. Returns the source addresses that it accepts, and its
/// warnings.
fn exposed(line: &str, file: &str, variables: &[(&str, &str)]) -> Result<(Sources, String), Error> {
    let given = given_with(&format!("--bind_ip_all {line}"), file, variables)?;
    let mut options = translate::translate(&given, Vec::new())?.options;
    let variable = |name: &str| {
        let found = variables.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| (*value).to_owned())
    };
    exposure::decide(&given, exposure::is_mongo_image(variable), &mut options);
    let plan = network::Plan::resolve(&given, &options)?;
    options.listen = "0.0.0.0:1".to_owned();
    options.advertise = Some("db".to_owned());
    let settings = Settings::resolve(&options)?;
    assert_eq!(settings.node.security.sources(), settings.server.sources);
    Ok((settings.server.sources, plan.warnings.join("\n")))
}

#[test]
fn turning_authentication_off_is_an_opt_in() {
    let member = "--noauth --replSet rs --peer-listen 0.0.0.0:2";
    for (line, file) in [("--noauth", ""), (member, ""), ("", DISABLED)] {
        for variables in [&[][..], &[IMAGE]] {
            let (sources, warnings) = exposed(line, file, variables).expect("accepted");
            assert_eq!(sources, Sources::Any, "{line} {file}");
            assert!(warnings.contains("AUTHENTICATION IS OFF"), "{warnings}");
        }
    }
}

#[test]
fn legacy_auth_false_is_not_an_opt_in_but_noauth_true_is() {
    exposed("", "auth = false", &[]).expect_err("not an opt-in");
    exposed("", "noauth = true", &[]).expect("an opt-in");
}

#[test]
fn the_mongo_image_accepts_private_sources_without_credentials() {
    let member = "--replSet rs --peer-listen 0.0.0.0:2 --admin-listen 0.0.0.0:3";
    for line in ["", member] {
        let (sources, warnings) = exposed(line, "", &[IMAGE]).expect("accepted");
        assert_eq!(sources, Sources::Private);
        assert!(warnings.contains("CSTORE_INSECURE=1"), "{warnings}");
        exposed(line, "", &[]).expect_err("not in the image");
    }
    let insecure = exposed("", "", &[IMAGE, ("CSTORE_INSECURE", "1")]);
    assert_eq!(insecure.expect("accepted").0, Sources::Any);
}

#[test]
fn authentication_lifts_the_restriction_and_opens_no_other_port() {
    let root = [IMAGE, ("MONGO_INITDB_ROOT_USERNAME", "admin")];
    for (line, file, variables) in [("--auth", "", &[IMAGE][..]), ("", DISABLED, &root)] {
        let found = exposed(line, file, variables).expect("accepted");
        assert_eq!(found, (Sources::Any, String::new()));
        let line = format!("{line} --admin-listen 0.0.0.0:3");
        exposed(&line, file, variables).expect_err("the admin port has no token");
    }
}
