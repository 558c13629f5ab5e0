//! OP_COMPRESSED with snappy, zlib or zstd. A decompressed message has the same size limit as an
//! uncompressed one.
//!
//! As in MongoDB, a client may use any of the three without negotiating it, and the `noop`
//! compressor is rejected. A message is decompressed in one call into a buffer of its declared
//! size. That buffer also serves as the decoder's window, so the decoder allocates only its
//! fixed-size tables.

use std::io::Write as _;

use flate2::{Decompress, FlushDecompress, Status};

use super::frame::{self, Compressed, FrameError, HEADER_BYTES, Header};

/// Replies are compressed on the thread that serves the connection, so the zlib and zstd levels
/// favor speed. zlib uses level 2 because level 1 has only fixed Huffman codes, which compress
/// worse.
const ZLIB_LEVEL: u32 = 2;
const ZSTD_LEVEL: i32 = 1;

/// A compression algorithm; the discriminant is its id on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compressor {
    /// Snappy's raw format.
    Snappy = 1,
    /// RFC 1950.
    Zlib = 2,
    /// RFC 8878.
    Zstd = 3,
}

impl Compressor {
    /// Every supported algorithm.
    pub const ALL: [Compressor; 3] = [Self::Snappy, Self::Zlib, Self::Zstd];

    /// The name in `hello` and in connection strings.
    pub fn name(self) -> &'static str {
        match self {
            Self::Snappy => "snappy",
            Self::Zlib => "zlib",
            Self::Zstd => "zstd",
        }
    }

    /// The format's highest ratio of expanded to compressed size.
    pub const fn expansion_max(self) -> usize {
        match self {
            // At best, 3 bytes encode 64.
            Self::Snappy => 22,
            // At best, 2 bits encode 258 bytes.
            Self::Zlib => 1032,
            // At best, 4 bytes encode 128 KiB.
            Self::Zstd => 32_768,
        }
    }

    fn compress(self, content: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Snappy => snap::raw::Encoder::new().compress_vec(content).ok(),
            Self::Zlib => {
                let level = flate2::Compression::new(ZLIB_LEVEL);
                let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), level);
                encoder.write_all(content).ok()?;
                encoder.finish().ok()
            }
            Self::Zstd => zstd::bulk::compress(content, ZSTD_LEVEL).ok(),
        }
    }

    /// Decompresses `data` into `out`, and returns the number of bytes written; `None` if `data` is
    /// corrupt or does not fit.
    fn decompress(self, data: &[u8], out: &mut [u8]) -> Option<usize> {
        match self {
            Self::Snappy => snap::raw::Decoder::new().decompress(data, out).ok(),
            Self::Zlib => {
                let mut decoder = Decompress::new(true);
                let status = decoder.decompress(data, out, FlushDecompress::Finish);
                (status.ok()? == Status::StreamEnd).then(|| decoder.total_out() as usize)
            }
            // Use the bulk API: the streaming decoder would allocate a window of whatever size the
            // sender declares.
            Self::Zstd => zstd::bulk::decompress_to_buffer(data, out).ok(),
        }
    }
}

/// The compressor and uncompressed size that an OP_COMPRESSED declares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Declared {
    /// The algorithm, which the reply uses too.
    pub compressor: Compressor,
    /// The size of the expanded message, header included.
    pub length: usize,
}

/// Reads the compressor and uncompressed size from `start`, the first bytes of a message, so that
/// the caller can reserve memory for it. Rejects a size that no message of `header.length` bytes
/// can expand to.
pub fn declared(header: Header, start: &[u8]) -> Result<Declared, FrameError> {
    let shell = frame::parse_compressed(start)?;
    let compressor = Compressor::ALL
        .into_iter()
        .find(|compressor| *compressor as u8 == shell.compressor)
        .ok_or(FrameError::Compressor(shell.compressor))?;
    let missing_bytes = header.length.saturating_sub(start.len());
    if shell.original_bytes / compressor.expansion_max() > shell.data.len() + missing_bytes {
        return Err(FrameError::Compressed);
    }
    Ok(Declared {
        compressor,
        length: HEADER_BYTES + shell.original_bytes,
    })
}

/// Decompresses `message` into `expanded` as the equivalent uncompressed message, including its
/// header.
pub fn expand(
    header: Header,
    message: &[u8],
    expanded: &mut Vec<u8>,
) -> Result<Header, FrameError> {
    if message.len() < header.length {
        return Err(FrameError::Truncated("compressed data"));
    }
    let Declared { compressor, length } = declared(header, message)?;
    let shell: Compressed<'_> = frame::parse_compressed(message)?;
    expanded.clear();
    expanded.reserve_exact(length);
    frame::write_header(
        expanded,
        length,
        header.request_id,
        0,
        shell.original_opcode,
    );
    expanded.resize(length, 0);
    let written = compressor.decompress(shell.data, &mut expanded[HEADER_BYTES..]);
    if written != Some(shell.original_bytes) {
        return Err(FrameError::Compressed);
    }
    Header::parse(expanded)
}

/// Compresses `message`, an OP_MSG with its header, and appends it to `out` as an OP_COMPRESSED. If
/// compression fails, the message is appended unchanged.
pub fn compress(
    out: &mut Vec<u8>,
    compressor: Compressor,
    message: &[u8],
    request_id: i32,
    response_to: i32,
) {
    let content = &message[HEADER_BYTES..];
    let Some(data) = compressor.compress(content) else {
        out.extend_from_slice(message);
        return;
    };
    let original = i32::try_from(content.len()).expect("replies are bounded far below 2 GiB");
    let length = HEADER_BYTES + 9 + data.len();
    frame::write_header(out, length, request_id, response_to, frame::OP_COMPRESSED);
    out.extend_from_slice(&frame::OP_MSG.to_le_bytes());
    out.extend_from_slice(&original.to_le_bytes());
    out.push(compressor as u8);
    out.extend_from_slice(&data);
}

#[cfg(test)]
mod tests;
