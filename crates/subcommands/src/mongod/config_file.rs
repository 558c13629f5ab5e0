//! `mongod.conf`: YAML with nested or dotted keys, or the legacy `flag = value` format.
//!
//! Errors name the key or the line, and never quote a line, which could hold a password.

use std::io::Read;

use super::error::Error;
use super::given::{self, COMPONENT, Given, OWN, PARAMETER};
use super::table::{self, Argument, Type};
use super::{own_options, yaml};

/// A sanity limit on the size of a configuration file.
const BYTES_MAX: u64 = 1 << 20;

/// Reads the file's text: UTF-8, or UTF-16 with a byte order mark. Invalid UTF-8 becomes U+FFFD, so
/// comments may be in another encoding; [`Given::insert`] rejects a value with that character.
pub(super) fn read(path: &str) -> Result<String, Error> {
    let unreadable = |cause: &dyn std::fmt::Display| {
        Error::Usage(format!(
            "cannot read the configuration file {path}: {cause}"
        ))
    };
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| unreadable(&error))?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(unreadable(&"it is larger than 1 MiB"));
    }
    decode(&bytes)
        .ok_or_else(|| unreadable(&"it is not UTF-8 text, or UTF-16 with a byte order mark"))
}

fn decode(bytes: &[u8]) -> Option<String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units = bytes.chunks(2).map(|pair| pair.try_into().ok().map(unit));
        String::from_utf16(&units.collect::<Option<Vec<u16>>>()?).ok()
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8_lossy(rest).into_owned(),
    };
    (!text.contains('\0')).then_some(text)
}

/// Parses `text`, the content of the configuration file `path`.
pub(super) fn parse(path: &str, text: &str) -> Result<Given, Error> {
    // Detect the format by the first setting's separator: `=` for legacy, `:` for YAML.
    let first = settings(text).next();
    let separator = first.and_then(|(_, line)| line.matches(['=', ':']).next());
    let given = if separator == Some("=") {
        parse_legacy(text)
    } else {
        parse_yaml(text)
    };
    given.map_err(|error| Error::Usage(format!("{path}: {error}")))
}

/// The non-empty lines with their line numbers, after comments are removed.
fn settings(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text
        .lines()
        .map(|line| line.split('#').next().unwrap_or_default().trim());
    (1..).zip(lines).filter(|(_, line)| !line.is_empty())
}

fn parse_yaml(text: &str) -> Result<Given, Error> {
    let mut given = Given::default();
    // YAML allows a tab after a key's colon, but `yaml_rust2` does not.
    let text = text.replace(":\t", ": ");
    for yaml::Leaf { key, values } in yaml::leaves(&text).map_err(Error::Usage)? {
        let single = || match &values[..] {
            [value] => Ok(value.as_str()),
            _ => Err(Error::usage(&key, "expects a single value")),
        };
        if key.is_empty() {
            return Err(Error::Usage(
                "expected YAML `key: value` or legacy `flag = value` lines".to_owned(),
            ));
        } else if let Some(row) = table::by_key(&key).filter(|_| key.contains('.')) {
            // mongod accepts lists for a few text options, but none of those is `Class::Mapped`.
            match row.class {
                table::Class::Mapped(_) => given.set(row, &key, single()?)?,
                _ => given.set(row, &key, &values.join(","))?,
            }
        } else if key.starts_with(PARAMETER) {
            given.insert(key.clone(), &key, single()?.into())?;
        } else if key.starts_with(COMPONENT) && key.ends_with(".verbosity") {
            given.insert(key.clone(), &key, given::parse(Type::Int, &key, single()?)?)?;
        } else if let Some(option) = key.strip_prefix(OWN).and_then(own_options::find) {
            for value in &values {
                option.set(&mut given, &key, value)?;
            }
        } else if !(is_section(&key) && values == [""]) {
            return Err(own_options::unknown(
                &key,
                key.strip_prefix(OWN).unwrap_or_default(),
            ));
        }
    }
    Ok(given)
}

/// Whether `key` names a section, that is, a prefix of known keys. An empty section is accepted,
/// since its options may all be commented out.
fn is_section(key: &str) -> bool {
    let prefix = format!("{key}.");
    let mut keys = table::ROWS
        .iter()
        .map(table::Row::key)
        .chain([PARAMETER, OWN, COMPONENT]);
    keys.any(|key| key.starts_with(&prefix))
}

/// The value that the legacy line `flag = false` sets, for a switch that normally sets `fixed`.
/// `None` for an option that is not `Class::Mapped`, so that turning a switch off is never rejected
/// as unsupported.
fn opposite(row: &table::Row, fixed: &str) -> Option<&'static str> {
    match (row.class, fixed) {
        (table::Class::Mapped(_), "true") => Some("false"),
        (table::Class::Mapped(_), "false") => Some("true"),
        (table::Class::Mapped(_), "enabled") => Some("disabled"),
        (table::Class::Mapped(_), "disabled") => Some("enabled"),
        _ => None,
    }
}

fn parse_legacy(text: &str) -> Result<Given, Error> {
    let mut given = Given::default();
    // Options from `flag = false` lines are collected separately, so that `auth = true` and
    // `noauth = false` in one file are not reported as a conflict.
    let mut switched_off = Given::default();
    for (number, line) in settings(text) {
        let malformed = || Error::Usage(format!("line {number}: expected `flag = value`"));
        let (flag, value) = line.split_once('=').ok_or_else(malformed)?;
        let (flag, value) = (flag.trim(), value.trim());
        let is_on = || given::parse(Type::Bool, flag, value).map(|it| it == true.into());
        let is_verbosity = !flag.is_empty() && flag.bytes().all(|letter| letter == b'v');
        match table::by_flag(if is_verbosity { "verbose" } else { flag }) {
            Some(option) if is_verbosity => {
                if is_on()? {
                    given.set_flag(option, flag, Some(flag))?;
                }
            }
            Some(option @ (row, Argument::Fixed(fixed))) => {
                if is_on()? {
                    given.set_flag(option, flag, None)?;
                } else if let Some(value) = opposite(row, fixed)
                    && switched_off
                        .entry(row.key())
                        .is_none_or(|it| it.text() != value)
                {
                    switched_off.set(row, flag, value)?;
                }
            }
            Some(option) => given.set_flag(option, flag, Some(value))?,
            None => match flag.strip_prefix(OWN).and_then(own_options::find) {
                Some(option) => option.set(&mut given, flag, value)?,
                None if flag.contains([' ', ':']) => return Err(malformed()),
                None => return Err(own_options::unknown(flag, "")),
            },
        }
    }
    switched_off.override_with(given);
    Ok(switched_off)
}
