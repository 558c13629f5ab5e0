//! Implements `__host.shortcuts`: the common cases of the built-in functions that the shell replaces.
//! Written in JavaScript, a replacement would take several times as long as the engine's function.

use std::rc::Rc;

use rquickjs::function::Opt;
use rquickjs::{Function, Object, Result};
use shell_shortcuts::{Answer, Call, Shortcuts, find_byte};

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
            ("Buffer", "fill") => with!(fill),
            ("Buffer", "includes") => with!(includes),
            ("Buffer", "indexOf") => with!(index_of),
            ("Buffer", "lastIndexOf") => with!(last_index_of),
            ("String", "localeCompare") => with!(compare),
            ("String", "toLocaleLowerCase") => with!(case::<false>),
            ("String", "toLocaleUpperCase") => with!(case::<true>),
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

fn fill(call: &Call<'_, '_>) -> Option<Answer> {
    let (byte, start) = byte_and_start(call, 0)?;
    call.this.edit_elements(move |bytes| {
        bytes.get_mut(start..).unwrap_or_default().fill(byte);
        Answer::This
    })
}

fn includes(call: &Call<'_, '_>) -> Option<Answer> {
    Some(Answer::Boolean(first_position(call)?.is_some()))
}

fn index_of(call: &Call<'_, '_>) -> Option<Answer> {
    first_position(call).map(index)
}

fn last_index_of(call: &Call<'_, '_>) -> Option<Answer> {
    let (byte, last) = byte_and_start(call, usize::MAX)?;
    call.this.read_elements(move |bytes| {
        let searched = bytes.get(..=last).unwrap_or(bytes);
        index(searched.iter().rposition(|&it| it == byte))
    })
}

/// The arguments of a `Buffer` method, if they are a byte and at most a start that is not negative.
#[inline]
fn byte_and_start(call: &Call<'_, '_>, default_start: usize) -> Option<(u8, usize)> {
    let mut arguments = call.arguments();
    let number = arguments.next()?.number()?;
    let start = match arguments.next() {
        Some(it) => it.number().filter(|&it| it >= 0.0)? as u32 as usize,
        None => default_start,
    };
    (arguments.len() == 0 && f64::from(number as u8) == number).then_some((number as u8, start))
}

#[inline]
fn first_position(call: &Call<'_, '_>) -> Option<Option<usize>> {
    let (byte, start) = byte_and_start(call, 0)?;
    call.this
        .read_elements(move |bytes| Some(start + find_byte(bytes.get(start..)?, byte)?))
}

#[inline]
fn index(position: Option<usize>) -> Answer {
    // The engine limits a length to 31 bits.
    Answer::Number(position.map_or(-1, |it| it as i32).into())
}
