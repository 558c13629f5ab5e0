//! Converts between JavaScript values and BSON, as mongosh does: a whole number in the 32-bit range
//! becomes an int32 and any other number a double; `undefined` becomes null; an int64 is read as a
//! `Long`. The legacy `mongo` shell stores every number as a double, and keeps `undefined`.
//!
//! Primitives, arrays and plain objects are converted here. Other values are converted by the
//! functions `describe` and `revive` in `api/codec.js`, which represent a value as a BSON type
//! number and up to two components.

use std::collections::HashSet;

use bson::raw::{CString, RawArrayBuf, RawBson, RawBsonRef, RawJavaScriptCodeWithScope};
use bson::spec::ElementType;
use bson::{Binary, DateTime, RawDocument, RawDocumentBuf, Regex, Timestamp};
use rquickjs::function::IntoArgs;
use rquickjs::object::Property;
use rquickjs::{Array, Coerced, Ctx, Exception, Function, IntoJs, Object, Result, Type};
use rquickjs::{TypedArray, Value};

/// The maximum nesting depth, which exceeds that of any document that a server stores or returns.
const DEPTH_MAX: usize = 400;

/// The maximum encoded size. It is above the 16 MiB document limit but below the message limit, so
/// that the server can report an oversized document itself.
const BYTES_MAX: usize = 30 << 20;
/// In the legacy dialect, the name of a hidden property that lists a decoded document's int32
/// fields, so that they stay int32 when the document is written back. The NUL prevents a collision
/// with a field name.
const INT32_FIELDS: &str = "\0int32";
const DATE_MILLISECONDS_MAX: u64 = 8_640_000_000_000_000;
const SURROGATE_FIRST_BYTE: u8 = 0xed;

pub(crate) struct Codec<'js> {
    ctx: Ctx<'js>,
    describe: Function<'js>,
    revive: Function<'js>,
    /// Whether `revive` also receives int32 and double values.
    revives_numbers: bool,
    /// Whether a document's `undefined` fields are left out, as by the option `ignoreUndefined`.
    omits_undefined: bool,
    plain_prototype: Option<Object<'js>>,
    is_legacy: bool,
    /// The name of a script that contained invalid UTF-8, if any; see `intact`.
    invalid_input: Option<String>,
}

impl<'js> Codec<'js> {
    pub fn of(host: &Object<'js>) -> Result<Self> {
        Ok(Codec {
            ctx: host.ctx().clone(),
            describe: host.get("describe")?,
            revive: host.get("revive")?,
            revives_numbers: false,
            omits_undefined: false,
            plain_prototype: host.get_prototype(),
            is_legacy: host.get("legacy")?,
            invalid_input: host.get("invalidInput")?,
        })
    }

    /// Applies the conversions of a request, if it has its own.
    pub fn with_conversions(mut self, request: &Object<'js>) -> Result<Self> {
        if let Some(describe) = request.get("describe")? {
            self.describe = describe;
        }
        if let Some(revive) = request.get("revive")? {
            (self.revive, self.revives_numbers) = (revive, true);
        }
        self.omits_undefined = request.get::<_, Option<bool>>("omitsUndefined")? == Some(true);
        Ok(self)
    }

    pub fn encode(&self, value: Value<'js>) -> Result<RawDocumentBuf> {
        self.encode_document(value, 0)
    }

