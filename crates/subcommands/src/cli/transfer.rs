//! `cstore import`, `export` and `dump`: connection flags and summaries around `data_transfer`.

use std::io::ErrorKind;
use std::process::ExitCode;
use std::time::Instant;

use data_transfer::{TransferError, dump, export, import};
use indicatif::{HumanBytes, HumanCount};

use super::import_export::{ConnectionArgs, ForeignFlags, ServerArgs, rejected, summarize, warn};
use super::migrate::SOURCE_ACTIVE;
use super::{CliError, counted, print};

/// The flags of `import` or `export`.
#[derive(clap::Args, Debug)]
pub(crate) struct TransferArgs<Options: clap::Args> {
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    _foreign: ForeignFlags,
}

/// The flags of `dump`.
#[derive(clap::Args, Debug)]
#[command(
    long_about = "Dump databases in mongodump format: a directory of DB/COLL.bson and \
     DB/COLL.metadata.json files, or a single archive. Both mongorestore and cstore restore \
     can read it. The dump is a consistent snapshot, even under concurrent writes. A \
     standalone MongoDB, or one before 5.0, has no snapshots: stop its writers. It is read twice, \
     and the exit code is 4 if it has changed.\n\n\
     To back up this cluster, prefer cstore backup, which is faster and has more integrity \
     checks."
)]
pub(crate) struct DumpArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    options: dump::DumpOptions,
    #[command(flatten)]
    _foreign: ForeignFlags,
}

pub(crate) fn import(args: &TransferArgs<import::ImportOptions>) -> Result<ExitCode, CliError> {
    let connect = || args.server.connection.access();
    let done = import::run(&args.options, &args.server.database(), &connect, &warn)?;
    let (documents, outcome, seconds) = (done.documents, &done.outcome, done.seconds);
    let rate = documents as f64 / seconds.max(1e-9);
    let documents = counted(documents, "document", "documents");
    let text = format!("{documents} {outcome} in {seconds:.1} s ({rate:.0}/s)");
    let is_mongo_tool = args.options.mongo_tool;
    summarize(&text, is_mongo_tool, args.options.quiet)?;
    rejected(
        done.rejected,
        &done.errors,
        is_mongo_tool && done.is_tolerable,
    )?;
    done.interruption
        .map_or(Ok(ExitCode::SUCCESS), |error| Err(error.into()))
}

pub(crate) fn export(args: &TransferArgs<export::ExportOptions>) -> Result<ExitCode, CliError> {
    let (database, collection) = (args.server.database(), &args.options.collection);
    let connect = || args.server.connection.access();
    let is_stdout = args
        .options
        .out
        .as_ref()
        .is_none_or(|it| it.as_os_str() == "-");
    let count = match export::run(&args.options, &database, &connect, &warn) {
        // A reader such as `head` has all that it wants. One that failed has its own exit code.
        Err(TransferError::Output(error)) if is_stdout && error.kind() == ErrorKind::BrokenPipe => {
            return Ok(ExitCode::SUCCESS);
        }
        count => count?,
    };
    if !args.options.quiet {
        let documents = counted(count, "document", "documents");
        crate::stderr::line(format_args!(
            "{documents} exported from {database}.{collection}"
        ));
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn dump(mut args: DumpArgs) -> Result<ExitCode, CliError> {
    let started = Instant::now();
    args.options.db = args.options.db.or(args.connection.database());
    let done = dump::run(&args.options, &|| args.connection.access(), &warn)?;
    let text = format!(
        "{}, {} ({}) from {} in {:.1} s{}\n",
        counted(done.collections, "collection", "collections"),
        counted(HumanCount(done.documents), "document", "documents"),
        HumanBytes(done.bytes),
        done.address,
        started.elapsed().as_secs_f64(),
        match &done.changed {
            Some(names) if names.is_empty() => "; a second read was equal",
            _ => "",
        }
    );
    match (
        args.options.quiet,
        done.used_stdout || args.options.mongo_tool,
    ) {
        (true, _) => {}
        (false, true) => crate::stderr::line(text.trim_end()),
        (false, false) => print(&text)?,
    }
    let changed = Vec::from_iter(done.changed.into_iter().flatten());
    if changed.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    crate::stderr::line(format_args!(
        "cstore: the dump was written, but is not consistent, because these collections changed \
         meanwhile: {:.1000}; stop the writers and TTL deletion, or accept this with --no-verify",
        changed.join(", ")
    ));
    Ok(ExitCode::from(SOURCE_ACTIVE))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser, Debug)]
    struct Flags {
        #[command(flatten)]
        args: TransferArgs<import::ImportOptions>,
    }

    fn parse(flags: &[&str]) -> Result<ServerArgs, String> {
        let parsed = Flags::try_parse_from(["import"].iter().chain(flags));
        parsed.map(|it| it.args.server).map_err(|it| it.to_string())
    }

    #[test]
    fn mongoimport_host_flags_are_parsed_and_unsupported_flags_rejected() {
        let taken = parse(&["--host", "rs/a:1,b", "--port", "5", "-d", "shop"]).expect("sound");
        let uri = taken.connection.cluster().expect("sound").uri;
        assert_eq!(uri.hosts, ["a:1", "b:5"]);
        assert_eq!(uri.replica_set.as_deref(), Some("rs"));
        for refused in [
            "--password",
            "--awsSessionToken",
            "--sslCRLFile",
            "--sslPEMKeyPassword",
            "--config",
        ] {
            for given in [refused.to_owned(), format!("{refused}=x")] {
                let reason = parse(&["x.csv", &given]).expect_err("it means nothing here");
                assert!(
                    reason.contains(&format!("{refused} (a flag of the MongoDB tools)")),
                    "{reason}"
                );
            }
        }
    }

    #[test]
    fn mongoimport_login_flags_are_equivalent_to_a_connection_string() {
        let named = |flags: &[&str]| {
            let taken = parse(flags).expect("sound");
            taken.connection.cluster().expect("sound").uri
        };
        let given = named(&[
            "-u",
            "a@b",
            "--authenticationDatabase",
            "shop",
            "--authenticationMechanism",
            "SCRAM-SHA-1",
            "--ssl",
            "--sslCAFile",
            "/a b.pem",
        ]);
        let written = "mongodb://a%40b@127.0.0.1:27017,127.0.0.1:27018,127.0.0.1:27019/?authSource=shop&authMechanism=SCRAM-SHA-1&tlsCAFile=/a b.pem";
        assert_eq!(given, written.parse().expect("sound"));
        let given = named(&["--host", "h", "--port", "1", "--username", "me"]);
        assert_eq!(given, "mongodb://me@h:1".parse().expect("sound"));
        assert!(parse(&["x.csv", "--uri", "mongodb://h", "-u", "me"]).is_err());
    }
}
