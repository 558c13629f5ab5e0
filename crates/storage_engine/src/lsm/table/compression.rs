//! Compression of data blocks.
//!
//! A block of 4 KiB is too short for Zstandard to learn its field names and statistics, so a table
//! that is large enough has a dictionary, which is trained on its first blocks.

use std::cell::RefCell;
use std::io;

use zstd::zstd_safe::{self, CCtx, CDict, DCtx, DDict};

use crate::Slice;
use crate::files::corrupt;

/// The amount of block data on which a dictionary is trained. A smaller table has no dictionary.
pub(super) const TRAINING_BYTES: usize = 1 << 20;
const DICTIONARY_BYTES: usize = 24 << 10;
/// The maximum size of one training sample, so that a large value cannot dominate the dictionary.
const SAMPLE_BYTES_MAX: usize = 8 << 10;
const ZSTD_LEVEL: i32 = 3;
/// Larger blocks are not compressed with Zstandard, which bounds what a corrupt length can allocate.
const ZSTD_PLAIN_BYTES_MAX: usize = 64 << 20;
const LZ4_RATIO_MAX: usize = 255;

/// A compression algorithm. The discriminants are stored in the files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Codec {
    #[default]
    None = 0,
    Lz4 = 1,
    Zstd = 2,
}

impl Codec {
    pub(super) fn from_byte(byte: u8) -> Option<Self> {
        [Self::None, Self::Lz4, Self::Zstd]
            .get(usize::from(byte))
            .copied()
    }
}

/// A dictionary that is prepared for decompression.
pub(super) struct Dictionary(DDict<'static>);

impl Dictionary {
    pub fn new(bytes: &[u8]) -> io::Result<Self> {
        let prepared = DDict::try_create(bytes).map(Self);
        prepared.ok_or_else(|| corrupt("an invalid compression dictionary"))
    }

    pub fn memory_bytes(&self) -> usize {
        self.0.sizeof()
    }
}

thread_local! {
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

pub(super) fn decompress(
    codec: Codec,
    payload: &[u8],
    plain_bytes: usize,
    dictionary: Option<&Dictionary>,
) -> io::Result<Slice> {
    let plain_bytes_max = match codec {
        Codec::None => return Ok(payload.into()),
        Codec::Lz4 => payload.len() * LZ4_RATIO_MAX,
        Codec::Zstd => match zstd_safe::get_frame_content_size(payload) {
            Ok(Some(declared)) => declared.min(ZSTD_PLAIN_BYTES_MAX as u64) as usize,
            _ => 0,
        },
    };
    let invalid = || corrupt("a block that cannot be decompressed");
    if plain_bytes > plain_bytes_max {
        return Err(invalid());
    }
    Slice::build(plain_bytes, |plain| {
        let written = match (codec, dictionary) {
            (Codec::Zstd, Some(Dictionary(dictionary))) => DECOMPRESSOR
                .with_borrow_mut(|it| it.decompress_using_ddict(plain, payload, dictionary).ok()),
            (Codec::Zstd, None) => {
                DECOMPRESSOR.with_borrow_mut(|it| it.decompress(plain, payload).ok())
            }
            _ => lz4_flex::block::decompress_into(payload, plain).ok(),
        };
        (written == Some(plain_bytes))
            .then_some(())
            .ok_or_else(invalid)
    })
}

/// Compresses the blocks of one table.
#[derive(Default)]
pub(super) struct Compressor {
    context: Option<CCtx<'static>>,
    dictionary: Option<CDict<'static>>,
    output: Vec<u8>,
}

impl Compressor {
    /// Trains and returns the dictionary for all later blocks; `None` if training fails.
    pub fn train<'a>(&mut self, blocks: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
        let samples: Vec<&[u8]> = blocks
            .map(|it| &it[..it.len().min(SAMPLE_BYTES_MAX)])
            .collect();
        let lengths: Vec<usize> = samples.iter().map(|sample| sample.len()).collect();
        let mut bytes = Vec::with_capacity(DICTIONARY_BYTES);
        zstd_safe::train_from_buffer(&mut bytes, &samples.concat(), &lengths).ok()?;
        self.dictionary = Some(CDict::try_create(&bytes, ZSTD_LEVEL)?);
        Some(bytes)
    }

    /// Returns the codec that was used and the payload. Falls back to [`Codec::None`] if Zstandard
    /// fails or the block is too large for it.
    pub fn compress<'a>(&'a mut self, codec: Codec, plain: &'a [u8]) -> (Codec, &'a [u8]) {
        let bound = match codec {
            Codec::Lz4 => lz4_flex::block::get_maximum_output_size(plain.len()),
            Codec::Zstd if plain.len() <= ZSTD_PLAIN_BYTES_MAX => {
                zstd_safe::compress_bound(plain.len())
            }
            _ => return (Codec::None, plain),
        };
        if self.output.len() < bound {
            self.output.resize(bound, 0);
        }
        let output = &mut self.output[..];
        let written = if codec == Codec::Lz4 {
            let written = lz4_flex::block::compress_into(plain, output);
            Ok(written.expect("the output has the maximum size"))
        } else {
            let context = self.context.get_or_insert_with(CCtx::create);
            match &self.dictionary {
                Some(dictionary) => context.compress_using_cdict(output, plain, dictionary),
                None => context.compress(output, plain, ZSTD_LEVEL),
            }
        };
        written.map_or((Codec::None, plain), |length| {
            (codec, &self.output[..length])
        })
    }
}