    pub fn decode(&self, document: &RawDocument) -> Result<Value<'js>> {
        self.decode_value(RawBsonRef::Document(document), 0)
    }

    fn encode_document(&self, value: Value<'js>, depth: usize) -> Result<RawDocumentBuf> {
        match self.encode_value(value, depth)? {
            Some(RawBson::Document(document)) => Ok(document),
            _ => Err(self.error("expected a document")),
        }
    }

    /// Converts a value to BSON. Returns `None` for a JavaScript symbol, which is omitted.
    fn encode_value(&self, value: Value<'js>, depth: usize) -> Result<Option<RawBson>> {
        if depth > DEPTH_MAX {
            return Err(self.error("cannot convert a circular or too deeply nested value to BSON"));
        }
        Ok(Some(match value.type_of() {
            Type::Undefined if self.is_legacy => RawBson::Undefined,
            Type::Int | Type::Float if self.is_legacy => RawBson::Double(value.get()?),
            Type::Undefined | Type::Null | Type::Uninitialized => RawBson::Null,
            Type::Symbol => return Ok(None),
            Type::Bool => RawBson::Boolean(value.get()?),
            Type::Int | Type::Float => number(value.get()?),
            Type::String => RawBson::String(self.intact(text(&value)?)?),
            Type::Array => {
                let mut array = RawArrayBuf::new();
                let items: Array = value.get()?;
                // Read `length` as a property, because `Array::len` panics on a length of 2^31 or
                // more.
                let length: f64 = items.as_object().get("length")?;
                self.check_size(length as usize)?;
                for item in items.iter() {
                    self.check_size(array.as_bytes().len())?;
                    let item = self.encode_value(item?, depth + 1)?;
                    if let Some(item) = item.or(self.is_legacy.then_some(RawBson::Null)) {
                        array.push(item);
                    }
                }
                RawBson::Array(array)
            }
            _ => match value.as_object() {
                Some(object) if self.is_plain(object)? => {
                    let fields = object.props::<Value, Value>();
                    let int32_fields = self.is_legacy.then(|| object.get(INT32_FIELDS));
                    self.encode_fields(fields, int32_fields.transpose()?.flatten(), depth)?
                }
                _ => return self.encode_described(&self.describe.call((value,))?, depth),
            },
        }))
    }

    /// Like `encode_value`, but also returns `None` for `undefined`, even as the result of `toBSON`.
    fn encode_defined(&self, value: Value<'js>, depth: usize) -> Result<Option<RawBson>> {
        match value.as_object() {
            None if value.is_undefined() => Ok(None),
            Some(object) if depth <= DEPTH_MAX && object.contains_key("toBSON")? => {
                let parts: Array = self.describe.call((value,))?;
                match parts.get::<u8>(0)? {
                    0 => self.encode_defined(parts.get(1)?, depth + 1),
                    _ => self.encode_described(&parts, depth),
                }
            }
            _ => self.encode_value(value, depth),
        }
    }

    fn is_plain(&self, object: &Object<'js>) -> Result<bool> {
        Ok(object.type_of() == Type::Object
            && object.get_prototype() == self.plain_prototype
            && !object.contains_key("toBSON")?)
    }

    fn encode_fields(
        &self,
        fields: impl Iterator<Item = Result<(Value<'js>, Value<'js>)>>,
        int32_fields: Option<Vec<String>>,
        depth: usize,
    ) -> Result<RawBson> {
        let int32_fields: HashSet<_> = int32_fields.into_iter().flatten().collect();
        let mut document = RawDocumentBuf::new();
        for field in fields {
            let (name, value) = field?;
            let name = text(&name)?;
            let value = match value.as_number() {
                Some(value) if int32_fields.contains(&name) => Some(number(value)),
                None if self.omits_undefined => self.encode_defined(value, depth + 1)?,
                _ => self.encode_value(value, depth + 1)?,
            };
            if let Some(value) = value {
                document.append(self.name(name)?, value);
                self.check_size(document.as_bytes().len())?;
            }
        }
        Ok(RawBson::Document(document))
    }

    fn encode_described(&self, parts: &Array<'js>, depth: usize) -> Result<Option<RawBson>> {
        let (first, second): (Value, Value) = (parts.get(1)?, parts.get(2)?);
        Ok(Some(match ElementType::from(parts.get(0)?) {
            Some(ElementType::Double) => RawBson::Double(first.get()?),
            Some(ElementType::EmbeddedDocument) => {
                let entries = first.get::<Vec<Array>>()?.into_iter();
                self.encode_fields(entries.map(|it| Ok((it.get(0)?, it.get(1)?))), None, depth)?
            }
            Some(ElementType::Binary) => RawBson::Binary(Binary {
                bytes: from_hex(&text(&first)?),
                subtype: second.get::<u8>()?.into(),
            }),
            Some(ElementType::ObjectId) => RawBson::ObjectId(self.parse(&first)?),
            Some(ElementType::DateTime) => {
                RawBson::DateTime(DateTime::from_millis(self.parse(&first)?))
            }
            Some(ElementType::RegularExpression) => RawBson::RegularExpression(Regex {
                pattern: self.name(text(&first)?)?,
                options: self.name(text(&second)?)?,
            }),
            Some(ElementType::JavaScriptCode) => RawBson::JavaScriptCode(text(&first)?),
            Some(ElementType::JavaScriptCodeWithScope) => {
                RawBson::JavaScriptCodeWithScope(RawJavaScriptCodeWithScope {
                    code: text(&first)?,
                    scope: self.encode_document(second, depth + 1)?,
                })
            }
            Some(ElementType::Symbol) => RawBson::Symbol(text(&first)?),
            Some(ElementType::Timestamp) => RawBson::Timestamp(Timestamp {
                time: first.get::<f64>()? as u32,
                increment: second.get::<f64>()? as u32,
            }),
            Some(ElementType::Int32) => RawBson::Int32(first.get()?),
            Some(ElementType::Int64) => RawBson::Int64(self.parse(&first)?),
            Some(ElementType::Decimal128) => RawBson::Decimal128(self.parse(&first)?),
            Some(ElementType::MinKey) => RawBson::MinKey,
            Some(ElementType::MaxKey) => RawBson::MaxKey,
            // Type 0 means that `first` is encoded in place of the value, as for the result of
            // `toBSON`.
            _ => return self.encode_value(first, depth + 1),
        }))
    }

    fn decode_value(&self, value: RawBsonRef<'_>, depth: usize) -> Result<Value<'js>> {
        if depth > DEPTH_MAX {
            return Err(self.error("the reply is nested too deeply"));
        }
        let (ctx, kind) = (&self.ctx, value.element_type() as u8);
        match value {
            RawBsonRef::Null => Ok(Value::new_null(ctx.clone())),
            RawBsonRef::Undefined => Ok(Value::new_undefined(ctx.clone())),
            RawBsonRef::Boolean(value) => value.into_js(ctx),
            RawBsonRef::Int32(value) if self.revives_numbers => self.revived((kind, value)),
            RawBsonRef::Double(value) if self.revives_numbers => {
                self.revived((kind, Value::new_float(ctx.clone(), value)))
            }
            RawBsonRef::Int32(value) => value.into_js(ctx),
            RawBsonRef::Double(value) => Ok(Value::new_float(ctx.clone(), value)),
            RawBsonRef::String(value) => value.into_js(ctx),
            RawBsonRef::Document(document) => self.decode_document(document, depth),
            RawBsonRef::Array(items) => {
                let array = Array::new(ctx.clone())?;
                for (index, item) in items.into_iter().enumerate() {
                    let item = item.map_err(|error| self.error(error))?;
                    array.set(index, self.decode_value(item, depth + 1)?)?;
                }
                Ok(array.into_value())
            }
            RawBsonRef::Binary(binary) => {
                let bytes = TypedArray::<u8>::new_copy(ctx.clone(), binary.bytes)?;
                self.revived((kind, bytes, u8::from(binary.subtype)))
            }
            RawBsonRef::ObjectId(id) => self.revived((kind, id.to_hex())),
            RawBsonRef::DateTime(date) => match date.timestamp_millis() {
                // A number is cheaper than a text, but exact only within JavaScript's dates.
                time if time.unsigned_abs() <= DATE_MILLISECONDS_MAX => {
                    self.revived((kind, time as f64))
                }
                time => self.revived((kind, time.to_string())),
            },
            RawBsonRef::RegularExpression(regex) => {
                self.revived((kind, regex.pattern.as_str(), regex.options.as_str()))
            }
            RawBsonRef::JavaScriptCode(text) | RawBsonRef::Symbol(text) => {
                self.revived((kind, text))
            }
            RawBsonRef::JavaScriptCodeWithScope(code) => {
                self.revived((kind, code.code, self.decode_document(code.scope, depth)?))
            }
            RawBsonRef::Timestamp(time) => {
                // Pass doubles, because a `u32` of 2^31 or more would reach JavaScript as a
                // negative number.
                self.revived((kind, f64::from(time.time), f64::from(time.increment)))
            }
            RawBsonRef::Int64(value) => self.revived((kind, value.to_string())),
            RawBsonRef::Decimal128(value) => self.revived((kind, value.to_string())),
            RawBsonRef::MinKey | RawBsonRef::MaxKey => self.revived((kind,)),
            RawBsonRef::DbPointer(_) => {
                // The `bson` crate exposes the fields of this deprecated type only through Extended
                // JSON.
                let pointer = bson::Bson::try_from(value).map_err(|error| self.error(error))?;
                self.revived((kind, pointer.into_relaxed_extjson().to_string()))
            }
        }
    }

    fn decode_document(&self, document: &RawDocument, depth: usize) -> Result<Value<'js>> {
        let object = Object::new(self.ctx.clone())?;
        let (mut is_reference, mut int32_fields) = (false, Vec::new());
        for (index, field) in document.into_iter().enumerate() {
            let (name, value) = field.map_err(|error| self.error(error))?;
            is_reference |= (index == 0 || !self.is_legacy) && name.as_str() == "$ref";
            if self.is_legacy && value.element_type() == ElementType::Int32 {
                int32_fields.push(name.as_str());
            }
            // Define the property instead of assigning it, which would lose a field named
            // `__proto__`.
            let property = Property::from(self.decode_value(value, depth + 1)?);
            object.prop(
                name.as_str(),
                property.writable().enumerable().configurable(),
            )?;
        }
        if !int32_fields.is_empty() {
            object.prop(INT32_FIELDS, int32_fields)?;
        }
        if is_reference {
            return self.revived((ElementType::EmbeddedDocument as u8, object));
        }
        Ok(object.into_value())
    }

    fn revived(&self, parts: impl IntoArgs<'js>) -> Result<Value<'js>> {
        self.revive.call(parts)
    }

    fn parse<T: std::str::FromStr<Err: std::fmt::Display>>(&self, value: &Value<'js>) -> Result<T> {
        text(value)?.parse().map_err(|error| self.error(error))
    }

    fn check_size(&self, bytes: usize) -> Result<()> {
        if bytes > BYTES_MAX {
            return Err(self.error("the document is larger than the maximum size of 16 MiB"));
        }
        Ok(())
    }

    /// Rejects a string that contains U+FFFD if a script had invalid UTF-8, since the character
    /// then probably replaces corrupted text.
    fn intact(&self, text: String) -> Result<String> {
        match &self.invalid_input {
            Some(input) if text.contains(char::REPLACEMENT_CHARACTER) => Err(self.error(format!(
                "a string has invalid characters, because {input} is not UTF-8; convert it to UTF-8"
            ))),
            _ => Ok(text),
        }
    }

    fn name(&self, text: String) -> Result<CString> {
        CString::try_from(self.intact(text)?)
            .map_err(|_| self.error("a field name or pattern contains a null byte"))
    }

    fn error(&self, message: impl std::fmt::Display) -> rquickjs::Error {
        throw(&self.ctx, "BSONError", message)
    }
}

