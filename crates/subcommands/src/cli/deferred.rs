//! Defines a subcommand's flags only if it is chosen. Defining all of them would take a third of a
//! short command's time.

use clap::{ArgMatches, Args, Command, Error, FromArgMatches};

/// The flags `T`, which exist only once their subcommand is parsed or built.
pub(super) struct Deferred<T>(pub Box<T>);

impl<T: Args> Args for Deferred<T> {
    fn augment_args(command: Command) -> Command {
        // With clap's own `defer` attribute, the doc comment of `T` would replace the summary.
        command.defer(|command| {
            let summary = command.get_about().cloned().unwrap_or_default();
            T::augment_args(command).about(summary)
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        T::augment_args_for_update(command)
    }
}

impl<T: FromArgMatches> FromArgMatches for Deferred<T> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        Box::from_arg_matches(matches).map(Deferred)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        self.0.update_from_arg_matches(matches)
    }
}
