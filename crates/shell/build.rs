//! Compiles the modules of `api/` to bytecode, which would otherwise take half of the shell's start-up time.

use std::error::Error;
use std::fmt::Write;
use std::path::PathBuf;
use std::{env, fs};

use rquickjs::module::{WriteOptions, WriteOptionsEndianness};
use rquickjs::{CatchResultExt, Context, Module, Runtime};

/// The modules that the shell starts with, in dependency order: each imports only those before it.
const MODULES: [&str; 19] = [
    "errors.js",
    "date.js",
    "buffer.js",
    "lazy.js",
    "types.js",
    "codec.js",
    "inspect.js",
    "tojson.js",
    "output.js",
    "runtime.js",
    "cursor.js",
    "writes.js",
    "collection.js",
    "users.js",
    "database.js",
    "mongo.js",
    "replica_set.js",
    "globals.js",
    "main.js",
];

/// The modules that `__host.module` loads on first use. They import only those of [`MODULES`].
const LAZY_MODULES: [&str; 3] = ["completion.js", "ejson.js", "locale.js"];

fn main() -> Result<(), Box<dyn Error>> {
    let output = PathBuf::from(env::var("OUT_DIR")?);
    let options = || WriteOptions {
        endianness: match env::var("CARGO_CFG_TARGET_ENDIAN").as_deref() {
            Ok("big") => WriteOptionsEndianness::Big,
            _ => WriteOptionsEndianness::Little,
        },
        ..WriteOptions::default()
    };
    let runtime = Runtime::new()?;
    Context::full(&runtime)?.with(|ctx| {
        let mut source = String::new();
        for (constant, names) in [("MODULES", &MODULES[..]), ("LAZY_MODULES", &LAZY_MODULES)] {
            writeln!(source, "const {constant}: &[Compiled] = &[")?;
            for name in names {
                println!("cargo::rerun-if-changed=api/{name}");
                let text = fs::read(format!("api/{name}"))?;
                let module = Module::declare(ctx.clone(), format!("<shell>/{name}"), text);
                let module = module.catch(&ctx).map_err(|error| error.to_string())?;
                fs::write(output.join(name), module.write(options())?)?;
                let bytecode = format!("include_bytes!(concat!(env!(\"OUT_DIR\"), \"/{name}\"))");
                writeln!(
                    source,
                    "Compiled {{ name: {name:?}, bytecode: {bytecode} }},"
                )?;
            }
            writeln!(source, "];")?;
        }
        Ok(fs::write(output.join("modules.rs"), source)?)
    })
}
