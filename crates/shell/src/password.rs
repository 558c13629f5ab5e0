//! Obtains a password that the command line or a script does not give.

use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::link::LinkError;

const VARIABLE: &str = "CSTORE_PASSWORD";

static INPUT_IS_SCRIPT: AtomicBool = AtomicBool::new(false);

/// Reserves standard input for statements, so that `prompt` never reads a password from it.
pub(crate) fn reserve_input() {
    INPUT_IS_SCRIPT.store(true, Ordering::Relaxed);
}

/// The login password: `$CSTORE_PASSWORD`, or else the result of `prompt`.
pub(crate) fn of_login() -> Result<String, LinkError> {
    let given = std::env::var(VARIABLE).ok().filter(|it| !it.is_empty());
    given.map_or_else(prompt, Ok)
}

/// Reads a line of piped input, or else prompts on the terminal without echo.
pub(crate) fn prompt() -> Result<String, LinkError> {
    let (input, mut line) = (std::io::stdin(), String::new());
    let is_piped = !input.is_terminal() && !INPUT_IS_SCRIPT.load(Ordering::Relaxed);
    if is_piped && input.read_line(&mut line).map_err(LinkError::NoPassword)? > 0 {
        return Ok(line.trim_end_matches(['\r', '\n']).to_owned());
    }
    rpassword::prompt_password("Enter password: ").map_err(LinkError::NoPassword)
}
