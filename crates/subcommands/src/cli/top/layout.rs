//! Styled text, and tables and pages that are truncated to fit the terminal.
//!
//! Names are untrusted input, so control and bidirectional formatting characters are shown as dots.

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// Columns and rows of a terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Size {
    pub width: usize,
    pub height: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Plain,
    Quiet,
    Strong,
    Good,
    Bad,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Piece {
    pub text: String,
    pub style: Style,
}

/// A sequence of styled pieces.
pub(super) type Line = Vec<Piece>;

pub(super) fn piece(text: impl AsRef<str>, style: Style) -> Piece {
    let harmless = text.as_ref().chars().map(|letter| match letter {
        '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => '·',
        letter if letter.is_control() => '·',
        letter => letter,
    });
    Piece {
        text: harmless.collect(),
        style,
    }
}

/// A column of a table.
pub(super) struct Column {
    pub head: &'static str,
    pub cells: Vec<Piece>,
    pub is_number: bool,
    /// The order in which columns are dropped in a narrow terminal, highest value first. A column
    /// with 0 is never dropped, only truncated.
    pub spare: u8,
}

impl Column {
    pub(super) fn new(head: &'static str, spare: u8, cells: Vec<Piece>) -> Self {
        Column {
            head,
            cells,
            is_number: false,
            spare,
        }
    }

    pub(super) fn numbers(head: &'static str, spare: u8, cells: Vec<Piece>) -> Self {
        Column {
            is_number: true,
            ..Column::new(head, spare, cells)
        }
    }

    fn width(&self) -> usize {
        let cells = self.cells.iter().map(|cell| cell.text.width());
        cells.chain([self.head.width()]).max().unwrap_or(0)
    }
}

const GAP: usize = 2;

/// The header and one line per row, no wider than `width`.
pub(super) fn table(mut columns: Vec<Column>, width: usize) -> Vec<Line> {
    let needed = |columns: &[Column]| {
        columns
            .iter()
            .map(|column| column.width() + GAP)
            .sum::<usize>()
            .saturating_sub(GAP)
    };
    while needed(&columns) > width {
        let most = columns.iter().map(|column| column.spare).max().unwrap_or(0);
        let last = columns.iter().rposition(|column| column.spare == most);
        match last.filter(|_| most > 0) {
            Some(last) => drop(columns.remove(last)),
            None => break,
        }
    }
    let mut widths: Vec<usize> = columns.iter().map(Column::width).collect();
    let excess = needed(&columns).saturating_sub(width);
    if let Some(widest) = widths.iter_mut().max() {
        *widest = widest.saturating_sub(excess).max(1);
    }
    let rows = columns
        .iter()
        .map(|column| column.cells.len())
        .max()
        .unwrap_or(0);
    let line = |cell: &dyn Fn(&Column) -> Piece| {
        let mut line = Line::new();
        for (column, width) in columns.iter().zip(&widths) {
            let mut cell = cell(column);
            cell.text = pad(&cut(&cell.text, *width), *width, column.is_number);
            line.push(cell);
            line.push(piece(" ".repeat(GAP), Style::Plain));
        }
        line
    };
    let heads = line(&|column| piece(column.head, Style::Quiet));
    let rows = (0..rows).map(|row| line(&|column| column.cells[row].clone()));
    std::iter::once(heads).chain(rows).collect()
}

fn pad(text: &str, width: usize, to_the_right: bool) -> String {
    let missing = " ".repeat(width.saturating_sub(text.width()));
    match to_the_right {
        true => missing + text,
        false => text.to_owned() + &missing,
    }
}

/// Truncates text to `width` columns, with an ellipsis.
pub(super) fn cut(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let mut taken = 0;
    let fitting = text.chars().take_while(|letter| {
        taken += letter.width().unwrap_or(0);
        taken < width
    });
    let mut cut: String = fitting.collect();
    if width > 0 {
        cut.push('…');
    }
    cut
}

/// Truncates a line to `width` columns.
pub(super) fn fit(line: &Line, width: usize) -> Line {
    let mut left = width;
    let mut fitting = Line::new();
    for piece in line {
        let text = cut(&piece.text, left);
        left -= text.width().min(left);
        let whole = text == piece.text;
        fitting.push(Piece {
            text,
            style: piece.style,
        });
        if !whole {
            break;
        }
    }
    fitting
}

/// Stacks the sections vertically, separated by empty lines. If they exceed the height, rows are
/// removed from the end of the longest section. The first `pinned` sections are cut only if they
/// alone exceed the height.
pub(super) fn stack(mut sections: Vec<Vec<Line>>, pinned: usize, size: Size) -> Vec<Line> {
    sections.retain(|section| !section.is_empty());
    let rows = |sections: &[Vec<Line>]| {
        sections
            .iter()
            .map(|section| section.len() + 1)
            .sum::<usize>()
            .saturating_sub(1)
    };
    while rows(&sections) > size.height && sections.len() > pinned {
        // Keep at least one row below a section's title and header.
        const LEAST: usize = 3;
        let longest = sections[pinned..]
            .iter_mut()
            .rev()
            .max_by_key(|section| section.len());
        match longest.filter(|section| section.len() > LEAST) {
            Some(section) => section.truncate(section.len() - 1),
            None => sections.truncate(sections.len() - 1),
        }
    }
    let mut lines = sections.join(&Line::new());
    lines.truncate(size.height);
    lines.iter().map(|line| fit(line, size.width)).collect()
}

/// The lines without their styles.
pub(super) fn plain(lines: &[Line]) -> String {
    let mut text = String::new();
    for line in lines {
        let line: String = line.iter().map(|piece| piece.text.as_str()).collect();
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cells(texts: &[&str]) -> Vec<Piece> {
        texts.iter().map(|text| piece(text, Style::Plain)).collect()
    }

    fn columns() -> Vec<Column> {
        vec![
            Column::new("name", 0, cells(&["a", "数据库.collection"])),
            Column::numbers("n", 1, cells(&["1", "200"])),
            Column::new("plan", 2, cells(&["COLLSCAN", "IDHACK"])),
        ]
    }

    #[test]
    fn a_narrow_table_drops_optional_columns_before_truncating() {
        assert_eq!(
            plain(&table(columns(), 80)),
            "name                 n  plan\na                    1  COLLSCAN\n数据库.collection  200  IDHACK\n"
        );
        assert_eq!(
            plain(&table(columns(), 24)),
            "name                 n\na                    1\n数据库.collection  200\n"
        );
        assert_eq!(plain(&table(columns(), 6)), "name\na\n数据…\n");
        for width in 0..40 {
            for line in stack(vec![table(columns(), width)], 1, Size { width, height: 9 }) {
                let wide: usize = line.iter().map(|piece| piece.text.width()).sum();
                assert!(wide <= width, "{wide} of {width}");
            }
        }
    }

    #[test]
    fn control_and_bidi_characters_are_replaced() {
        let text = piece("a\u{1b}[2Jb\n\u{202e}c", Style::Plain).text;
        assert_eq!(text, "a·[2Jb··c");
    }

    #[test]
    fn sections_are_truncated_to_fit_the_height() {
        let section = |rows: usize| vec![cells(&["x"]); rows];
        let size = |height| Size { width: 9, height };
        let count = |height| stack(vec![section(2), section(9), section(4)], 1, size(height)).len();
        assert_eq!(count(100), 17);
        assert_eq!(count(12), 12);
        assert_eq!(count(3), 2);
        assert_eq!(count(1), 1);
    }
}
