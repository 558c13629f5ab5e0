//! The functions that the modules of `api/` call, as the global object `__host`. `api/host.d.ts`
//! documents them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};
use std::rc::Rc;
use std::time::Duration;

use bson::RawDocumentBuf;
use client::ClientError;
use md5::{Digest, Md5};
use query_language::Vocabulary;
use rquickjs::context::EvalOptions;
use rquickjs::function::{IntoJsFunc, Opt, This};
use rquickjs::{Array, Ctx, Function, Object, Result, TypedArray, Value};

use crate::address::Address;
use crate::codec::{Codec, from_hex, text, throw};
use crate::interrupt::Interrupt;
use crate::link::{Link, LinkError, Request};
use crate::options::ServerApi;
use crate::{Dialect, engine, password, shortcuts, source};

const NAME: &str = "__host";
/// The size limit of a write batch. A single document that is larger forms its own batch.
const BATCH_BYTES: usize = 16 << 20;
const BATCH_DOCUMENTS_MAX: usize = 100_000;

/// The settings from the command line that the JavaScript modules can read.
pub(crate) struct Settings {
    pub dialect: Dialect,
    pub interactive: bool,
    pub argv: Vec<String>,
    pub json: Option<String>,
    pub api: Option<ServerApi>,
    pub host_name: fn() -> String,
}

pub(crate) fn install(ctx: &Ctx<'_>, settings: Settings, interrupt: &Interrupt) -> Result<()> {
    let host = Object::new(ctx.clone())?;
    let has_colors = io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    host.set("legacy", settings.dialect == Dialect::Legacy)?;
    host.set("interactive", settings.interactive)?;
    host.set("colors", settings.interactive && has_colors)?;
    host.set("argv", settings.argv)?;
    host.set("json", settings.json)?;
    host.set("version", env!("CARGO_PKG_VERSION"))?;
    host.set("platform", std::env::consts::OS)?;
    if let Some(api) = settings.api {
        host.set("apiVersion", api.version)?;
        host.set("apiStrict", api.strict)?;
        host.set("apiDeprecationErrors", api.deprecation_errors)?;
    }
    define(&host, "hostname", settings.host_name)?;
    define(&host, "operators", |role: String| operators(&role))?;
    add_process(&host, interrupt.clone())?;
    add_files(&host)?;
    add_values(&host)?;
    add_links(&host, interrupt.clone())?;
    ctx.globals().prop(NAME, host)
}

/// Notifies `runtime.js` that a promise was rejected without a handler, or that a handler was
/// attached to it later (`is_handled`).
pub(crate) fn track_rejection<'js>(
    ctx: Ctx<'js>,
    promise: Value<'js>,
    reason: Value<'js>,
    is_handled: bool,
) {
    let host = ctx.globals().get::<_, Object>(NAME);
    let track = host.and_then(|host| host.get::<_, Function>("trackRejection"));
    // `trackRejection` is undefined while the modules load. `Engine::start` reports errors from
    // that phase.
    let _ = track.and_then(|it| it.call::<_, ()>((promise, reason, is_handled)));
}

fn define<'js, P>(
    host: &Object<'js>,
    name: &str,
    function: impl IntoJsFunc<'js, P> + 'js,
) -> Result<()> {
    host.set(name, Function::new(host.ctx().clone(), function)?)
}

fn operators(role: &str) -> Vec<&'static str> {
    let vocabularies: &[Vocabulary] = match role {
        "filter" => &[Vocabulary::FilterOperators, Vocabulary::FilterClauses],
        "update" => &[Vocabulary::UpdateModifiers],
        "stage" => &[Vocabulary::Stages],
        "expression" => &[Vocabulary::ExpressionOperators, Vocabulary::Accumulators],
        _ => &[],
    };
    vocabularies
        .iter()
        .flat_map(|it| it.supported_names())
        .collect()
}

fn add_process<'js>(host: &Object<'js>, interrupt: Interrupt) -> Result<()> {
    define(host, "write", write)?;
    define::<(i32,)>(host, "exit", |code: i32| -> () { std::process::exit(code) })?;
    define(host, "environment", || {
        let lossy = |it: std::ffi::OsString| it.to_string_lossy().into_owned();
        let variables = std::env::vars_os().map(|(name, value)| (lossy(name), lossy(value)));
        variables.collect::<BTreeMap<_, _>>()
    })?;
    define(host, "sleep", move |ctx: Ctx<'js>, milliseconds: f64| {
        interrupt.sleep(Duration::from_millis(milliseconds as u64));
        check(&ctx, &interrupt)
    })?;
    define(host, "password", |ctx: Ctx<'js>| {
        password::prompt().map_err(|error| failure(&ctx, &error))
    })?;
    define(host, "rewrite", |code: Value<'js>| {
        text(&code).map(|code| source::rewrite(&code))
    })?;
    define(
        host,
        "evaluate",
        |ctx: Ctx<'js>, code: String, name: String| {
            let mut options = EvalOptions::default();
            options.strict = false;
            options.filename = Some(name);
            ctx.eval_with_options::<Value, _>(code, options)
        },
    )?;
    define(host, "module", |host: This<Object<'js>>, name: String| {
        engine::lazy_module(&host, &name)
    })?;
    define(host, "runJobs", |ctx: Ctx<'js>| {
        ctx.drain_jobs().map_err(|_| rquickjs::Error::Exception)
    })
}

