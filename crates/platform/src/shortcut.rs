//! Puts Rust code in front of a JavaScript function, for the shell.
//!
//! A call through the safe interface of `rquickjs` costs as much as a whole built-in function of
//! QuickJS. A *shortcut* reads its arguments in place, so it can replace a built-in function at no
//! cost. The calls that it declines go to a general function. A conversion that throws returns
//! `None`; if the shortcut then declines, the call throws.

use std::cell::Cell;
use std::ffi::c_int;
use std::{ptr, slice};

use rquickjs::qjs::{self, JSContext, JSValue};
use rquickjs::{Error, Function, Object, Result, Value};

/// The result of a call that a shortcut accepts.
pub enum Answer {
    /// Returns a number.
    Number(f64),
    /// Returns a string.
    Text(String),
    /// Returns a new `Date` with this time, of the class that is being constructed, if any.
    Date(f64),
    /// Assigns this time to `this`, as `setTime` does.
    SetTime(f64),
    /// Calls the built-in function that was replaced.
    Original,
}

/// Creates functions with shortcuts. They are never freed, so their runtime must not be dropped.
#[derive(Clone)]
pub struct Shortcuts<'js> {
    date: Function<'js>,
    get_time: Function<'js>,
    set_time: Function<'js>,
    primitive_of: Function<'js>,
}

struct Target<'js, F> {
    shortcuts: Shortcuts<'js>,
    general: Function<'js>,
    original: Function<'js>,
    shortcut: F,
}

impl<'js> Shortcuts<'js> {
    /// `date` is the engine's own `Date`, with its original methods.
    pub fn new(date: Function<'js>) -> Result<Self> {
        let prototype: Object<'js> = date.get("prototype")?;
        Ok(Shortcuts {
            get_time: prototype.get("getTime")?,
            set_time: prototype.get("setTime")?,
            // The engine does not export this conversion, but an addition begins with it.
            primitive_of: date
                .ctx()
                .eval("it => (typeof (it += 0) === 'string' ? it.slice(0, -1) : it)")?,
            date,
        })
    }

    /// A function that calls `shortcut`, and then `general` if that returns `None`. It is a
    /// constructor if `original`, the built-in function that it replaces, is one.
    pub fn before<F>(
        &self,
        general: Function<'js>,
        original: Function<'js>,
        shortcut: F,
    ) -> Result<Function<'js>>
    where
        F: Fn(&Call<'_, '_>) -> Option<Answer> + 'static,
    {
        let ctx = self.date.ctx();
        let (raw, is_constructor) = (ctx.as_raw().as_ptr(), original.is_constructor());
        let prototype = Function::prototype(ctx.clone());
        let class = qjs::JSClassDef {
            class_name: c"Function".as_ptr(),
            finalizer: None,
            gc_mark: None,
            call: Some(enter::<F>),
            exotic: ptr::null_mut(),
        };
        let target = Box::new(Target {
            shortcuts: self.clone(),
            general,
            original,
            shortcut,
        });
        // SAFETY: `'js` proves that the runtime is locked. The engine copies `class`. The class has
        // this one object, so `enter::<F>` finds a `Target<F>` in it.
        let function = unsafe {
            let runtime = qjs::JS_GetRuntime(raw);
            let id = qjs::JS_NewClassID(runtime, &mut 0);
            if qjs::JS_NewClass(runtime, id, &class) < 0 {
                return Err(Error::Allocation);
            }
            let object = qjs::JS_NewObjectProtoClass(raw, prototype.as_raw(), id);
            if qjs::JS_IsException(object) {
                return Err(Error::Exception);
            }
            qjs::JS_SetOpaque(object, Box::into_raw(target).cast());
            Value::from_raw(ctx.clone(), object)
        };
        Ok(function.get::<Function>()?.with_constructor(is_constructor))
    }
}

