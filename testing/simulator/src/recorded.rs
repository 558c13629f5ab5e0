//! `cargo sim check FILE`: checks a history of registers, recorded from real processes, for
//! linearizability.
//!
//! Each line is `CLIENT KEY INVOKED RETURNED` and then `read VALUE`, `write VALUE ok` or
//! `swap EXPECTED NEW true|false`. The last word is `unknown` if the client got no answer.

use std::str::FromStr;

use simulator::history::{History, Operation, Outcome};
use simulator::linearizability::{Register, RegisterCall, RegisterReturn, check_history};

/// Checks the file that the only argument names.
pub fn check(arguments: impl Iterator<Item = String>) -> Result<(), String> {
    let [path] = &arguments.collect::<Vec<_>>()[..] else {
        return Err("check takes one file".to_owned());
    };
    let text = std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))?;
    let mut history = History::default();
    for line in text.lines() {
        let (key, operation) = parse(line).ok_or_else(|| format!("not an operation: {line}"))?;
        history.push(key, operation);
    }
    check_history(&Register, &history).map_err(|finding| finding.to_string())?;
    let [answered, _, unknown] = history.outcomes();
    println!("linearizable: {answered} answered operations, {unknown} of unknown outcome");
    Ok(())
}

fn parse(line: &str) -> Option<(&str, Operation<RegisterCall, RegisterReturn>)> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [client, key, invoked, returned, request @ .., answer] = words.as_slice() else {
        return None;
    };
    let call = match request {
        ["read"] => RegisterCall::Read,
        ["write", new] => RegisterCall::Write(value(new)?),
        ["swap", expected, new] => RegisterCall::CompareAndSet {
            expected: Some(value(expected)?),
            new: value(new)?,
        },
        _ => return None,
    };
    let outcome = match (&call, *answer) {
        (_, "unknown") => Outcome::Unknown,
        (RegisterCall::Read, read) => Outcome::Done(RegisterReturn::Value(Some(value(read)?))),
        (RegisterCall::Write(_), "ok") => Outcome::Done(RegisterReturn::Written),
        (RegisterCall::Write(_), _) => return None,
        (_, swapped) => Outcome::Done(RegisterReturn::Swapped(value(swapped)?)),
    };
    let operation = Operation {
        client: value(client)?,
        invoked: value(invoked)?,
        returned: value(returned)?,
        call,
        outcome,
    };
    Some((key, operation))
}

fn value<T: FromStr>(word: &str) -> Option<T> {
    word.parse().ok()
}