fn write(ctx: Ctx<'_>, content: Value<'_>, Opt(is_error): Opt<bool>) -> Result<()> {
    let content = text(&content)?;
    let written = if is_error == Some(true) {
        io::stderr().write_all(content.as_bytes())
    } else {
        let mut output = io::stdout().lock();
        output
            .write_all(content.as_bytes())
            .and_then(|()| output.flush())
    };
    match written {
        // Ignore a closed pipe, as with `| grep -q`, so that the script still completes its
        // database writes.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(|error| file_error(&ctx, "the output", &error)),
    }
}

fn add_files<'js>(host: &Object<'js>) -> Result<()> {
    let read = |ctx: &Ctx<'js>, path: &str| {
        std::fs::read(path).map_err(|error| file_error(ctx, path, &error))
    };
    define(host, "readFile", move |ctx: Ctx<'js>, path: String| {
        TypedArray::<u8>::new(ctx.clone(), read(&ctx, &path)?)
    })?;
    define(
        host,
        "readScript",
        move |host: This<Object<'js>>, path: String| {
            let (script, has_invalid_bytes) = source::decode(&read(host.ctx(), &path)?);
            if has_invalid_bytes {
                host.set("invalidInput", path)?;
            }
            Ok::<_, rquickjs::Error>(script)
        },
    )?;
    define(
        host,
        "writeFile",
        |ctx: Ctx<'js>, path: String, hex: String, append: bool| {
            let mut options = std::fs::File::options();
            let options = options.create(true).write(true).append(append);
            let file = options.truncate(!append).open(&path);
            let written = file.and_then(|mut file| file.write_all(&from_hex(&hex)));
            written.map_err(|error| file_error(&ctx, &path, &error))
        },
    )?;
    define(host, "listDirectory", |ctx: Ctx<'js>, path: String| {
        let name = |entry: std::fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
        let names = std::fs::read_dir(&path).and_then(|it| it.map(|it| it.map(name)).collect());
        names.map_err(|error| file_error(&ctx, &path, &error)) as Result<Vec<String>>
    })?;
    define(host, "isDirectory", |ctx: Ctx<'js>, path: String| {
        let metadata = std::fs::metadata(&path).map_err(|error| file_error(&ctx, &path, &error));
        metadata.map(|it| it.is_dir())
    })?;
    define(host, "cwd", |ctx: Ctx<'js>| {
        let directory = std::env::current_dir().map_err(|error| file_error(&ctx, ".", &error));
        directory.map(|it| it.to_string_lossy().into_owned())
    })
}

fn add_values<'js>(host: &Object<'js>) -> Result<()> {
    define(host, "shortcuts", shortcuts::create)?;
    define(host, "objectId", || bson::oid::ObjectId::new().to_hex())?;
    define(host, "uuid", |ctx: Ctx<'js>| {
        TypedArray::<u8>::new_copy(ctx, bson::Uuid::new().bytes())
    })?;
    define(host, "decimal", |text: String| {
        text.parse::<bson::Decimal128>()
            .ok()
            .map(|it| it.to_string())
    })?;
    define(host, "md5", |value: Value<'js>| {
        let digest = Md5::digest(text(&value)?);
        TypedArray::<u8>::new_copy(value.ctx().clone(), digest)
    })?;
    define(host, "utf8Encode", |ctx: Ctx<'js>, value: Value<'js>| {
        TypedArray::<u8>::new(ctx, text(&value)?)
    })?;
    define(host, "utf8Decode", |hex: String| {
        String::from_utf8_lossy(&from_hex(&hex)).into_owned()
    })?;
    define(
        host,
        "bsonSize",
        |host: This<Object<'js>>, value: Value<'js>| {
            Codec::of(&host)?
                .encode(value)
                .map(|it| it.as_bytes().len())
        },
    )
}

fn add_links<'js>(host: &Object<'js>, interrupt: Interrupt) -> Result<()> {
    define(
        host,
        "connect",
        move |ctx: Ctx<'js>, address: Option<String>| {
            let address = Address::of(address.as_deref(), None, None).map_err(LinkError::Address);
            let link = address.and_then(Link::open);
            let link = link.map_err(|error| failure(&ctx, &error))?;
            link_object(&ctx, link, interrupt.clone())
        },
    )
}

