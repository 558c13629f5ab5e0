//! `sort`, `searchAfter` and `searchBefore`.
//!
//! A hit's *sort key* is a byte string that orders it among all hits. A sequence token is that key
//! in base64, after a checksum that ties it to the sort specification.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bson::RawBsonRef;

use crate::syntax::{Options, Result, Setting};

/// MongoDB's limit for the keys of a sort.
const SORT_FIELDS_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct Order {
    pub fields: Vec<SortField>,
    /// The sort key that the hits must follow, or precede if `is_reversed`.
    pub start: Option<Vec<u8>>,
    /// True for `searchBefore`, which returns hits in reverse order, starting next to the token.
    pub is_reversed: bool,
}

#[derive(Debug)]
pub(crate) struct SortField {
    /// The field to sort by; `None` to sort by score.
    pub path: Option<String>,
    pub descends: bool,
    pub missing_is_highest: bool,
}

impl Order {
    pub(super) fn read(options: &mut Options<'_>) -> Result<Order> {
        let by_score = SortField {
            path: None,
            descends: true,
            missing_is_highest: false,
        };
        let fields = options
            .optional("sort", sort_fields)?
            .unwrap_or(vec![by_score]);
        let mut order = Order {
            fields,
            start: None,
            is_reversed: false,
        };
        let token = match (options.get("searchAfter"), options.get("searchBefore")) {
            (None, None) => return Ok(order),
            (Some(token), None) => token,
            (None, Some(token)) => {
                order.is_reversed = true;
                token
            }
            _ => return Err(options.error("cannot have both \"searchAfter\" and \"searchBefore\"")),
        };
        let bytes = STANDARD.decode(token.string()?).unwrap_or_default();
        match bytes.split_first_chunk() {
            Some((checksum, key)) if *checksum == order.checksum(key) => {
                order.start = Some(key.to_vec())
            }
            _ => return Err(token.error("is not a sequence token of a search with this sort")),
        }
        Ok(order)
    }

    pub fn leads_with_best_score(&self) -> bool {
        !self.is_reversed && self.fields[0].path.is_none() && self.fields[0].descends
    }

    pub fn token(&self, sort_key: &[u8]) -> String {
        STANDARD.encode([&self.checksum(sort_key), sort_key].concat())
    }

    /// An FNV-1a checksum of the sort specification and the sort key. It only has to detect
    /// mistakes: a forged token merely selects another starting position.
    fn checksum(&self, sort_key: &[u8]) -> [u8; 4] {
        let specification = self.fields.iter().flat_map(|field| {
            let flags = [
                0,
                field.path.is_some().into(),
                field.descends.into(),
                field.missing_is_highest.into(),
            ];
            field
                .path
                .as_deref()
                .unwrap_or_default()
                .bytes()
                .chain(flags)
        });
        let bytes = specification.chain(sort_key.iter().copied());
        let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        bytes.fold(0x811c_9dc5, step).to_be_bytes()
    }
}

fn sort_fields(sort: &Setting<'_>) -> Result<Vec<SortField>> {
    let entries = sort.entries()?.take(SORT_FIELDS_MAX + 1);
    let fields: Vec<_> = entries
        .map(|(path, it)| sort_field(path, &it))
        .collect::<Result<_>>()?;
    if !(1..=SORT_FIELDS_MAX).contains(&fields.len()) {
        return Err(sort.error(format_args!("must have 1 to {SORT_FIELDS_MAX} fields")));
    }
    Ok(fields)
}

fn sort_field(path: &str, setting: &Setting<'_>) -> Result<SortField> {
    let descends = |direction: &Setting<'_>| match direction.number() {
        Ok(1.0) => Ok(false),
        Ok(-1.0) => Ok(true),
        _ => Err(direction.error("must be 1 or -1")),
    };
    let path = Some(path.to_owned());
    let RawBsonRef::Document(_) = setting.value else {
        return Ok(SortField {
            path,
            descends: descends(setting)?,
            missing_is_highest: false,
        });
    };
    setting.options(|options| {
        if options
            .optional("$meta", |it| it.choice(&[("searchScore", ())]))?
            .is_some()
        {
            let descends = options.optional("order", descends)?.unwrap_or(true);
            return Ok(SortField {
                path: None,
                descends,
                missing_is_highest: false,
            });
        }
        Ok(SortField {
            path,
            descends: descends(&options.required("order")?)?,
            missing_is_highest: options
                .choice("noData", &[("lowest", false), ("highest", true)])?,
        })
    })
}
