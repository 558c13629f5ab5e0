//! The JavaScript engine, with the modules of `api/` loaded.

use std::mem::ManuallyDrop;

use rquickjs::function::IntoArgs;
use rquickjs::{
    CatchResultExt, Context, Ctx, FromJs, Function, Module, Object, Persistent, Runtime,
};

use crate::ShellError;
use crate::host::{self, Settings};
use crate::interrupt::Interrupt;

pub(crate) const STACK_BYTES_MAX: usize = 8 << 20;

macro_rules! modules {
    ($($name:literal),*) => { [$(($name, include_str!(concat!("../api/", $name)))),*] };
}

/// The modules in dependency order: each imports only those before it.
const MODULES: [(&str, &str); 21] = modules![
    "errors.js",
    "buffer.js",
    "date_text.js",
    "date.js",
    "locale.js",
    "types.js",
    "codec.js",
    "ejson.js",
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
    "main.js"
];

pub(crate) struct Engine {
    /// Never dropped: the process is about to exit, and freeing every object takes time.
    context: ManuallyDrop<Context>,
    /// The exports of `main.js`.
    main: ManuallyDrop<Persistent<Object<'static>>>,
    pub interrupt: Interrupt,
}

impl Engine {
    pub fn start(settings: Settings) -> Result<Engine, ShellError> {
        let failed = |error: rquickjs::Error| ShellError::Engine(error.to_string());
        let runtime = Runtime::new().map_err(failed)?;
        runtime.set_max_stack_size(STACK_BYTES_MAX);
        let interrupt = Interrupt::default();
        let polled = interrupt.clone();
        runtime.set_interrupt_handler(Some(Box::new(move || polled.is_raised())));
        runtime.set_host_promise_rejection_tracker(Some(Box::new(host::track_rejection)));
        let context = ManuallyDrop::new(Context::full(&runtime).map_err(failed)?);
        let main = context.with(|ctx| {
            let main = host::install(&ctx, settings, &interrupt).and_then(|()| load(&ctx));
            let main = main.catch(&ctx);
            let main = main.map_err(|error| ShellError::Engine(error.to_string()))?;
            Ok::<_, ShellError>(Persistent::save(&ctx, main))
        })?;
        Ok(Engine {
            context,
            main: ManuallyDrop::new(main),
            interrupt,
        })
    }

    /// Calls a function exported by `main.js`. Those functions report script errors themselves, so
    /// an `Err` means an interrupt or that memory ran out.
    pub fn call<A, R>(&self, name: &str, arguments: A) -> Result<R, ShellError>
    where
        A: for<'js> IntoArgs<'js>,
        R: for<'js> FromJs<'js>,
    {
        self.context.with(|ctx| {
            let main = Persistent::clone(&self.main).restore(&ctx);
            let function = main.and_then(|main| main.get::<_, Function>(name));
            let result = function.and_then(|it| it.call(arguments)).catch(&ctx);
            result.map_err(|error| ShellError::Engine(error.to_string()))
        })
    }
}

fn load<'js>(ctx: &Ctx<'js>) -> rquickjs::Result<Object<'js>> {
    let mut last = None;
    for (name, source) in MODULES {
        last = Some(Module::declare(
            ctx.clone(),
            format!("<shell>/{name}"),
            source,
        )?);
    }
    let (main, done) = last.expect("there are modules").eval()?;
    done.finish::<()>()?;
    main.namespace()
}
