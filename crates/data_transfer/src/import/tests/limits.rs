//! Oversized input is rejected when it reaches a limit, however much of it follows.

use std::io::{BufReader, Read};

use super::*;
use crate::import::csv_source::CsvSource;

/// A reader that yields `start`, and then repeats `filler` forever.
fn endless(start: &'static str, filler: &str) -> impl io::BufRead {
    struct Cycle(Vec<u8>, usize);
    impl Read for Cycle {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let count = (&self.0[self.1..]).read(buffer)?;
            self.1 = (self.1 + count) % self.0.len();
            Ok(count)
        }
    }
    BufReader::new(
        start
            .as_bytes()
            .chain(Cycle(filler.repeat(4096).into_bytes(), 0)),
    )
}

fn assert_reason<T: std::fmt::Debug>(result: Result<T, SourceError>, words: &str) {
    let is_expected = matches!(&result, Err(SourceError::Input(it)) if it.contains(words));
    assert!(is_expected, "{words:?} is not in {result:?}");
}

#[test]
fn an_endless_json_document_is_rejected() {
    for (start, filler) in [("[{},\n{\"a\":[", "{\"b\":1},"), ("{}\n{\"a\":\"", "x")] {
        let checked = document_size::check(&mut endless(start, filler));
        assert_reason(checked, "starts on line 2 exceeds the limit of 16 MiB");
    }
}

#[test]
fn an_endless_record_is_rejected() {
    let args = args(&[]);
    for (start, filler, words) in [
        (
            "a,b\n1,\"",
            "x\n",
            "line 2, column 3: the quoted value is unterminated",
        ),
        ("a,b\n", ",", "line 2 has more than 1000000 values"),
    ] {
        let mut source = CsvSource::new(&args, false).expect("no field file");
        let read = source.read(&mut endless(start, filler), &mut |_| Ok(()));
        assert_reason(read, words);
    }
}

#[test]
fn a_column_name_nests_no_deeper_than_a_document() {
    let text = |depth| format!("{}\n1\n", vec!["a"; depth].join("."));
    assert_eq!(documents("x.csv", text(179).as_bytes(), &[]).len(), 1);
    refused(
        "x.csv",
        text(100_000).as_bytes(),
        &[],
        &["the limit is 179"],
    );
}
