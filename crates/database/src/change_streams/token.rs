//! Resume tokens: a cluster time and a position in the log. They are identical on every member, and
//! sort in log order when compared as strings.

use bson::raw::{RawBsonRef, RawDocument};
use bson::{RawDocumentBuf, Timestamp, rawdoc};
use state_machine::{is_wall_time, timestamp_of};

use crate::{Error, ErrorKind};

/// The version of the token format, which is the hexadecimal encoding of
/// `version u8 · index u64 BE · event u32 BE · fragment u8 · kind u8 · cluster 16 bytes`.
const VERSION: u8 = 1;
const BYTES: usize = 31;
/// A token with a wall-clock time has the prefix `0x82 · seconds u32 BE · increment u32 BE`.
/// MongoDB's tokens begin the same way, and connectors decode that prefix.
const TIME_MARKER: u8 = 0x82;
const TIME_BYTES: usize = 9;

/// The position up to which a client has received all events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub index: u64,
    /// The event's number within the log entry at `index`; [`Position::ALL`] for all of its events.
    pub event: u32,
    /// The number of delivered fragments if that event was split; [`Position::WHOLE`] for the
    /// complete event.
    pub fragment: u8,
}

impl Position {
    pub(super) const ALL: u32 = u32::MAX;
    pub(super) const WHOLE: u8 = u8::MAX;

    /// The position after all events of the log entry at `index`.
    pub(super) fn after(index: u64) -> Position {
        Position::after_event(index, Position::ALL)
    }

    /// The position after one event of the log entry at `index`.
    pub(super) fn after_event(index: u64, event: u32) -> Position {
        Position {
            index,
            event,
            fragment: Position::WHOLE,
        }
    }

    /// The index of the last fully delivered entry. The next one may be partly delivered.
    pub(super) fn entry_before(&self) -> u64 {
        match self.event {
            Position::ALL => self.index,
            _ => self.index.saturating_sub(1),
        }
    }

    /// The number of delivered fragments of the event that ends at `end`.
    pub(super) fn fragments_of(&self, end: Position) -> u8 {
        let is_within = self.fragment != Position::WHOLE;
        match is_within && (self.index, self.event) == (end.index, end.event) {
            true => self.fragment,
            false => 0,
        }
    }
}

/// A decoded resume token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Token {
    pub cluster_id: [u8; 16],
    /// The cluster time at `position`: events up to `position` are at or before this time, and the
    /// events that the stream has yet to deliver are at or after it.
    pub time: Timestamp,
    pub position: Position,
    /// Whether this is the token of an `invalidate` event.
    pub is_invalidation: bool,
}

impl Token {
    pub(super) fn document(&self) -> RawDocumentBuf {
        let mut all = [0; TIME_BYTES + BYTES];
        all[0] = TIME_MARKER;
        all[1..5].copy_from_slice(&self.time.time.to_be_bytes());
        all[5..9].copy_from_slice(&self.time.increment.to_be_bytes());
        let bytes = &mut all[TIME_BYTES..];
        bytes[0] = VERSION;
        bytes[1..9].copy_from_slice(&self.position.index.to_be_bytes());
        bytes[9..13].copy_from_slice(&self.position.event.to_be_bytes());
        bytes[13] = self.position.fragment;
        bytes[14] = u8::from(self.is_invalidation);
        bytes[15..].copy_from_slice(&self.cluster_id);
        let start = if is_wall_time(self.time) {
            0
        } else {
            TIME_BYTES
        };
        rawdoc! { "_data": node::hex(&all[start..]) }
    }

    pub(super) fn parse(document: &RawDocument) -> Result<Token, Error> {
        let data = match document.get("_data")? {
            Some(RawBsonRef::String(data)) => hex::decode(data).ok(),
            _ => None,
        };
        let (time, rest) = match data.as_deref().unwrap_or_default() {
            &[TIME_MARKER, a, b, c, d, e, f, g, h, ref rest @ ..] => {
                let time = u32::from_be_bytes([a, b, c, d]);
                let increment = u32::from_be_bytes([e, f, g, h]);
                (Some(Timestamp { time, increment }), rest)
            }
            rest => (None, rest),
        };
        let bytes: Option<[u8; BYTES]> = rest.try_into().ok();
        let Some(bytes) = bytes.filter(|bytes| bytes[0] == VERSION) else {
            return Err(ErrorKind::InvalidResumeToken(
                "invalid resume token: it was not issued by this cluster",
            )
            .into());
        };
        let part = |from: usize, to: usize| &bytes[from..to];
        let index = u64::from_be_bytes(part(1, 9).try_into().expect("8 bytes"));
        Ok(Token {
            time: time.unwrap_or(timestamp_of(0)),
            position: Position {
                index,
                event: u32::from_be_bytes(part(9, 13).try_into().expect("4 bytes")),
                fragment: bytes[13],
            },
            is_invalidation: bytes[14] != 0,
            cluster_id: part(15, BYTES).try_into().expect("16 bytes"),
        })
    }
}

/// The log index in a resume token, for tests that compare events with the log.
pub fn log_index_of(token: &RawDocument) -> Option<u64> {
    Some(Token::parse(token).ok()?.position.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(index: u64, event: u32, fragment: u8) -> Token {
        Token {
            cluster_id: [3; 16],
            time: timestamp_of(0),
            position: Position {
                index,
                event,
                fragment,
            },
            is_invalidation: false,
        }
    }

    #[test]
    fn tokens_round_trip_and_sort_in_log_order() {
        let tokens = [
            token(1, 0, 1),
            token(1, 0, Position::WHOLE),
            token(1, 7, Position::WHOLE),
            token(1, Position::ALL, Position::WHOLE),
            token(256, 0, 2),
            Token {
                time: Timestamp {
                    time: 0x6b2f_2242,
                    increment: 3,
                },
                ..token(257, 0, Position::WHOLE)
            },
        ];
        let documents = tokens.map(|token| token.document());
        for (token, document) in tokens.iter().zip(&documents) {
            assert_eq!(Token::parse(document).expect("its own"), *token);
        }
        let data = documents
            .each_ref()
            .map(|document| document.get_str("_data").expect("text"));
        assert!(data.is_sorted());
        assert!(data[4].starts_with("010000000000000100000000000200"));
        assert!(data[5].starts_with("826b2f224200000003"));
    }

    #[test]
    fn a_malformed_resume_token_is_rejected() {
        for document in [
            rawdoc! {},
            rawdoc! {"_data": 5},
            rawdoc! {"_data": "zz"},
            rawdoc! {"_data": "8265"},
        ] {
            let failure = Token::parse(&document).expect_err("it is none");
            assert!(matches!(failure.kind(), ErrorKind::InvalidResumeToken(_)));
        }
    }
}
