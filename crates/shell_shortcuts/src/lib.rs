//! Puts Rust code in front of a JavaScript function, for the shell.
//!
//! A call through the safe interface of `rquickjs` costs as much as a whole built-in function of
//! QuickJS. A *shortcut* reads its arguments in place, so it can replace a built-in function at no
//! cost. The calls that it declines go to a general function. A conversion that throws returns
//! `None`; if the shortcut then declines, the call throws.
//!
//! This is all of the shell's unsafe code. In `platform`, it would make the build of every other
//! crate wait for QuickJS.

use std::cell::Cell;
use std::ffi::c_int;
use std::{ptr, slice};

use rquickjs::function::Constructor;
use rquickjs::qjs::{self, JSContext, JSValue};
use rquickjs::{Ctx, Error, Function, Module, Object, Result, Value};

/// Replaces the C library's `hypot`, which only QuickJS calls, for `Math.hypot`. Linking glibc's
/// would require glibc 2.35, and RHEL 9 has 2.34.
// SAFETY: the signature and the behavior are those of the C function, apart from `errno`.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[unsafe(no_mangle)]
pub extern "C" fn hypot(x: f64, y: f64) -> f64 {
    libm::hypot(x, y)
}

/// The result of a call that a shortcut accepts.
pub enum Answer {
    /// Returns a number.
    Number(f64),
    /// Returns a boolean.
    Boolean(bool),
    /// Returns `this`.
    This,
    /// Returns a string.
    Text(String),
    /// Returns the result of [`Call::new_text`].
    Created(Created),
    /// Returns a new `Date` with this time, of the class that is being constructed, if any.
    Date(f64),
    /// Assigns this time to `this`, as `setTime` does.
    SetTime(f64),
    /// Calls the built-in function that was replaced.
    Original,
}

/// A value that a shortcut owns. It leaks unless the shortcut returns it.
pub struct Created {
    ctx: *mut JSContext,
    value: JSValue,
}

