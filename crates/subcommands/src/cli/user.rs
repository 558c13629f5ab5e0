//! `cstore user`: manages users and their roles without a MongoDB shell.
//!
//! Passwords are prompted for or read from a file, never taken as arguments, which `ps` would show.
//! A cluster's first user is created without authentication, from the primary's host.

use std::path::PathBuf;
use std::process::ExitCode;

use bson::raw::cstr;
use bson::{Bson, Document, RawArrayBuf, RawDocumentBuf, doc, rawdoc};
use client::{Client, ClientError, Credentials, Password};

use super::{CliError, ClusterArgs, password, print, status, table};

const USER_NOT_FOUND: i32 = 11;
const USER_EXISTS: i32 = 51003;
/// The default authentication database.
const DATABASE_DEFAULT: &str = "admin";

/// The subcommands of `user`.
#[derive(clap::Subcommand, Debug)]
pub(crate) enum UserCommand {
    /// List users and their roles
    List(ListArgs),
    /// Create a user; prompts for the password
    Add(AddArgs),
    /// Delete a user
    Remove(RemoveArgs),
    /// Change a user's password; prompts for the new password
    Passwd(PasswdArgs),
}

/// The flags of `user list`.
#[derive(clap::Args, Debug)]
pub(crate) struct ListArgs {
    /// List only the users of this authentication database
    #[arg(long, value_name = "DATABASE")]
    db: Option<String>,
    /// Print the users as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// The flags of `user add`.
#[derive(clap::Args, Debug)]
pub(crate) struct AddArgs {
    /// User name
    name: String,
    /// Role to grant, in the user's database unless one is given: read, readWrite, dbAdmin,
    /// userAdmin, clusterMonitor, clusterManager, backup, root, or another built-in or custom role;
    /// may be repeated
    #[arg(long = "role", value_name = "ROLE[@DATABASE]", required = true)]
    roles: Vec<String>,
    #[command(flatten)]
    home: HomeArgs,
    #[command(flatten)]
    new_password: NewPasswordArgs,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// The flags of `user remove`.
#[derive(clap::Args, Debug)]
pub(crate) struct RemoveArgs {
    /// User name
    name: String,
    #[command(flatten)]
    home: HomeArgs,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// The flags of `user passwd`.
#[derive(clap::Args, Debug)]
pub(crate) struct PasswdArgs {
    /// User name [default: the authenticated user]
    name: Option<String>,
    #[command(flatten)]
    home: HomeArgs,
    #[command(flatten)]
    new_password: NewPasswordArgs,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Selects a user's authentication database.
#[derive(clap::Args, Debug)]
struct HomeArgs {
    /// The user's authentication database; if it is not admin, clients must set authSource
    #[arg(long, value_name = "DATABASE", default_value = DATABASE_DEFAULT)]
    db: String,
}

/// The source of a new password.
#[derive(clap::Args, Debug)]
struct NewPasswordArgs {
    /// Read the new password from this file instead of prompting; - for standard input
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
}

pub(crate) fn run(command: &UserCommand) -> Result<ExitCode, CliError> {
    match command {
        UserCommand::List(args) => list(args)?,
        UserCommand::Add(args) => add(args)?,
        UserCommand::Remove(args) => remove(args)?,
        UserCommand::Passwd(args) => passwd(args)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn list(args: &ListArgs) -> Result<(), CliError> {
    let mut client = args.cluster.client()?;
    let reply = match &args.db {
        Some(database) => client.run(database, &rawdoc! { "usersInfo": 1 })?,
        None => {
            let everybody = rawdoc! { "usersInfo": { "forAllDBs": true } };
            client.run(DATABASE_DEFAULT, &everybody)?
        }
    };
    let reply = status::document("the server", &reply)?;
    let users = reply
        .get_array("users")
        .map_err(|_| CliError::Reply("the server".to_owned(), "users"))?;
    let users: Vec<Document> = users
        .iter()
        .filter_map(Bson::as_document)
        .map(shown)
        .collect();
    match args.json {
        true => print(&status::as_json(&doc! { "users": users })),
        false => print(&as_table(&users)),
    }
}

/// The displayed fields of a user, which exclude its credentials.
fn shown(user: &Document) -> Document {
    let mut shown = Document::new();
    for field in ["user", "db", "roles", "mechanisms", "customData"] {
        if let Some(value) = user.get(field) {
            shown.insert(field, value.clone());
        }
    }
    shown
}

fn as_table(users: &[Document]) -> String {
    let head = ["user", "database", "roles", "mechanisms"];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    for user in users {
        let text = |field| user.get_str(field).unwrap_or_default().to_owned();
        let list = |field, item: fn(&Bson) -> Option<String>| {
            let items = user.get_array(field).into_iter().flatten();
            items.filter_map(item).collect::<Vec<_>>().join(", ")
        };
        rows.push(vec![
            text("user"),
            text("db"),
            list("roles", |role| role.as_document().map(role_name)),
            list("mechanisms", |it| it.as_str().map(str::to_owned)),
        ]);
    }
    match rows.len() {
        1 => "no users exist; create the first with cstore user add NAME --role root\n".to_owned(),
        _ => table(&rows),
    }
}

fn role_name(role: &Document) -> String {
    let text = |field| role.get_str(field).unwrap_or_default();
    format!("{}@{}", text("role"), text("db"))
}

fn add(args: &AddArgs) -> Result<(), CliError> {
    let database = &args.home.db;
    let name = format!("{}@{database}", args.name);
    let mut client = args.cluster.client()?;
    let password = new_password(&mut client, &name, &args.new_password)?;
    let command = create(&args.name, &password, &args.roles, database);
    client
        .run_once(database, &command, USER_EXISTS)
        .map_err(|error| match error {
            ClientError::Command {
                code: USER_EXISTS, ..
            } => CliError::Failed(format!(
                "user {name} already exists; use cstore user passwd to change the password"
            )),
            error => error.into(),
        })?;
    let login = match &**database {
        DATABASE_DEFAULT => String::new(),
        other => format!("; connect with authSource={other}"),
    };
    print(&format!("user {name} created{login}\n"))
}

fn create(name: &str, password: &Password, roles: &[String], database: &str) -> RawDocumentBuf {
    let mut granted = RawArrayBuf::new();
    for role in roles {
        let (role, database) = role.rsplit_once('@').unwrap_or((role, database));
        granted.push(rawdoc! { "role": role, "db": database });
    }
    let mut command = rawdoc! { "createUser": name, "pwd": password.reveal() };
    command.append(cstr!("roles"), granted);
    command
}

fn remove(args: &RemoveArgs) -> Result<(), CliError> {
    let name = format!("{}@{}", args.name, args.home.db);
    let mut client = args.cluster.client()?;
    let command = rawdoc! { "dropUser": &*args.name };
    let removed = client.run_once(&args.home.db, &command, USER_NOT_FOUND);
    removed.map_err(|error| unknown(error, &name))?;
    print(&format!("user {name} deleted\n"))
}

fn passwd(args: &PasswdArgs) -> Result<(), CliError> {
    let access = args.cluster.access()?;
    let (user, database) = match (&args.name, access.credentials().map(|it| &**it)) {
        (Some(name), _) => (name.clone(), args.home.db.clone()),
        (None, Some(Credentials::Password { user, source, .. })) => (user.clone(), source.clone()),
        (None, _) => {
            let reason = "no user specified; give a user name, or authenticate with --uri \
             mongodb://USER@HOST:PORT";
            return Err(CliError::Failed(reason.to_owned()));
        }
    };
    let name = format!("{user}@{database}");
    let mut client = Client::new(&access);
    let password = new_password(&mut client, &name, &args.new_password)?;
    let command = rawdoc! { "updateUser": user, "pwd": password.reveal() };
    let changed = client.run(&database, &command);
    changed.map_err(|error| match error {
        ClientError::Unauthorized { user: None, .. } => CliError::Failed(format!(
            "{error}; without a password, the leader must run without --auth (see \
             docs/operations/troubleshooting.md#reset-a-lost-password)"
        )),
        error => unknown(error, &name),
    })?;
    print(&format!("password changed for {name}\n"))
}

/// Reads the new password. Connects first, so that a wrong address or a failed login is reported
/// before the prompt.
fn new_password(
    client: &mut Client,
    name: &str,
    args: &NewPasswordArgs,
) -> Result<Password, CliError> {
    let primary = client.primary()?;
    if !primary.is_private() {
        crate::stderr::line(format_args!(
            "WARNING: the connection to {} is not encrypted, so the new password is sent in \
             plaintext; use tls=true",
            primary.address()
        ));
    }
    password::read_new(name, args.new_password_file.as_deref())
}

fn unknown(error: ClientError, name: &str) -> CliError {
    match error {
        ClientError::Command {
            code: USER_NOT_FOUND,
            ..
        } => CliError::Failed(format!("user {name} does not exist; see cstore user list")),
        error => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_default_to_the_users_database() {
        let roles = ["readWrite@shop", "read", "mine@x@stock"].map(str::to_owned);
        let command = create("app", &Password::new("s"), &roles, "shop");
        let command = Document::try_from(command).expect("sound");
        let expected = doc! {
            "createUser": "app", "pwd": "s", "roles": [
                { "role": "readWrite", "db": "shop" }, { "role": "read", "db": "shop" }, { "role": "mine@x", "db": "stock" },
            ],
        };
        assert_eq!(command, expected);
    }

    #[test]
    fn the_table_shows_roles_and_no_secrets() {
        let user = doc! {
            "_id": "admin.app", "user": "app", "db": "admin", "credentials": { "SCRAM-SHA-256": { "storedKey": "x" } },
            "roles": [{ "role": "root", "db": "admin" }, { "role": "read", "db": "shop" }], "mechanisms": ["SCRAM-SHA-256"],
        };
        let user = shown(&user);
        assert!(!user.contains_key("credentials"));
        assert_eq!(
            as_table(&[user]),
            "user  database  roles                  mechanisms\n\
             app   admin     root@admin, read@shop  SCRAM-SHA-256\n"
        );
    }
}