fn link_object<'js>(ctx: &Ctx<'js>, link: Link, interrupt: Interrupt) -> Result<Object<'js>> {
    let object = Object::new(ctx.clone())?;
    object.set("uri", link.address.printable())?;
    object.set("database", link.database.as_str())?;
    object.set("isDirect", link.is_direct())?;
    let link = Rc::new(RefCell::new(link));
    let shared = link.clone();
    define(&object, "option", move |name: String| {
        shared.borrow().address.option(&name)
    })?;
    let shared = link.clone();
    define(&object, "close", move || shared.borrow_mut().close())?;
    let shared = link.clone();
    define(
        &object,
        "logIn",
        move |ctx: Ctx<'js>, login: Object<'js>| {
            let mut address = shared.borrow().address.anonymous();
            if let Some(user) = login.get::<_, Option<String>>("user")? {
                address.set_user(&user);
            }
            if let Some(password) = login.get::<_, Option<String>>("pwd")? {
                address.set_password(&password);
            }
            for name in ["authSource", "authMechanism"] {
                if let Some(value) = login.get::<_, Option<String>>(name)? {
                    address.set_option(name, &value);
                }
            }
            shared.replace(Link::open(address).map_err(|error| failure(&ctx, &error))?);
            Ok::<_, rquickjs::Error>(())
        },
    )?;
    define(
        &object,
        "send",
        move |ctx: Ctx<'js>, request: Object<'js>| send(&ctx, &link, &request, &interrupt),
    )?;
    Ok(object)
}

fn send<'js>(
    ctx: &Ctx<'js>,
    link: &RefCell<Link>,
    request: &Object<'js>,
    interrupt: &Interrupt,
) -> Result<Value<'js>> {
    check(ctx, interrupt)?;
    // Encode before borrowing `link`: encoding runs the script's getters, which may use the link
    // too.
    let codec = Codec::of(&ctx.globals().get(NAME)?)?.with_conversions(request)?;
    let command = codec.encode(request.get("command")?)?;
    let batch = match request.get::<_, Option<Object>>("batch")? {
        Some(batch) => Some((
            batch.get::<_, String>("field")?,
            encode_batch(&codec, &batch)?,
        )),
        None => None,
    };
    let request = Request {
        database: &request.get::<_, String>("database")?,
        command: &command,
        sequence: batch.as_ref().map(|(field, it)| (field.as_str(), &it[..])),
        read_preference: &request.get::<_, String>("readPreference")?,
        retryable: request.get("retryable")?,
    };
    let reply = link.borrow_mut().send(&request, interrupt);
    check(ctx, interrupt)?;
    codec.decode(&reply.map_err(|error| failure(ctx, &error))?)
}

/// Encodes as many items as fit in one message, starting at `batch.start`, and sets `batch.end`.
fn encode_batch<'js>(codec: &Codec<'js>, batch: &Object<'js>) -> Result<Vec<RawDocumentBuf>> {
    let (items, start): (Array, usize) = (batch.get("items")?, batch.get("start")?);
    let (mut documents, mut bytes) = (Vec::new(), 0);
    for index in (start..items.len()).take(BATCH_DOCUMENTS_MAX) {
        let document = codec.encode(items.get(index)?)?;
        bytes += document.as_bytes().len();
        if bytes > BATCH_BYTES && !documents.is_empty() {
            break;
        }
        documents.push(document);
    }
    batch.set("end", start + documents.len())?;
    Ok(documents)
}

fn check(ctx: &Ctx<'_>, interrupt: &Interrupt) -> Result<()> {
    if interrupt.is_raised() {
        return Err(throw(
            ctx,
            "MongoshInterruptedError",
            "execution was interrupted",
        ));
    }
    Ok(())
}

/// Throws the error under the name that mongosh gives it.
fn failure(ctx: &Ctx<'_>, error: &LinkError) -> rquickjs::Error {
    let name = match error {
        LinkError::Client(ClientError::LogIn { user, reason, .. }) => {
            let message = format!("Authentication failed. For {user}: {reason}");
            return throw(ctx, "AuthenticationError", message);
        }
        LinkError::Client(ClientError::NoPrimary { .. }) | LinkError::NoSecondary => {
            "MongoServerSelectionError"
        }
        LinkError::Client(_) => "MongoNetworkError",
        _ => "MongoshInvalidInputError",
    };
    throw(ctx, name, error)
}

fn file_error(ctx: &Ctx<'_>, path: &str, error: &io::Error) -> rquickjs::Error {
    let code = match error.kind() {
        io::ErrorKind::NotFound => "ENOENT: ",
        io::ErrorKind::PermissionDenied => "EACCES: ",
        io::ErrorKind::IsADirectory => "EISDIR: ",
        io::ErrorKind::NotADirectory => "ENOTDIR: ",
        _ => "",
    };
    throw(ctx, "Error", format!("{code}{path}: {error}"))
}