/// Creates functions with shortcuts. They are never freed, so their runtime must not be dropped.
#[derive(Clone)]
pub struct Shortcuts<'js> {
    date: Function<'js>,
    get_time: Function<'js>,
    set_time: Function<'js>,
    date_class: qjs::JSClassID,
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
        check_bigint_layout(date.ctx())?;
        let prototype: Object<'js> = date.get("prototype")?;
        let instance: Value<'js> = date.as_value().get::<Constructor<'js>>()?.construct(())?;
        Ok(Shortcuts {
            get_time: prototype.get("getTime")?,
            set_time: prototype.get("setTime")?,
            // SAFETY: the value is live.
            date_class: unsafe { qjs::JS_GetClassID(instance.as_raw()) },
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

/// The engine exports no access to the digits of a bigint, and its own conversion to text is slow. So
/// [`Operand::read_bigint`] reads the engine's structure: a count, and that many limbs of 32 bits.
fn check_bigint_layout(ctx: &Ctx<'_>) -> Result<()> {
    let sample = Value::new_big_int(ctx.clone(), 7 << 32 | 5)?;
    // SAFETY: the sample is live. In any layout, it has a length and eight bytes of limbs.
    let is_known = unsafe {
        qjs::JS_VALUE_GET_NORM_TAG(sample.as_raw()) == qjs::JS_TAG_BIG_INT
            && *qjs::JS_VALUE_GET_PTR(sample.as_raw()).cast::<[u32; 3]>() == [2, 5, 7]
    };
    assert!(is_known, "QuickJS has changed the layout of a bigint");
    Ok(())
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
            Some(Answer::Boolean(true)) => qjs::JS_TRUE,
            Some(Answer::Boolean(false)) => qjs::JS_FALSE,
            Some(Answer::This) => qjs::JS_DupValue(ctx, this),
            Some(Answer::Text(text)) => {
                qjs::JS_NewStringLen(ctx, text.as_ptr().cast(), text.len() as _)
            }
            Some(Answer::Created(created)) => {
                assert!(created.ctx == ctx, "the value belongs to another context");
                created.value
            }
            Some(Answer::Date(time)) if is_derived() => call.this.new_derived_date(time),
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

    /// The string that these bytes encode in UTF-8. Unlike [`Answer::Text`], it needs no `String`.
    #[inline]
    pub fn new_text(&self, text: &[u8]) -> Answer {
        let ctx = self.this.ctx;
        // SAFETY: the engine copies the slice.
        let value = unsafe { qjs::JS_NewStringLen(ctx, text.as_ptr().cast(), text.len() as _) };
        Answer::Created(Created { ctx, value })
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

    /// Passes a primitive bigint to `read`, in two's complement, with its lowest 32 bits first.
    #[inline]
    pub fn read_bigint<T>(self, read: impl FnOnce(&[u32]) -> T) -> Option<T> {
        // SAFETY: each accessor matches the tag. The value is live and immutable, and
        // `Shortcuts::new` has checked its layout.
        unsafe {
            match self.tag() {
                qjs::JS_TAG_SHORT_BIG_INT => {
                    Some(read(&[qjs::JS_VALUE_GET_INT(self.value).cast_unsigned()]))
                }
                qjs::JS_TAG_BIG_INT => {
                    let length = qjs::JS_VALUE_GET_PTR(self.value).cast::<u32>();
                    Some(read(slice::from_raw_parts(length.add(1), *length as usize)))
                }
                _ => None,
            }
        }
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

    /// A new `Date` of this class.
    fn new_derived_date(self, time: f64) -> JSValue {
        let (ctx, class) = (self.ctx, self.engine.date_class);
        // SAFETY: the value is live. `JS_SetClassProto` consumes a prototype. No script runs while
        // the class has another one.
        unsafe {
            let prototype = qjs::JS_GetProperty(ctx, self.value, qjs::JS_ATOM_prototype as _);
            if qjs::JS_IsException(prototype) {
                return prototype;
            }
            if !qjs::JS_IsObject(prototype) {
                qjs::JS_FreeValue(ctx, prototype);
                return qjs::JS_NewDate(ctx, time);
            }
            // This is faster than calling the constructor, or changing the prototype afterwards.
            let usual = qjs::JS_GetClassProto(ctx, class);
            qjs::JS_SetClassProto(ctx, class, prototype);
            let date = qjs::JS_NewDate(ctx, time);
            qjs::JS_SetClassProto(ctx, class, usual);
            date
        }
    }

    /// Converts an object to a primitive, and passes that to `read`. Passes a primitive as it is.
    #[inline]
    pub fn read_primitive<T>(self, read: impl FnOnce(Operand<'_, 'js>) -> Option<T>) -> Option<T> {
        if self.tag() != qjs::JS_TAG_OBJECT {
            return read(self);
        }
        let value = self.to_primitive();
        // SAFETY: the result is owned, and freed only after `read` has returned.
        unsafe {
            self.check(!qjs::JS_IsException(value))?;
            let result = read(Operand { value, ..self });
            qjs::JS_FreeValue(self.ctx, value);
            result
        }
    }

    /// ECMAScript's ToPrimitive of an object, without a hint, which the engine does not export.
    /// Returns an owned value, or an exception.
    #[inline]
    fn to_primitive(self) -> JSValue {
        let (ctx, object) = (self.ctx, self.value);
        // SAFETY: the object is live. Each other value is freed once, or returned.
        unsafe {
            for name in [
                qjs::JS_ATOM_Symbol_toPrimitive,
                qjs::JS_ATOM_valueOf,
                qjs::JS_ATOM_toString,
            ] {
                let is_exotic = name == qjs::JS_ATOM_Symbol_toPrimitive;
                let method = qjs::JS_GetProperty(ctx, object, name as _);
                let result = if qjs::JS_IsException(method) {
                    return method;
                } else if qjs::JS_IsUndefined(method) || qjs::JS_IsNull(method) {
                    continue;
                } else if is_exotic {
                    let mut hint = qjs::JS_AtomToString(ctx, qjs::JS_ATOM_default as _);
                    let result = qjs::JS_Call(ctx, method, object, 1, &mut hint);
                    qjs::JS_FreeValue(ctx, hint);
                    result
                } else if qjs::JS_IsFunction(ctx, method) {
                    qjs::JS_Call(ctx, method, object, 0, ptr::null_mut())
                } else {
                    qjs::JS_FreeValue(ctx, method);
                    continue;
                };
                qjs::JS_FreeValue(ctx, method);
                if !qjs::JS_IsObject(result) {
                    return result;
                }
                qjs::JS_FreeValue(ctx, result);
                if is_exotic {
                    break;
                }
            }
            qjs::JS_ThrowTypeError(ctx, c"Cannot convert object to primitive value".as_ptr())
        }
    }

    /// The elements of a `Uint8Array`. They stay in place until a script runs.
    #[inline]
    fn elements(self) -> Option<*mut [u8]> {
        const UINT8: c_int = qjs::JSTypedArrayEnum_JS_TYPED_ARRAY_UINT8 as _;
        let mut length = 0;
        // SAFETY: the value is live.
        let start = unsafe {
            (qjs::JS_GetTypedArrayType(self.value) == UINT8)
                .then(|| qjs::JS_GetUint8Array(self.ctx, &mut length, self.value))?
        };
        if start.is_null() {
            // SAFETY: the context is live.
            self.check(!unsafe { qjs::JS_HasException(self.ctx) })?;
            return None;
        }
        Some(ptr::slice_from_raw_parts_mut(start, length as usize))
    }

    /// Passes the elements of a `Uint8Array` to `read`.
    #[inline]
    pub fn read_elements<T>(self, read: impl FnOnce(&[u8]) -> T + 'static) -> Option<T> {
        // SAFETY: being `'static`, `read` holds no operand with which to run a script.
        Some(read(unsafe { &*self.elements()? }))
    }

    /// Passes the elements of a `Uint8Array` to `edit`, unless they are immutable.
    #[inline]
    pub fn edit_elements<T>(self, edit: impl FnOnce(&mut [u8]) -> T + 'static) -> Option<T> {
        let (elements, none) = (self.elements()?, ptr::null_mut());
        // SAFETY: as in `read_elements`. The array is live, and its buffer is freed once.
        unsafe {
            let buffer = qjs::JS_GetTypedArrayBuffer(self.ctx, self.value, none, none, none);
            let is_mutable = qjs::JS_IsImmutableArrayBuffer(buffer) == 0;
            qjs::JS_FreeValue(self.ctx, buffer);
            is_mutable.then(|| edit(&mut *elements))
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

/// Declares a module whose bytecode is part of this program. Never pass it input: the engine detects
/// another version and damage, but not bytecode that is crafted to corrupt memory.
pub fn load_module<'js>(ctx: &Ctx<'js>, bytecode: &'static [u8]) -> Result<Module<'js>> {
    // SAFETY: the engine's compiler has written the bytecode, which lives as long as the module.
    unsafe { Module::load(ctx.clone(), bytecode) }
}

/// The index of the first `byte`. On long input, the C library is much faster than a loop.
#[inline]
pub fn find_byte(bytes: &[u8], byte: u8) -> Option<usize> {
    if bytes.is_empty() {
        return None;
    }
    // SAFETY: `memchr` reads only the slice.
    let found = unsafe { libc::memchr(bytes.as_ptr().cast(), byte.into(), bytes.len()) };
    (!found.is_null()).then(|| found.addr() - bytes.as_ptr().addr())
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
