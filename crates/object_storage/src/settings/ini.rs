//! Parses AWS's INI files, and environment files of `AWS_X=value` lines.
//!
//! Setting names from both formats are normalized to lower case, without the `cstore_` and `aws_`
//! prefixes. Errors give the line number but never its text, which may be a secret.

use std::collections::BTreeMap;

/// Settings by name. No value is empty. A nested setting is named like `s3.endpoint_url`.
pub(super) type Section = BTreeMap<String, String>;

pub(super) const DEFAULT_PROFILE: &str = "default";

/// Parses a file into its sections, keyed by name without the `profile ` prefix. Lines before any
/// header belong to `default`.
pub(super) fn parse(text: &str) -> Result<BTreeMap<String, Section>, String> {
    let mut sections = BTreeMap::<String, Section>::new();
    let mut section = DEFAULT_PROFILE.to_owned();
    // The name and indentation of the current parent setting: one without a value, such as `s3 =`,
    // under which the following indented lines are nested.
    let mut parent: Option<(String, usize)> = None;
    for (index, raw) in text.trim_start_matches('\u{feff}').lines().enumerate() {
        let line = raw.trim();
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        let invalid = || format!("line {} is not `name = value` or `[profile]`", index + 1);
        if let Some(header) = line.strip_prefix('[') {
            let header = header.split_once(']').ok_or_else(invalid)?.0.trim();
            let name = header.strip_prefix("profile ").unwrap_or(header);
            section = name.trim().trim_matches('"').to_owned();
            sections.entry(section.clone()).or_default();
            parent = None;
            continue;
        }
        let line = line.strip_prefix("export ").unwrap_or(line);
        let (name, value) = line.split_once('=').ok_or_else(invalid)?;
        let value = unquote(value).ok_or_else(invalid)?;
        let indentation = raw.len() - raw.trim_start().len();
        parent.take_if(|(_, outer)| indentation <= *outer);
        let name = match &parent {
            Some((parent, _)) => format!("{parent}.{}", normalize(name)),
            None => normalize(name),
        };
        if !value.is_empty() {
            let settings = sections.entry(section.clone()).or_default();
            settings.insert(name, value.to_owned());
        } else if parent.is_none() && !line.to_ascii_lowercase().starts_with("aws_") {
            parent = Some((name, indentation));
        }
    }
    Ok(sections)
}

pub(super) fn normalize(name: &str) -> String {
    let name = name.trim().to_ascii_lowercase();
    let name = name.strip_prefix("cstore_").unwrap_or(&name);
    name.strip_prefix("aws_").unwrap_or(name).to_owned()
}

/// The value without quotes and a trailing comment, or `None` if a quote is not closed.
fn unquote(text: &str) -> Option<&str> {
    for quote in ['"', '\''] {
        if let Some(quoted) = text.trim_start().strip_prefix(quote) {
            return quoted.split_once(quote).map(|(value, _)| value);
        }
    }
    // A secret may contain `#` or `;`, so they start a comment only after whitespace.
    let mut marks = text.match_indices(['#', ';']).map(|(at, _)| at);
    let comment = marks.find(|&at| text[..at].ends_with(char::is_whitespace));
    Some(text[..comment.unwrap_or(text.len())].trim())
}
