//! `cstore completions` and `cstore man`: shell completions and man pages for the packages,
//! generated from the same definitions as `--help`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Command, CommandFactory};
use clap_complete::Shell;

use super::{CliError, CommandLine};

/// The flags of `completions`.
#[derive(clap::Args, Debug)]
#[command(
    long_about = "Print a shell completion script. The packages install these scripts; to \
     install one manually for bash:\n\n  \
     cstore completions bash > ~/.local/share/bash-completion/completions/cstore"
)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate completions for
    shell: Shell,
}

/// The flags of `man`.
#[derive(clap::Args, Debug)]
#[command(
    long_about = "Generate man pages for cstore and its subcommands. The packages install \
     these pages; to read a generated one, run man DIR/cstore.1"
)]
pub(crate) struct ManArgs {
    /// Output directory; created if it does not exist
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

pub(crate) fn print_completions(args: &CompletionsArgs) -> Result<ExitCode, CliError> {
    super::print(&completions(args.shell))?;
    Ok(ExitCode::SUCCESS)
}

fn completions(shell: Shell) -> String {
    let mut script = Vec::new();
    let mut command = CommandLine::command();
    clap_complete::generate(shell, &mut command, "cstore", &mut script);
    String::from_utf8(script).expect("help is text")
}

pub(crate) fn write_pages(args: &ManArgs) -> Result<ExitCode, CliError> {
    for (name, page) in pages() {
        let path = args.out.join(name);
        std::fs::create_dir_all(&args.out)
            .and_then(|()| std::fs::write(&path, page))
            .map_err(|error| CliError::File {
                path: path.display().to_string(),
                reason: error.to_string(),
            })?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The file name and content of every man page.
fn pages() -> Vec<(String, Vec<u8>)> {
    let mut command = CommandLine::command().disable_help_subcommand(true);
    command.build();
    let mut pages = Vec::new();
    add_pages(&command, &mut pages);
    pages
}

fn add_pages(command: &Command, pages: &mut Vec<(String, Vec<u8>)>) {
    // Subcommands do not inherit the version.
    let page = clap_mangen::Man::new(command.clone().version(env!("CARGO_PKG_VERSION")))
        .source(concat!("cstore ", env!("CARGO_PKG_VERSION")))
        .manual("Collection Store");
    let mut text = Vec::new();
    page.render(&mut text)
        .expect("writing to memory does not fail");
    pages.push((page.get_filename(), text));
    for subcommand in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        add_pages(subcommand, pages);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_subcommand_has_a_page_that_shows_its_flags() {
        let pages: std::collections::BTreeMap<_, _> = pages().into_iter().collect();
        for (name, words) in [
            (
                "cstore.1",
                &["cstore\\-serve(1)", "MongoDB\\-compatible"][..],
            ),
            ("cstore-serve.1", &["\\-\\-data\\-dir", "cstore serve"]),
            ("cstore-member-add.1", &["cstore member add", "\\-\\-uri"]),
        ] {
            let page = String::from_utf8_lossy(&pages[name]);
            for word in words {
                assert!(page.contains(word), "{name} lacks {word}: {page}");
            }
        }
    }

    /// Man pages are generated on the build machine, so they must not contain its CPU count.
    #[test]
    fn man_pages_do_not_contain_the_cpu_count() {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        for (name, page) in pages() {
            let page = String::from_utf8(page).expect("text");
            let lines = page.lines().filter(|line| line.contains("worker"));
            for line in lines {
                assert!(
                    !line.contains(&format!("default: {threads}]")),
                    "{name}: {line}"
                );
            }
        }
    }

    #[test]
    fn shells_complete_subcommands_and_flags() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let script = completions(shell);
            for word in ["transfer-leader", "data-dir"] {
                assert!(script.contains(word), "{shell} lacks {word}");
            }
        }
    }
}