/// The entry point of the functions that [`Shortcuts::before`] creates.
unsafe extern "C" fn enter<F: Fn(&Call<'_, '_>) -> Option<Answer>>(
    ctx: *mut JSContext,
    function: JSValue,
    this: JSValue,
    count: c_int,
    arguments: *mut JSValue,
    flags: c_int,
) -> JSValue {
    // SAFETY: the engine lends `this` and `count` arguments for the duration of the call, and takes
    // ownership of the result. The target is never freed. No function called here consumes a value.
    unsafe {
        let target = &*qjs::JS_GetAnyOpaque(function, &mut 0).cast::<Target<'_, F>>();
        let (general, engine) = (target.general.as_raw(), &target.shortcuts);
        let is_construction = flags & qjs::JS_CALL_FLAG_CONSTRUCTOR as c_int != 0;
        let has_thrown = &Cell::new(false);
        let call = Call {
            this: Operand {
                ctx,
                value: this,
                engine,
                has_thrown,
            },
            arguments: match count {
                0 => &[],
                _ => slice::from_raw_parts(arguments, count as usize),
            },
            is_construction,
        };
        // In a construction, `this` is `new.target`.
        let is_derived =
            || is_construction && qjs::JS_VALUE_GET_PTR(this) != qjs::JS_VALUE_GET_PTR(function);
        let number = qjs::JS_NewFloat64;
        match (target.shortcut)(&call) {
            Some(Answer::Number(value)) => number(value),
            Some(Answer::Text(text)) => {
                qjs::JS_NewStringLen(ctx, text.as_ptr().cast(), text.len() as _)
            }
            Some(Answer::Date(time)) if is_derived() => {
                qjs::JS_CallConstructor2(ctx, engine.date.as_raw(), this, 1, &mut number(time))
            }
            Some(Answer::Date(time)) => qjs::JS_NewDate(ctx, time),
            Some(Answer::SetTime(time)) => {
                qjs::JS_Call(ctx, engine.set_time.as_raw(), this, 1, &mut number(time))
            }
            Some(Answer::Original) => {
                qjs::JS_Call(ctx, target.original.as_raw(), this, count, arguments)
            }
            None if has_thrown.get() => qjs::JS_EXCEPTION,
            None if is_construction => {
                qjs::JS_CallConstructor2(ctx, general, this, count, arguments)
            }
            None => qjs::JS_Call(ctx, general, this, count, arguments),
        }
    }
}

/// A call from JavaScript.
pub struct Call<'c, 'js> {
    /// The receiver, or `new.target` in a construction.
    pub this: Operand<'c, 'js>,
    /// Whether the function was called with `new`.
    pub is_construction: bool,
    arguments: &'c [JSValue],
}

impl<'c, 'js> Call<'c, 'js> {
    /// The arguments that were passed.
    #[inline]
    pub fn arguments(&self) -> impl ExactSizeIterator<Item = Operand<'c, 'js>> + use<'c, 'js> {
        let this = self.this;
        let values = self.arguments.iter();
        values.map(move |&value| Operand { value, ..this })
    }
}

/// A value that the engine lends for the duration of a call.
#[derive(Clone, Copy)]
pub struct Operand<'c, 'js> {
    ctx: *mut JSContext,
    value: JSValue,
    engine: &'c Shortcuts<'js>,
    has_thrown: &'c Cell<bool>,
}

