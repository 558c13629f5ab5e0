//! The encoding of the operations in a [`super::Command::Write`], up to command format 6.

use bson::RawBson;

use super::{Image, Operation, Upsert};
use crate::fields::{DecodeError, Input, Output};

const INSERT: u8 = 1;
const UPDATE: u8 = 2;
const DELETE: u8 = 3;

pub(super) fn encode(output: &mut Output, operation: &Operation) {
    match operation {
        Operation::Insert { document } => {
            output.u8(INSERT);
            output.document(document);
        }
        Operation::Update {
            filter,
            update,
            array_filters,
            candidates,
            multi,
            upsert,
            image,
        } => {
            output.u8(UPDATE);
            output.document(filter);
            encode_update(output, update);
            output.documents(array_filters);
            encode_candidates(output, candidates);
            output.bool(*multi);
            output.optional(upsert.as_ref(), |output, upsert| {
                output.optional(upsert.generated_id.as_ref(), Output::owned_value);
            });
            output.u8(image_byte(*image));
        }
        Operation::Delete {
            filter,
            candidates,
            multi,
            image,
        } => {
            output.u8(DELETE);
            output.document(filter);
            encode_candidates(output, candidates);
            output.bool(*multi);
            output.u8(image_byte(*image));
        }
    }
}

pub(super) fn decode(input: &mut Input<'_>) -> Result<Operation, DecodeError> {
    Ok(match input.u8("operation")? {
        INSERT => Operation::Insert {
            document: input.document("document")?.to_owned(),
        },
        UPDATE => Operation::Update {
            filter: input.document("filter")?.to_owned(),
            update: decode_update(input)?,
            array_filters: input.documents("array filters")?,
            candidates: decode_candidates(input)?,
            multi: input.bool("multi")?,
            upsert: input.optional("upsert", |input| {
                Ok(Upsert {
                    generated_id: input
                        .optional("generated id", |input| input.owned_value("generated id"))?,
                })
            })?,
            image: decode_image(input)?,
        },
        DELETE => Operation::Delete {
            filter: input.document("filter")?.to_owned(),
            candidates: decode_candidates(input)?,
            multi: input.bool("multi")?,
            image: decode_image(input)?,
        },
        value => {
            return Err(DecodeError::UnknownValue {
                field: "operation",
                value,
            });
        }
    })
}

/// A document is written as is; any other value, such as a pipeline, is wrapped in a document.
fn encode_update(output: &mut Output, update: &RawBson) {
    match update {
        RawBson::Document(document) => {
            output.u8(0);
            output.document(document);
        }
        other => {
            output.u8(1);
            output.value(other.as_raw_bson_ref());
        }
    }
}

fn decode_update(input: &mut Input<'_>) -> Result<RawBson, DecodeError> {
    const FIELD: &str = "update";
    match input.u8(FIELD)? {
        0 => Ok(RawBson::Document(input.document(FIELD)?.to_owned())),
        1 => Ok(RawBson::from(input.value(FIELD)?)),
        value => Err(DecodeError::UnknownValue {
            field: FIELD,
            value,
        }),
    }
}

fn encode_candidates(output: &mut Output, candidates: &[RawBson]) {
    output.count(candidates.len());
    for candidate in candidates {
        output.value(candidate.as_raw_bson_ref());
    }
}

fn decode_candidates(input: &mut Input<'_>) -> Result<Vec<RawBson>, DecodeError> {
    let count = input.count(5, "candidates")?;
    (0..count)
        .map(|_| Ok(RawBson::from(input.value("candidate")?)))
        .collect()
}

pub(super) fn image_byte(image: Image) -> u8 {
    match image {
        Image::None => 0,
        Image::Before => 1,
        Image::After => 2,
    }
}

pub(super) fn decode_image(input: &mut Input<'_>) -> Result<Image, DecodeError> {
    match input.u8("image")? {
        0 => Ok(Image::None),
        1 => Ok(Image::Before),
        2 => Ok(Image::After),
        value => Err(DecodeError::UnknownValue {
            field: "image",
            value,
        }),
    }
}
