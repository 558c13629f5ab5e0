//! Implements `__host.shortcuts`: the common cases of the built-in functions that the shell replaces.
//! Written in JavaScript, a replacement would take several times as long as the engine's function.

use std::rc::Rc;

use platform::shortcut::{Answer, Call, Shortcuts};
use rquickjs::function::Opt;
use rquickjs::{Function, Object, Result};

use crate::date::{Dates, is_always_utc};
use crate::locale::{bigint_text, case, compare, number_text};

pub(crate) fn create<'js>(date: Function<'js>) -> Result<Object<'js>> {
    let is_utc = is_always_utc();
    let ctx = date.ctx().clone();
    let shortcuts = Shortcuts::new(date)?;
    let (local, utc) = (
        Rc::new(Dates::new(false, is_utc)),
        Rc::new(Dates::new(true, true)),
    );
    let object = Object::new(ctx.clone())?;
    object.set("isUtc", is_utc)?;
    let shared = local.clone();
    let set_zone_replaced = move |is_replaced: bool| shared.set_zone_replaced(is_replaced);
    object.set(
        "setZoneReplaced",
        Function::new(ctx.clone(), set_zone_replaced)?,
    )?;
    let before = move |name: String,
                       general: Function<'js>,
                       original: Function<'js>,
                       Opt(in_utc): Opt<bool>| {
        let dates = if in_utc == Some(true) { &utc } else { &local }.clone();
        let (owner, method) = name.split_once('.').unwrap_or(("", &name));
        let length = original.get("length")?;
        macro_rules! with {
            ($shortcut:expr) => {
                shortcuts.before(general, original, $shortcut)
            };
        }
        let function = match (owner, method) {
            ("", "Date") => with!(move |call| dates.construct(call)),
            ("Date", "parse") => with!(move |call| dates.parse(call)),
            ("BigInt", _) => with!(bigint_text),
            ("Number", _) => with!(number_text),
            ("Buffer", _) => with!(one_byte),
            ("String", "localeCompare") => with!(compare),
            ("String", "toLocaleLowerCase") => with!(case(str::to_lowercase)),
            ("String", "toLocaleUpperCase") => with!(case(str::to_uppercase)),
            _ => match (Dates::setter(method), Dates::formatter(method)) {
                (Some(set), _) => with!(move |call| set(&dates, call)),
                (None, format) => with!(move |call| format(&dates, call)),
            },
        };
        function?.with_name(method)?.with_length(length)
    };
    object.set("before", Function::new(ctx, before)?)?;
    Ok(object)
}

/// With a byte and at most a start that is not negative, a method of `Buffer` is that of `Uint8Array`.
fn one_byte(call: &Call<'_, '_>) -> Option<Answer> {
    let mut arguments = call.arguments();
    let number = arguments.next()?.number()?;
    let start = arguments.next().map_or(Some(0.0), |it| it.number())?;
    (arguments.len() == 0 && start >= 0.0 && f64::from(number as u8) == number)
        .then_some(Answer::Original)
}