impl<'js> Operand<'_, 'js> {
    #[inline]
    fn tag(self) -> i32 {
        // SAFETY: reads only the value itself.
        unsafe { qjs::JS_VALUE_GET_NORM_TAG(self.value) }
    }

    /// Records the failure of a conversion, which has left an exception pending.
    #[inline]
    fn check(self, has_succeeded: bool) -> Option<()> {
        self.has_thrown.set(self.has_thrown.get() || !has_succeeded);
        has_succeeded.then_some(())
    }

    /// Whether this is `undefined`.
    #[inline]
    pub fn is_undefined(self) -> bool {
        self.tag() == qjs::JS_TAG_UNDEFINED
    }

    /// This operand, if it is a primitive string.
    #[inline]
    pub fn text(self) -> Option<Self> {
        matches!(self.tag(), qjs::JS_TAG_STRING | qjs::JS_TAG_STRING_ROPE).then_some(self)
    }

    /// This operand, if it is a primitive bigint.
    #[inline]
    pub fn bigint(self) -> Option<Self> {
        matches!(self.tag(), qjs::JS_TAG_BIG_INT | qjs::JS_TAG_SHORT_BIG_INT).then_some(self)
    }

    /// The value of a primitive number.
    #[inline]
    pub fn number(self) -> Option<f64> {
        // SAFETY: each accessor matches the tag.
        unsafe {
            match self.tag() {
                qjs::JS_TAG_INT => Some(qjs::JS_VALUE_GET_INT(self.value).into()),
                qjs::JS_TAG_FLOAT64 => Some(qjs::JS_VALUE_GET_FLOAT64(self.value)),
                _ => None,
            }
        }
    }

    /// Converts the value to a number.
    #[inline]
    pub fn to_number(self) -> Option<f64> {
        self.number().or_else(|| {
            let mut number = 0.0;
            // SAFETY: the value is live.
            let status = unsafe { qjs::JS_ToFloat64(self.ctx, &mut number, self.value) };
            self.check(status == 0).map(|()| number)
        })
    }

    /// The time of a `Date`.
    #[inline]
    pub fn time(self) -> Option<f64> {
        // SAFETY: both values are live. `getTime` returns a number, which needs no freeing.
        let value = unsafe {
            let get_time = self.engine.get_time.as_raw();
            qjs::JS_IsDate(self.value)
                .then(|| qjs::JS_Call(self.ctx, get_time, self.value, 0, ptr::null_mut()))?
        };
        let time = Operand { value, ..self }.number();
        self.check(time.is_some()).and(time)
    }

    /// Converts an object to a string or a number, and passes that to `read`. Passes a primitive as
    /// it is.
    #[inline]
    pub fn read_primitive<T>(
        mut self,
        read: impl FnOnce(Operand<'_, 'js>) -> Option<T>,
    ) -> Option<T> {
        if self.tag() != qjs::JS_TAG_OBJECT {
            return read(self);
        }
        // SAFETY: both values are live, and the result is freed only after `read` has returned.
        unsafe {
            let convert = self.engine.primitive_of.as_raw();
            let value = qjs::JS_Call(self.ctx, convert, qjs::JS_UNDEFINED, 1, &mut self.value);
            self.check(!qjs::JS_IsException(value))?;
            let result = read(Operand { value, ..self });
            qjs::JS_FreeValue(self.ctx, value);
            result
        }
    }

    /// Converts the value to a string, and passes that to `read` in UTF-8. An unpaired surrogate
    /// becomes three invalid bytes.
    #[inline]
    pub fn read_bytes<T>(self, read: impl FnOnce(&[u8]) -> Option<T>) -> Option<T> {
        let mut length = 0;
        // SAFETY: the value is live, and the engine's `length` bytes are until they are freed.
        unsafe {
            let start = qjs::JS_ToCStringLen2(self.ctx, &mut length, self.value, false);
            self.check(!start.is_null())?;
            let result = read(slice::from_raw_parts(start.cast(), length as usize));
            qjs::JS_FreeCString(self.ctx, start);
            result
        }
    }

    /// Like [`Operand::read_bytes`], with U+FFFD in place of invalid bytes.
    #[inline]
    pub fn read_text<T>(self, read: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        self.read_bytes(|bytes| match bytes.is_ascii() {
            // SAFETY: ASCII is valid UTF-8.
            true => read(unsafe { str::from_utf8_unchecked(bytes) }),
            false => read(&String::from_utf8_lossy(bytes)),
        })
    }
}

/// How many seconds the local clock is ahead of UTC at a Unix time. This asks the C library, as
/// QuickJS does, so that the two agree.
pub fn local_offset_seconds(unix_seconds: i64) -> i64 {
    // SAFETY: `tm` is valid when zeroed, and `localtime_r` writes only to it.
    unsafe {
        let mut fields: libc::tm = std::mem::zeroed();
        libc::localtime_r(&(unix_seconds as _), &mut fields);
        fields.tm_gmtoff as _
    }
}
