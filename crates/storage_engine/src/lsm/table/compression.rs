//! Compression of data blocks.
//!
//! A block of 4 KiB is too short for Zstandard to learn its field names and statistics, so a table
//! that is large enough has a dictionary, which is trained on its first blocks.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;

use zstd::zstd_safe::{self, CCtx, CDict, DCtx, DDict};

use crate::Slice;
use crate::files::corrupt;

/// The amount of block data on which a dictionary is trained. A smaller table has no dictionary.
pub(super) const TRAINING_BYTES: usize = 1 << 20;
const DICTIONARY_BYTES: usize = 24 << 10;
/// The maximum size of one training sample, so that a large value cannot dominate the dictionary.
const SAMPLE_BYTES_MAX: usize = 8 << 10;
/// Of many blocks, about this number is sampled. Four times as many take four times as long, and gain
/// nothing.
const SAMPLES: usize = 48;
const ZSTD_LEVEL: i32 = 3;
/// A level without entropy coding of literals, which is a third faster and as good for numeric keys.
const ZSTD_FAST_LEVEL: i32 = -1;
/// It is used unless it enlarges the samples by more than their size divided by this.
const FAST_LOSS_DIVISOR: usize = 32;
/// Compression must save at least the plain size divided by this.
const SAVING_DIVISOR: usize = 16;
/// The number of values by which [`are_compressible`] judges, and the bytes that it takes of each.
const PROBES: usize = 8;
const PROBE_BYTES: usize = 64 << 10;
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

pub(super) fn saves_little(plain_bytes: usize, stored_bytes: usize) -> bool {
    stored_bytes > plain_bytes - plain_bytes / SAVING_DIVISOR
}

/// Whether compression is worthwhile for any in a sample of these large values.
pub(crate) fn are_compressible(values: &[&[u8]]) -> bool {
    let mut compressor = Compressor::default();
    values
        .iter()
        .step_by(1 + values.len() / PROBES)
        .any(|value| {
            let plain = &value[..value.len().min(PROBE_BYTES)];
            !saves_little(plain.len(), compressor.compress(Codec::Zstd, plain).1.len())
        })
}

/// Compresses the blocks of one table.
#[derive(Default)]
pub(super) struct Compressor {
    context: Option<CCtx<'static>>,
    dictionary: Option<Arc<CDict<'static>>>,
    output: Vec<u8>,
}

impl Compressor {
    /// Trains and returns the dictionary for all later blocks; `None` if training fails.
    pub fn train<'a>(&mut self, blocks: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
        let all = Vec::from_iter(blocks.map(|it| &it[..it.len().min(SAMPLE_BYTES_MAX)]));
        let step = (all.len() / SAMPLES).max(1);
        let samples = Vec::from_iter(all.iter().copied().step_by(step));
        let lengths: Vec<usize> = samples.iter().map(|sample| sample.len()).collect();
        let mut bytes = Vec::with_capacity(DICTIONARY_BYTES);
        zstd_safe::train_from_buffer(&mut bytes, &samples.concat(), &lengths).ok()?;
        let mut try_level = |level| {
            self.dictionary = Some(Arc::new(CDict::try_create(&bytes, level)?));
            let others = all.iter().skip(1).step_by(2 * step);
            let size: usize = others
                .map(|it| self.compress(Codec::Zstd, it).1.len())
                .sum();
            Some((size, self.dictionary.take()))
        };
        let (fast, strong) = (try_level(ZSTD_FAST_LEVEL)?, try_level(ZSTD_LEVEL)?);
        // Only the start of a larger block was sampled.
        let is_fast = fast.0 <= strong.0 + strong.0 / FAST_LOSS_DIVISOR
            && all.iter().all(|it| it.len() < SAMPLE_BYTES_MAX);
        self.dictionary = if is_fast { fast.1 } else { strong.1 };
        Some(bytes)
    }

    /// A compressor with the same output, for another thread.
    pub fn fork(&self) -> Self {
        Self {
            dictionary: self.dictionary.clone(),
            ..Self::default()
        }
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
