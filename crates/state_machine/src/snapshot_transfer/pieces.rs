//! Sends a chunk that fits neither a peer frame nor a reply as several pieces. A chunk holds whole
//! entries, and a catalog record can be many times larger than a document.
//!
//! Pieces have no header and are never stored. All but the last are [`PIECE_BYTES`] long, which is
//! more than any release without pieces accepts as a chunk.

use std::borrow::Cow;

use super::chunk::chunk_bytes;

/// The largest chunk that is sent whole.
pub const PIECE_BYTES: usize = 32 << 20;

/// The pieces of an item of an [`super::Export`], in order.
pub fn into_pieces<E>(chunk: Result<Vec<u8>, E>) -> Vec<Result<Vec<u8>, E>> {
    match chunk {
        Ok(chunk) if chunk.len() > PIECE_BYTES => chunk
            .chunks(PIECE_BYTES)
            .map(|it| Ok(it.to_vec()))
            .collect(),
        whole => vec![whole],
    }
}

/// Reassembles the chunks of one stream.
#[derive(Default)]
pub struct PieceJoiner {
    received: Vec<u8>,
}

impl PieceJoiner {
    /// Returns the chunk that `piece` completes, if any. The chunk is not validated.
    pub fn push<'p>(&mut self, piece: &'p [u8]) -> Option<Cow<'p, [u8]>> {
        let is_last = piece.len() != PIECE_BYTES;
        if is_last && self.received.is_empty() {
            return Some(piece.into());
        }
        self.received.extend_from_slice(piece);
        let announced = self.received.first_chunk().and_then(chunk_bytes);
        let is_whole = is_last || announced.is_none_or(|bytes| bytes <= self.received.len());
        is_whole.then(|| std::mem::take(&mut self.received).into())
    }
}

#[cfg(test)]
mod tests {
    use super::super::chunk::{CHUNK_HEADER_BYTES, VERSION};
    use super::*;

    #[test]
    fn a_chunk_is_complete_after_its_last_piece() {
        let mut joiner = PieceJoiner::default();
        for bytes in [PIECE_BYTES, PIECE_BYTES + 1, 2 * PIECE_BYTES, 100] {
            let mut chunk = vec![VERSION; bytes];
            chunk[4..8].copy_from_slice(&((bytes - CHUNK_HEADER_BYTES) as u32).to_le_bytes());
            let pieces = into_pieces::<()>(Ok(chunk.clone()));
            assert_eq!(pieces.len(), bytes.div_ceil(PIECE_BYTES));
            let joined = pieces.iter().flatten().filter_map(|it| joiner.push(it));
            assert!(joined.eq([&chunk[..]]), "{bytes} bytes");
        }
    }
}
