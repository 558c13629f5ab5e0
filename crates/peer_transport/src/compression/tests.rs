//! Compressed frames round-trip, and corrupt or forged ones are rejected.

use bytes::BytesMut;
use proptest::prelude::*;

use super::*;

const GROUP: GroupId = GroupId(3);

fn compressed(compressor: &mut Compressor, body: &[u8]) -> Frame {
    let mut buffer = Vec::new();
    let size = compressor.encode(&mut buffer, Kind::Messages, GROUP, body);
    let frame = frame::decode(&mut BytesMut::from(&buffer[..]), BODY_BYTES_MAX);
    let frame = frame.expect("valid").expect("complete");
    assert_eq!(size.expect("compresses"), frame.body.len());
    frame
}

fn forged(kind: Kind, announced: usize, data: &[u8]) -> Frame {
    let body = [&[kind as u8][..], &(announced as u32).to_le_bytes(), data];
    Frame {
        kind: Kind::Compressed,
        group: GROUP,
        body: body.concat().into(),
    }
}

fn stream_of(body: &[u8]) -> Bytes {
    let frame = compressed(&mut Compressor::default(), body);
    frame.body.slice(PREFIX_BYTES..)
}

fn expand(frame: Frame) -> Result<Frame, FrameError> {
    Decompressor::default().expand(frame, BODY_BYTES_MAX)
}

#[test]
fn each_frame_of_a_stream_expands_without_the_next() {
    let (mut compressor, mut decompressor) = (Compressor::default(), Decompressor::default());
    let step = EXPANSION_STEP_BYTES;
    // The sizes straddle the buffer's growth steps, Zstandard's block size and the window size.
    for size in [0, 1, step - 1, step, step + 1, 2 * step, 3 << 19, 7] {
        let body: Vec<u8> = (0..size).map(|at| (at % 251 + at / 999) as u8).collect();
        let frame = decompressor.expand(compressed(&mut compressor, &body), size);
        let frame = frame.expect("expands");
        assert_eq!((frame.kind, frame.group), (Kind::Messages, GROUP));
        assert!(frame.body == body, "{size}");
    }
}

#[test]
fn a_size_above_the_limit_is_rejected_before_decoding() {
    let mut decompressor = Decompressor::default();
    let frame = forged(Kind::Messages, 1001, &stream_of(&[7; 1001]));
    let too_long = FrameError::TooLong {
        announced: 1001,
        allowed: 1000,
    };
    assert_eq!(decompressor.expand(frame, 1000), Err(too_long));
    assert!(decompressor.0.is_none());
}

#[test]
fn a_forged_size_does_not_cause_a_large_allocation() {
    for (announced, actual) in [(BODY_BYTES_MAX, 100), (100, 4 << 20), (99, 100), (101, 100)] {
        let (data, mut body) = (stream_of(&vec![7; actual]), Vec::new());
        let outcome = Decompressor::default().decompress(&data, announced, &mut body);
        assert!(outcome.is_err(), "{announced} for {actual}");
        assert!(body.capacity() <= EXPANSION_STEP_BYTES);
    }
}

#[test]
fn a_larger_window_is_rejected() {
    let mut encoder = Encoder::new(LEVEL).expect("memory");
    let window = CParameter::WindowLog(WINDOW_LOG + 1);
    encoder.set_parameter(window).expect("valid");
    let frame = compressed(&mut Compressor(Some(encoder)), b"small");
    let error = expand(frame).expect_err("rejected").to_string();
    assert!(error.contains("too much memory"), "{error}");
}

#[test]
fn truncated_and_nested_frames_are_rejected() {
    let whole = forged(Kind::Messages, 100, &stream_of(&[7; 100]));
    assert!(expand(whole.clone()).is_ok());
    for length in 0..whole.body.len() {
        let body = whole.body.slice(..length);
        assert!(expand(Frame { body, ..whole }).is_err(), "{length}");
    }
    assert!(expand(forged(Kind::Compressed, 100, &stream_of(&[7; 100]))).is_err());
}

#[test]
fn the_largest_bodies_are_left_uncompressed() {
    assert!(Compressor::fits(48 << 20) && !Compressor::fits(BODY_BYTES_MAX));
}

proptest! {
    #[test]
    fn a_corrupt_stream_fails_or_has_the_announced_size(at: prop::sample::Index, bit in 0..8u8) {
        let body: String = (0..100).map(|n| format!("item {} ", n * n)).collect();
        let mut data = stream_of(body.as_bytes()).to_vec();
        *at.get_mut(&mut data) ^= 1 << bit;
        if let Ok(frame) = expand(forged(Kind::Messages, body.len(), &data)) {
            prop_assert_eq!(frame.body.len(), body.len());
        }
    }
}
