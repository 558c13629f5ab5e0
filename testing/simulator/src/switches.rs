//! Puts all planted faults into one build. Each function that a patch changes begins with a copy of its patched body, which runs
//! only if an environment variable names the patch. A build per patch would take longer than all the seeds.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use crate::planted::Patch;

/// The environment variable that names the active fault.
pub const VARIABLE: &str = "CSTORE_PLANTED_FAULT";

/// The files below `root` that `patches` change, each with all of its faults behind switches.
pub fn combine(patches: &[Patch], root: &Path) -> Result<BTreeMap<String, String>, String> {
    let mut variants: BTreeMap<String, Vec<(&str, String)>> = BTreeMap::new();
    for patch in patches {
        for (path, text) in patch.applied(root)? {
            variants.entry(path).or_default().push((&patch.name, text));
        }
    }
    let combined = variants.into_iter().map(|(path, variants)| {
        let original = std::fs::read_to_string(root.join(&path))
            .map_err(|error| format!("cannot read {path}: {error}"))?;
        Ok((path, with_switches(&original, &variants)?))
    });
    combined.collect()
}

fn with_switches(original: &str, variants: &[(&str, String)]) -> Result<String, String> {
    let original = Source::parse(original);
    let mut lines: Vec<String> = original.lines.iter().map(|&it| it.to_owned()).collect();
    for (name, text) in variants {
        let patched = Source::parse(text);
        if !patched.outside_bodies().eq(original.outside_bodies()) {
            return Err(format!("{name} changes code outside a function body"));
        }
        for (before, after) in original.bodies.iter().zip(patched.bodies) {
            let body = &patched.lines[after];
            if *body != original.lines[before.clone()] {
                lines[before.start - 1] += &switch(name, &body.join("\n"));
            }
        }
    }
    Ok(lines.join("\n") + "\n")
}

fn switch(name: &str, body: &str) -> String {
    let is_named = format!("std::env::var({VARIABLE:?}).is_ok_and(|it| it == {name:?})");
    let flag = "static ON: std::sync::LazyLock<bool> = std::sync::LazyLock::new";
    format!("\nif {{ {flag}(|| {is_named}); *ON }} {{ return {{\n{body}\n}}; }}")
}

/// A file in rustfmt's layout.
struct Source<'a> {
    lines: Vec<&'a str>,
    /// The lines between the braces of each outermost function.
    bodies: Vec<Range<usize>>,
}

impl<'a> Source<'a> {
    fn parse(text: &'a str) -> Self {
        let lines: Vec<&str> = text.lines().collect();
        let mut bodies = Vec::new();
        let mut at = 0;
        while at < lines.len() {
            let body = body_of_function(&lines, at);
            at = body.as_ref().map_or(at, |it| it.end) + 1;
            bodies.extend(body);
        }
        Source { lines, bodies }
    }

    fn outside_bodies(&self) -> impl Iterator<Item = &str> {
        (0..self.lines.len())
            .filter(|at| !self.bodies.iter().any(|body| body.contains(at)))
            .map(|at| self.lines[at])
    }
}

/// The body of the function whose signature begins at line `first`, if one does.
fn body_of_function(lines: &[&str], first: usize) -> Option<Range<usize>> {
    let signature = lines[first].trim_start();
    let mut words = signature.split(' ');
    if words.find(|word| !word.starts_with("pub") && *word != "async")? != "fn" {
        return None;
    }
    let open = (first..lines.len())
        .find(|&at| lines[at].ends_with(['{', '}', ';']))
        .filter(|&at| lines[at].ends_with('{'))?;
    let indentation = lines[first].strip_suffix(signature)?;
    let close = (open..lines.len()).find(|&at| lines[at].strip_suffix('}') == Some(indentation))?;
    Some(open + 1..close)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: &str = "trait T {\n    fn a();\n    fn b() {}\n    async fn c(\n    ) -> u8 {";
    const TAIL: &str = "\n        1\n    }\n}\n";

    #[test]
    fn patches_of_one_function_each_get_a_switch() {
        let original = format!("{HEAD}{TAIL}");
        let variants = ["2", "3"].map(|it| (it, original.replace('1', it)));
        let switches = switch("2", "        2") + &switch("3", "        3");
        assert_eq!(
            with_switches(&original, &variants).unwrap(),
            format!("{HEAD}{switches}{TAIL}")
        );
    }

    #[test]
    fn a_patch_of_a_signature_is_rejected() {
        let original = format!("{HEAD}{TAIL}");
        let error = with_switches(&original, &[("p", original.replace("u8", "i8"))]);
        assert_eq!(error.unwrap_err(), "p changes code outside a function body");
    }
}
