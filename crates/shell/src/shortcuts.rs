//! Implements `__host.shortcuts`: the common cases of the built-in functions that the shell replaces.
//! Written in JavaScript, a replacement would take several times as long as the engine's function.

use std::rc::Rc;

use platform::shortcut::{Answer, Call, Shortcuts};
use rquickjs::function::Opt;
use rquickjs::{Function, Object, Result};

use crate::date::Dates;

/// The languages that convert the case of some letters in their own way.
const SPECIAL_CASES: [&str; 4] = ["az", "el", "lt", "tr"];

pub(crate) fn create<'js>(date: Function<'js>, is_utc: bool) -> Result<Object<'js>> {
    let ctx = date.ctx().clone();
    let shortcuts = Shortcuts::new(date)?;
    let (local, utc) = (Rc::new(Dates::new(is_utc)), Rc::new(Dates::new(true)));
    let object = Object::new(ctx.clone())?;
    let shared = local.clone();
    let set_zone_replaced = move |is_replaced: bool| shared.set_zone_replaced(is_replaced);
    object.set(
        "setZoneReplaced",
        Function::new(ctx.clone(), set_zone_replaced)?,
    )?;
    let before = move |name: String, general: Function<'js>, Opt(in_utc): Opt<bool>| {
        let dates = if in_utc == Some(true) { &utc } else { &local }.clone();
        let method = name.rsplit('.').next().unwrap_or_default();
        let function = match name.as_str() {
            "Date" => shortcuts.before(general, move |call| dates.construct(call)),
            "Date.parse" => shortcuts.before(general, move |call| dates.parse(call)),
            "BigInt.toLocaleString" => shortcuts.before(general, bigint_text),
            "String.toLocaleLowerCase" => shortcuts.before(general, case(str::to_lowercase)),
            "String.toLocaleUpperCase" => shortcuts.before(general, case(str::to_uppercase)),
            _ => match (Dates::setter(method), Dates::formatter(method)) {
                (Some(set), _) => shortcuts.before(general, move |call| set(&dates, call)),
                (None, format) => shortcuts.before(general, move |call| format(&dates, call)),
            },
        };
        function?.with_name(method)
    };
    object.set("before", Function::new(ctx, before)?)?;
    Ok(object)
}

fn case(convert: fn(&str) -> String) -> impl Fn(&Call<'_>) -> Option<Answer> {
    move |call| {
        if let Some(locale) = call.arguments().next() {
            locale.read_text(|name| {
                let language = name.get(..2)?;
                let is_special = SPECIAL_CASES
                    .iter()
                    .any(|it| it.eq_ignore_ascii_case(language));
                (!is_special).then_some(())
            })?;
        }
        call.this
            .read_text(|text| Some(Answer::Text(convert(text))))
    }
}

fn bigint_text(call: &Call<'_>) -> Option<Answer> {
    let number = call.this.small_bigint();
    let number = number.filter(|_| call.arguments().len() == 0)?;
    let mut text = number.to_string();
    for end in (usize::from(number < 0) + 1..=text.len())
        .rev()
        .step_by(3)
        .skip(1)
    {
        text.insert(end, ',');
    }
    Some(Answer::Text(text))
}
