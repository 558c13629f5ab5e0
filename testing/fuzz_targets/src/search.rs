//! The segments of search indexes, read from memory, where no checksum shields the decoders.

use search_segments::{Builder, Detail, Layout, Part, Segment, ValueRange, merge};

/// A removal allocates a bit for each row that the footer claims.
const ROWS_MAX: u32 = 1 << 20;

pub(crate) fn segment(data: &[u8]) -> bool {
    let segment = Segment::in_memory(data.to_vec()).ok();
    let Some(mut part) = segment.filter(|it| it.rows() <= ROWS_MAX).map(Part::new) else {
        return false;
    };
    if let Some(document) = part.find(b"7") {
        part.remove(&document);
    }
    let segment = part.segment();
    for field in ["text", "value"].iter().filter_map(|it| segment.field(it)) {
        part.totals(&field);
        let check = |number| assert!(number < segment.rows());
        let ranges = [ValueRange::only(b"3".to_vec())];
        let _ = (field.column()).select(0..segment.rows(), &ranges, |_| Ok::<_, ()>(()), check);
        if let Some(mut cursor) = field.postings(b"all").map(|it| it.cursor())
            && let Some(number) = cursor.seek(130)
        {
            check(number);
            cursor.read_positions(&mut Vec::new());
        }
    }
    let mut polls = 0..100;
    merge(&[part], &mut std::io::sink(), &mut || {
        polls.next().is_none()
    })
    .is_ok()
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let segment = |count: u32| {
        let (mut builder, mut bytes) = (Builder::default(), Vec::new());
        for number in 0..count {
            let word = (number % 9).to_string();
            let text = builder.field("text", Layout::Terms(Detail::Positions));
            builder.add_term(text, b"all", 0);
            builder.add_term(text, word.as_bytes(), number);
            let value = builder.field("value", Layout::Values);
            builder.add_value(value, word.as_bytes());
            builder.end_document(number.to_string().as_bytes(), 0);
        }
        builder.finish(&mut bytes).expect("it is in memory");
        bytes
    };
    [9, 300].map(segment).to_vec()
}
