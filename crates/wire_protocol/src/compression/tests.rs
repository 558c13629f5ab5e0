use super::*;

fn wrap(compressor: u8, declared_bytes: usize, data: &[u8]) -> Vec<u8> {
    let mut message = Vec::new();
    let length = HEADER_BYTES + 9 + data.len();
    frame::write_header(&mut message, length, 1, 0, frame::OP_COMPRESSED);
    message.extend_from_slice(&frame::OP_MSG.to_le_bytes());
    message.extend_from_slice(&(declared_bytes as i32).to_le_bytes());
    message.push(compressor);
    message.extend_from_slice(data);
    message
}

/// Runs `expand`, and returns its result and its output buffer.
fn expanded(message: &[u8]) -> (Result<Header, FrameError>, Vec<u8>) {
    let mut buffer = Vec::new();
    let header = Header::parse(message).expect("a valid header");
    (expand(header, message, &mut buffer), buffer)
}

#[test]
fn a_compressed_message_expands_to_itself() {
    let ping = b"\x0f\x00\x00\x00\x10ping\x00\x01\x00\x00\x00\x00".to_vec();
    // A body of zeros comes close to each format's highest compression ratio.
    for body in [ping, vec![0; 1 << 20]] {
        for compressor in Compressor::ALL {
            let (mut plain, mut message) = (Vec::new(), Vec::new());
            frame::write_message(&mut plain, 5, 0, 0, &body);
            compress(&mut message, compressor, &plain, 5, 0);
            let header = Header::parse(&message).expect("a valid header");
            let length = plain.len();
            let found = declared(header, &message[..HEADER_BYTES + 9]);
            assert_eq!(found, Ok(Declared { compressor, length }));
            let (inner, buffer) = expanded(&message);
            assert_eq!(inner.map(|inner| inner.opcode), Ok(frame::OP_MSG));
            assert!(buffer == plain && buffer.capacity() == length);
        }
    }
}

#[test]
fn an_impossible_expansion_allocates_nothing() {
    for compressor in Compressor::ALL {
        let declared_bytes = 11 * compressor.expansion_max();
        let (outcome, buffer) = expanded(&wrap(compressor as u8, declared_bytes, &[0; 10]));
        assert_eq!(outcome, Err(FrameError::Compressed));
        assert_eq!(buffer.capacity(), 0);
    }
}

#[test]
fn data_that_expands_to_another_size_is_rejected() {
    for compressor in Compressor::ALL {
        for (declared_bytes, actual) in [(99, 100), (101, 100), (0, 100), (100, 1 << 20)] {
            let data = compressor.compress(&vec![0; actual]).expect("compresses");
            let (outcome, buffer) = expanded(&wrap(compressor as u8, declared_bytes, &data));
            assert_eq!(outcome, Err(FrameError::Compressed), "{compressor:?}");
            assert_eq!(buffer.capacity(), HEADER_BYTES + declared_bytes);
        }
    }
}

#[test]
fn truncated_data_is_rejected() {
    for compressor in Compressor::ALL {
        let data = compressor.compress(&[7; 100]).expect("compresses");
        for length in 0..data.len() {
            let (outcome, _) = expanded(&wrap(compressor as u8, 100, &data[..length]));
            assert_eq!(outcome, Err(FrameError::Compressed), "{compressor:?}");
        }
    }
}

#[test]
fn noop_and_unknown_compressors_are_rejected() {
    for id in [0, 4, 255] {
        let (outcome, _) = expanded(&wrap(id, 10, &[0; 10]));
        assert_eq!(outcome, Err(FrameError::Compressor(id)));
    }
}

/// The frame declares a window of 1 GiB. The streaming decoder, which would allocate that window,
/// rejects it as too large, so success shows that `expand` allocates no window.
#[test]
fn a_zstd_window_of_one_gib_is_not_allocated() {
    let magic = [0x28, 0xb5, 0x2f, 0xfd];
    let no_size_and_window_log_30 = [0, 20 << 3];
    let last_block_of_ten_sevens = [(10 << 3) | 0b011, 0, 0, 7];
    let data = [
        &magic[..],
        &no_size_and_window_log_30,
        &last_block_of_ten_sevens,
    ]
    .concat();
    assert!(zstd::decode_all(&data[..]).is_err());
    let (outcome, buffer) = expanded(&wrap(Compressor::Zstd as u8, 10, &data));
    assert!(outcome.is_ok());
    assert_eq!(buffer[HEADER_BYTES..], [7; 10]);
}