/// Throws an `Error` with this name.
pub(crate) fn throw(ctx: &Ctx<'_>, name: &str, message: impl std::fmt::Display) -> rquickjs::Error {
    let error = Exception::from_message(ctx.clone(), &message.to_string());
    let error = error.and_then(|it| {
        it.prop("name", Property::from(name).writable())
            .map(|()| it)
    });
    error.map_or_else(|failure| failure, Exception::throw)
}

/// A value as a string. An unpaired surrogate becomes U+FFFD.
pub(crate) fn text(value: &Value<'_>) -> Result<String> {
    let string = value.get::<Coerced<rquickjs::String>>()?.0.to_cstring()?;
    let bytes = string.as_bytes();
    if let Ok(text) = std::str::from_utf8(bytes) {
        return Ok(text.to_owned());
    }
    // The engine encodes a surrogate as three bytes, each of which is invalid on its own.
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        if chunk.invalid().first() == Some(&SURROGATE_FIRST_BYTE) {
            text.push(char::REPLACEMENT_CHARACTER);
        }
    }
    Ok(text)
}

/// Decodes the output of JavaScript's `toHex`.
pub(crate) fn from_hex(hex: &str) -> Vec<u8> {
    let digit = |byte: u8| char::from(byte).to_digit(16).unwrap_or(0) as u8;
    let pairs = hex.as_bytes().chunks_exact(2);
    pairs.map(|it| digit(it[0]) << 4 | digit(it[1])).collect()
}

fn number(value: f64) -> RawBson {
    let whole = value as i32;
    // Comparing the bits keeps -0 a double.
    if f64::from(whole).to_bits() == value.to_bits() {
        RawBson::Int32(whole)
    } else {
        RawBson::Double(value)
    }
}
