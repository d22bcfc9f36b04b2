//! Readable columns without borders.

use console::{Alignment, measure_text_width, pad_str, truncate_str};

use crate::go::quote::quoted;

/// Aligns rows below their titles: the first `left_count` columns to the left, the others to the right. A column without
/// any value is left out, and so is the end of a cell beyond `columns_max`.
pub fn grid(
    titles: &[&str],
    left_count: usize,
    rows: &[Vec<Option<String>>],
    columns_max: usize,
) -> String {
    let mut lines = vec![String::new(); rows.len() + 1];
    for (column, title) in titles.iter().enumerate() {
        let cells = || rows.iter().map(|row| row.get(column).and_then(Option::as_deref));
        if !rows.is_empty() && cells().all(|cell| cell.is_none()) {
            continue;
        }
        let cells = cells().map(|cell| truncate_str(cell.unwrap_or("-"), columns_max, "..."));
        let cells: Vec<_> = std::iter::once((*title).into()).chain(cells).collect();
        let width = cells.iter().map(|cell| measure_text_width(cell)).max().unwrap_or(0);
        let side = if column < left_count { Alignment::Left } else { Alignment::Right };
        for (line, cell) in lines.iter_mut().zip(&cells) {
            let gap = if line.is_empty() { "" } else { "  " };
            line.push_str(gap);
            line.push_str(&pad_str(cell, width, side, None));
        }
    }
    lines.iter().map(|line| format!("{}\n", line.trim_end())).collect()
}

/// A text of a server, with everything escaped that a terminal might obey.
pub fn text(found: &str) -> String {
    let quoted = quoted(found.as_bytes());
    quoted.get(1..quoted.len() - 1).unwrap_or_default().to_owned()
}

/// Formats a count with its noun: `1 day`, `2 days`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
