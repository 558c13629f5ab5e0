//! Reads statements from a terminal or a pipe, and runs each as soon as it is complete.

use std::io::BufRead;
use std::path::PathBuf;

use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::history::{FileHistory, History};
use rustyline::{CompletionType, Config, Editor, Helper, highlight, hint, validate};

use crate::engine::Engine;
use crate::scanner::Scanner;
use crate::{Options, ShellError, print_error, source};

const HISTORY_FILE: &str = ".cstore_shell_history";
const HISTORY_ENTRIES: usize = 1000;
const STARTUP_FILE: &str = ".mongoshrc.js";
/// A statement that contains one of these words may contain a password, and is not saved in the
/// history file.
const SENSITIVE: [&str; 10] = [
    "auth",
    "createuser",
    "updateuser",
    "pwd",
    "pass",
    "password",
    "secret",
    "connect",
    "new mongo",
    "mongodb",
];

/// The lines of a statement that is not yet complete.
#[derive(Default)]
struct Pending {
    text: String,
    scanner: Scanner,
}

impl Pending {
    /// Adds a line with its line break, and returns the statement if that completes it.
    fn push(&mut self, line: &str, engine: &Engine) -> Result<Option<String>, ShellError> {
        self.text.push_str(line);
        self.scanner.feed(line);
        // The scanner misses incomplete statements such as `if (a)` or `a *`, so ask the parser
        // too.
        let continues = self.scanner.needs_more()
            || (self.scanner.is_top_level() && engine.call("isIncomplete", (&self.text,))?);
        Ok((!continues).then(|| std::mem::take(self).text))
    }
}

/// Runs the statements of standard input. An error does not stop the rest, as in mongosh.
pub(crate) fn read_pipe(engine: &Engine) -> Result<u8, ShellError> {
    let mut input = std::io::stdin().lock();
    if encoding_rs::Encoding::for_bom(input.fill_buf()?).is_some() {
        let mut bytes = Vec::new();
        std::io::Read::read_to_end(&mut input, &mut bytes)?;
        let (text, has_invalid_bytes) = source::decode(&bytes);
        return read_lines(engine, text.as_bytes(), has_invalid_bytes);
    }
    read_lines(engine, input, false)
}

fn read_lines(
    engine: &Engine,
    mut input: impl BufRead,
    mut has_invalid_bytes: bool,
) -> Result<u8, ShellError> {
    let (mut pending, mut line, mut status) = (Pending::default(), Vec::new(), 0);
    loop {
        line.clear();
        let is_end = input.read_until(b'\n', &mut line)? == 0;
        has_invalid_bytes |= str::from_utf8(&line).is_err();
        let statement = if is_end {
            Some(std::mem::take(&mut pending.text))
        } else {
            pending.push(&String::from_utf8_lossy(&line), engine)?
        };
        if let Some(statement) = statement.filter(|it| !it.trim().is_empty()) {
            status = engine.call("runStatement", (statement, has_invalid_bytes))?;
        }
        if is_end {
            return Ok(status);
        }
    }
}

/// Runs an interactive session until `exit` or Ctrl-D.
pub(crate) fn interact(engine: &Engine, options: &Options) -> Result<u8, ShellError> {
    engine.interrupt.listen()?;
    let config = Config::builder()
        .max_history_size(HISTORY_ENTRIES)?
        .completion_type(CompletionType::List)
        .build();
    // The editor recalls every statement of this session; `saved` has those that may be written.
    let mut saved = FileHistory::with_config(&config);
    let mut editor = Editor::<Completion<'_>, FileHistory>::with_config(config)?;
    editor.set_helper(Some(Completion {
        engine,
        earlier_lines: String::new(),
    }));
    let history = in_home(HISTORY_FILE);
    if let Some(path) = &history {
        // The file does not exist before the first session.
        let _ = editor.load_history(path).and_then(|()| saved.load(path));
    }
    if options.quiet != Some(true) {
        engine.call::<_, ()>("greet", ())?;
    }
    if let Some(path) = in_home(STARTUP_FILE).filter(|it| !options.norc && it.exists()) {
        engine.call::<_, u8>("runFile", (path.to_string_lossy().into_owned(),))?;
    }
    let mut pending = Pending::default();
    loop {
        engine.interrupt.clear();
        let prompt = if pending.text.is_empty() {
            engine
                .call("prompt", ())
                .unwrap_or_else(|_| "> ".to_owned())
        } else {
            "... ".to_owned()
        };
        if let Some(Completion { earlier_lines, .. }) = editor.helper_mut() {
            // Since the last prompt, the statement has either grown by a line or ended.
            earlier_lines.truncate(pending.text.len());
            earlier_lines.push_str(&pending.text[earlier_lines.len()..]);
        }
        let line = editor.readline(&prompt);
        engine.interrupt.clear();
        let statement = match line {
            Ok(line) => pending.push(&(line + "\n"), engine)?,
            Err(ReadlineError::Interrupted) => {
                pending = Pending::default();
                continue;
            }
            Err(ReadlineError::Eof) => return Ok(0),
            Err(error) => return Err(error.into()),
        };
        let Some(statement) = statement else { continue };
        editor.add_history_entry(statement.trim_end())?;
        if let Some(path) = &history
            && !is_sensitive(&statement)
            && saved.add(statement.trim_end())?
        {
            // Save after each statement, because `exit` ends the process without returning here.
            // Errors are ignored, since the home directory may be read-only.
            let _ = saved.append(path);
        }
        match engine.call::<_, u8>("runStatement", (statement,)) {
            Err(_) if engine.interrupt.is_raised() => print_error("execution was interrupted"),
            Err(error) => print_error(error),
            Ok(_) => {}
        }
    }
}

fn is_sensitive(statement: &str) -> bool {
    let lowercase = statement.to_lowercase();
    statement.contains("Mongo(\"")
        || statement.contains("Mongo('")
        || SENSITIVE.iter().any(|it| contains_word(&lowercase, it))
}

/// Whether `word` occurs in `text`, not counting prefixes of longer names, such as `auth` in
/// `authors`.
fn contains_word(text: &str, word: &str) -> bool {
    let mut rests = text.split(word).skip(1);
    rests.any(|rest| !rest.starts_with(char::is_alphanumeric))
}

fn in_home(name: &str) -> Option<PathBuf> {
    std::env::home_dir().map(|home| home.join(name))
}

struct Completion<'a> {
    engine: &'a Engine,
    /// The lines of the statement before the one that is being edited.
    earlier_lines: String,
}

impl Completer for Completion<'_> {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _: &rustyline::Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        let before = &line[..position];
        let head = before.trim_end_matches(|it: char| it.is_alphanumeric() || "_$".contains(it));
        let arguments = (self.earlier_lines.clone() + head, &before[head.len()..]);
        let candidates = self.engine.call("complete", arguments);
        Ok((head.len(), candidates.unwrap_or_default()))
    }
}

impl hint::Hinter for Completion<'_> {
    type Hint = String;
}
impl highlight::Highlighter for Completion<'_> {}
impl validate::Validator for Completion<'_> {}
impl Helper for Completion<'_> {}
