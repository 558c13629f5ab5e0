//! The JavaScript engine, with the modules of `api/` loaded.

use std::mem::ManuallyDrop;

use rquickjs::function::IntoArgs;
use rquickjs::{CatchResultExt, Context, Ctx, FromJs, Function, Object, Persistent, Runtime};

use crate::ShellError;
use crate::codec::throw;
use crate::host::{self, Settings};
use crate::interrupt::Interrupt;

pub(crate) const STACK_BYTES_MAX: usize = 8 << 20;

/// A module of `api/`, as `build.rs` has compiled it.
struct Compiled {
    name: &'static str,
    bytecode: &'static [u8],
}

include!(concat!(env!("OUT_DIR"), "/modules.rs"));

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
            let main = host::install(&ctx, settings, &interrupt).and_then(|()| load(&ctx, MODULES));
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

/// The exports of one of [`LAZY_MODULES`], which `host` keeps under the module's name.
pub(crate) fn lazy_module<'js>(host: &Object<'js>, name: &str) -> rquickjs::Result<Object<'js>> {
    if let Some(exports) = host.get(name)? {
        return Ok(exports);
    }
    let Some(module) = LAZY_MODULES.iter().find(|it| it.name == name) else {
        return Err(throw(host.ctx(), "Error", format!("no module {name}")));
    };
    let exports = load(host.ctx(), std::slice::from_ref(module))?;
    host.set(name, exports.clone())?;
    Ok(exports)
}

/// Loads the modules, runs the last one and its imports, and returns its exports.
fn load<'js>(ctx: &Ctx<'js>, modules: &[Compiled]) -> rquickjs::Result<Object<'js>> {
    let mut last = None;
    for module in modules {
        last = Some(shell_shortcuts::load_module(ctx, module.bytecode)?);
    }
    let (main, done) = last.expect("there are modules").eval()?;
    done.finish::<()>()?;
    main.namespace()
}
