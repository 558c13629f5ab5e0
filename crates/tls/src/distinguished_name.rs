//! A distinguished name as text (RFC 2253), in the spelling that MongoDB uses as a user name.

use std::fmt::Write;

use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{Tag, Tagged};
use x509_cert::name::Name;

/// Attribute types that are written by name; others are written by object identifier.
const NAMES: &[(&str, &str)] = &[
    ("2.5.4.3", "CN"),
    ("2.5.4.4", "SN"),
    ("2.5.4.5", "serialNumber"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "street"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.12", "title"),
    ("2.5.4.13", "description"),
    ("2.5.4.15", "businessCategory"),
    ("2.5.4.16", "postalAddress"),
    ("2.5.4.17", "postalCode"),
    ("2.5.4.18", "postOfficeBox"),
    ("2.5.4.19", "physicalDeliveryOfficeName"),
    ("2.5.4.20", "telephoneNumber"),
    ("2.5.4.41", "name"),
    ("2.5.4.42", "GN"),
    ("2.5.4.43", "initials"),
    ("2.5.4.44", "generationQualifier"),
    ("2.5.4.46", "dnQualifier"),
    ("2.5.4.51", "houseIdentifier"),
    ("2.5.4.54", "dmdName"),
    ("2.5.4.65", "pseudonym"),
    ("2.5.4.72", "role"),
    ("2.5.4.97", "organizationIdentifier"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.3", "mail"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.44", "uid"),
    ("1.2.840.113549.1.9.1", "emailAddress"),
    ("1.2.840.113549.1.9.2", "unstructuredName"),
    ("1.2.840.113549.1.9.8", "unstructuredAddress"),
    ("1.3.6.1.4.1.311.60.2.1.1", "jurisdictionL"),
    ("1.3.6.1.4.1.311.60.2.1.2", "jurisdictionST"),
    ("1.3.6.1.4.1.311.60.2.1.3", "jurisdictionC"),
];

/// The entries of [`NAMES`] that [`legacy`] uses. It writes other attribute types as `x509_cert`
/// does, in upper case.
const LEGACY_NAMES: [&str; 8] = [
    "emailAddress",
    "SN",
    "serialNumber",
    "street",
    "title",
    "GN",
    "initials",
    "UID",
];

/// Formats a name as MongoDB does: all attributes in reverse order, with bytes outside printable
/// ASCII in hexadecimal.
pub(crate) fn canonical(name: &Name) -> String {
    let parts = name
        .iter_rdn()
        .map(|part| join_reversed(part.iter().map(attribute), "+"));
    join_reversed(parts, ",")
}

/// Formats a name as releases up to feature level 6 did. Existing users may be stored under this
/// spelling.
pub(crate) fn legacy(name: &Name) -> String {
    let parts = name.iter_rdn().map(|part| {
        let attributes: Vec<String> = part.iter().map(legacy_attribute).collect();
        attributes.join("+")
    });
    join_reversed(parts, ",")
}

/// Formats one attribute as `NAME=value`, with the value escaped.
pub(crate) fn attribute(attribute: &AttributeTypeAndValue) -> String {
    let is_text = matches!(
        attribute.value.tag(),
        Tag::Utf8String
            | Tag::PrintableString
            | Tag::Ia5String
            | Tag::TeletexString
            | Tag::NumericString
            | Tag::VisibleString
    );
    if !is_text {
        // A non-text value is written as the object identifier and the DER encoding in hexadecimal.
        return attribute.to_string();
    }
    let mut text = type_name(attribute).map_or_else(|| attribute.oid.to_string(), str::to_owned);
    text.push('=');
    let value = attribute.value.value();
    for (at, &byte) in value.iter().enumerate() {
        let is_special = match byte {
            b'#' => at == 0,
            b' ' => at == 0 || at == value.len() - 1,
            _ => br#",+"\<>;"#.contains(&byte),
        };
        if is_special {
            text.push('\\');
        }
        if (b' '..=b'~').contains(&byte) {
            text.push(char::from(byte));
        } else {
            write!(text, "\\{byte:02X}").expect("a string accepts any text");
        }
    }
    text
}

fn legacy_attribute(attribute: &AttributeTypeAndValue) -> String {
    let written = attribute.to_string();
    match (type_name(attribute), written.split_once('=')) {
        (Some(name), Some((_, value))) if LEGACY_NAMES.contains(&name) => format!("{name}={value}"),
        _ => written,
    }
}

fn type_name(attribute: &AttributeTypeAndValue) -> Option<&'static str> {
    let oid = attribute.oid.to_string();
    NAMES
        .iter()
        .find(|(known, _)| *known == oid)
        .map(|(_, name)| *name)
}

fn join_reversed(parts: impl Iterator<Item = String>, separator: &str) -> String {
    let mut parts: Vec<String> = parts.collect();
    parts.reverse();
    parts.join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The middle column is the user name that MongoDB 8.0 derives.
    #[test]
    fn names_are_spelled_as_mongodb_spells_them() {
        let special = r#"CN=\#a\,b\+c\"d\\e\<f\>g\;h#\ "#;
        for (given, expected, earlier) in [
            (
                "CN=Jürgen 日本",
                r"CN=J\C3\BCrgen \E6\97\A5\E6\9C\AC",
                "CN=Jürgen 日本",
            ),
            (
                "CN=ann+UID=7+OU=p,O=X",
                "UID=7+CN=ann+OU=p,O=X",
                "OU=p+CN=ann+UID=7,O=X",
            ),
            (
                "2.5.4.17=DE,2.5.4.46=DE",
                "postalCode=DE,dnQualifier=DE",
                "POSTALCODE=DE,DNQUALIFIER=DE",
            ),
            ("1.2.3.4=DE", "1.2.3.4=DE", "1.2.3.4=#0c024445"),
            (special, special, special),
        ] {
            let name: Name = given.parse().expect("a distinguished name");
            assert_eq!(canonical(&name), expected);
            assert_eq!(legacy(&name), earlier);
        }
    }
}
