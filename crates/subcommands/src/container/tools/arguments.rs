//! Reads a command line by the rules of MongoDB's tools: the last of a repeated flag wins, an empty
//! value means the default, and double quotes around a value are dropped. Invalid flags are kept
//! for the subcommand to report.

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use clap::{Arg, ArgAction, Command};

/// Short flags that the subcommands lack or use otherwise.
const LETTERS: [(u8, &str); 3] = [(b'h', "host"), (b'v', "verbose"), (b'k', "slaveOk")];
/// Flags without a value that the subcommands lack, or declare with one in order to reject them.
const SWITCHES: [&str; 5] = [
    "tlsInsecure",
    "sslAllowInvalidHostnames",
    "upsert",
    "csv",
    "slaveOk",
];

/// A command line whose flags have the subcommand's long names.
#[derive(Default)]
pub(super) struct Arguments {
    flags: Vec<(String, Option<OsString>)>,
    /// The positional arguments, except for a connection string.
    pub paths: Vec<OsString>,
    /// The flags that were left out because their value is empty.
    pub empty_flags: Vec<String>,
    pub has_empty_path: bool,
    /// A flag that takes no value but was given one.
    pub switch_with_value: Option<String>,
    unknown_letters: Vec<OsString>,
}

impl Arguments {
    pub fn parse(definition: &Command, words: &[OsString]) -> Arguments {
        let mut parsed = Arguments::default();
        let mut words = words.iter().map(|word| word.as_bytes());
        while let Some(word) = words.next() {
            match word {
                [] => parsed.has_empty_path = true,
                b"--" => parsed.paths.extend(words.by_ref().map(owned)),
                [b'-', b'-', flag @ ..] => {
                    let mut parts = flag.splitn(2, |byte| *byte == b'=');
                    let name = String::from_utf8_lossy(parts.next().unwrap_or_default());
                    parsed.flag(definition, &name, parts.next(), &mut words);
                }
                [b'-', letters @ ..] if !letters.is_empty() => {
                    parsed.letters(definition, letters, &mut words)
                }
                _ if word.starts_with(b"mongodb://") || word.starts_with(b"mongodb+srv://") => {
                    parsed.add("uri", owned(word));
                }
                _ => parsed.paths.push(owned(word)),
            }
        }
        parsed
    }

    pub fn has(&self, name: &str) -> bool {
        self.text(name).is_some()
    }

    /// A flag's value, which is empty for a flag without one.
    pub fn text(&self, name: &str) -> Option<Cow<'_, str>> {
        let (_, value) = self.flags.iter().find(|it| it.0 == name)?;
        Some(value.as_deref().unwrap_or_default().to_string_lossy())
    }

    /// Removes a flag and returns its value.
    pub fn take(&mut self, name: &str) -> Option<String> {
        let (_, value) = self
            .flags
            .remove(self.flags.iter().position(|it| it.0 == name)?);
        Some(value.unwrap_or_default().to_string_lossy().into_owned())
    }

    pub fn add(&mut self, name: &str, value: impl Into<OsString>) {
        self.flags.push((name.to_owned(), Some(value.into())));
    }

    pub fn into_words(self) -> Vec<OsString> {
        let mut words = self.unknown_letters;
        for (name, value) in self.flags {
            let mut word = OsString::from(format!("--{name}"));
            word.extend(
                value
                    .into_iter()
                    .flat_map(|value| [OsString::from("="), value]),
            );
            words.push(word);
        }
        words.extend((!self.paths.is_empty()).then(|| "--".into()));
        words.extend(self.paths);
        words
    }

    /// Reads `-vv`, `-d NAME`, `-dNAME` or `-d=NAME`.
    fn letters<'a>(
        &mut self,
        definition: &Command,
        mut letters: &'a [u8],
        rest: &mut impl Iterator<Item = &'a [u8]>,
    ) {
        while let [letter, attached @ ..] = letters {
            let own = definition
                .get_arguments()
                .find(|it| it.get_short() == Some(char::from(*letter)));
            let special = LETTERS.iter().find(|it| it.0 == *letter).map(|it| it.1);
            let Some(name) = special.or(own.and_then(Arg::get_long)) else {
                return self.unknown_letters.push(owned(&[b'-', *letter]));
            };
            if attached.starts_with(b"=") || find(definition, name).is_some_and(needs_value) {
                let value = attached
                    .strip_prefix(b"=")
                    .or((!attached.is_empty()).then_some(attached));
                return self.flag(definition, name, value, rest);
            }
            self.flag(definition, name, None, rest);
            letters = attached;
        }
    }

    fn flag<'a>(
        &mut self,
        definition: &Command,
        name: &str,
        attached: Option<&'a [u8]>,
        rest: &mut impl Iterator<Item = &'a [u8]>,
    ) {
        let known = find(definition, name);
        let name = known.and_then(Arg::get_long).unwrap_or(name);
        let is_switch =
            SWITCHES.contains(&name) || known.is_some_and(|it| !it.get_action().takes_values());
        if is_switch && attached.is_some() {
            self.switch_with_value = Some(name.to_owned());
        }
        let value = match attached
            .or_else(|| known.filter(|it| needs_value(it)).and_then(|_| rest.next()))
        {
            Some([b'"', inner @ .., b'"']) if !inner.contains(&b'"') && !inner.contains(&b'\\') => {
                Some(inner)
            }
            other => other,
        };
        let is_list = known.is_some_and(|it| matches!(it.get_action(), ArgAction::Append));
        if !is_list || ["password", "config", "tlsInsecure"].contains(&name) {
            self.take(name);
        }
        // An empty pattern must stay an error: without it, everything would be restored.
        if value != Some(b"") || known.is_none() || name.starts_with("ns-") {
            self.flags.push((name.to_owned(), value.map(owned)));
        } else {
            self.empty_flags.push(name.to_owned());
        }
    }
}

fn find<'a>(definition: &'a Command, name: &str) -> Option<&'a Arg> {
    definition.get_arguments().find(|it| {
        it.get_long() == Some(name) || it.get_all_aliases().is_some_and(|all| all.contains(&name))
    })
}

fn needs_value(flag: &Arg) -> bool {
    flag.get_action().takes_values()
        && !flag.is_require_equals_set()
        && !SWITCHES.contains(&flag.get_id().as_str())
}

fn owned(bytes: &[u8]) -> OsString {
    OsStr::from_bytes(bytes).to_owned()
}
