//! Ranks the ideographs for the collations `big5han` and `gb2312han`.

use std::ops::RangeInclusive;

use encoding_rs::{BIG5, Encoding, GBK};

const UNIFIED: RangeInclusive<char> = '\u{4e00}'..='\u{9fff}';
const EXTENSION_A: RangeInclusive<char> = '\u{3400}'..='\u{4dbf}';

/// For each code point from U+3400 on, its rank from 1 in two little-endian bytes, or 0. The
/// ideographs with these `codes` come first, then the other ones of the Basic Multilingual Plane.
fn ranks(encoding: &'static Encoding, codes: impl Iterator<Item = u16>) -> Vec<u8> {
    let decoded = codes.filter_map(|code| {
        let (mut decoder, mut text) = (encoding.new_decoder_without_bom_handling(), [0; 4]);
        // An invalid code gives U+FFFD.
        let _ = decoder.decode_to_utf16(&code.to_be_bytes(), &mut text, true);
        char::from_u32(text[0].into()).filter(|it| UNIFIED.contains(it))
    });
    let place = |ideograph: char| ideograph as usize - *EXTENSION_A.start() as usize;
    let (mut ranks, mut count) = (vec![0_u16; place(*UNIFIED.end()) + 1], 0);
    for ideograph in decoded.chain(UNIFIED).chain(EXTENSION_A) {
        if let rank @ 0 = &mut ranks[place(ideograph)] {
            count += 1;
            *rank = count;
        }
    }
    ranks.into_iter().flat_map(u16::to_le_bytes).collect()
}

pub fn in_big5() -> Vec<u8> {
    let codes = [0xa259..=0xa261, 0xa440..=0xc67e, 0xc940..=0xf9d5];
    ranks(BIG5, codes.into_iter().flatten())
}

pub fn in_gb2312() -> Vec<u8> {
    ranks(GBK, (0xb0a1..=0xf7fe).filter(|code| code & 0xff > 0xa0))
}
