//! The tables of etcdctl and etcdutl: centred titles, right-aligned cells, and long texts wrapped between words.

/// A cell's text is wrapped if it is wider than this. A single word may be wider.
const WRAP_CHARS: usize = 30;
/// Extra cost of a line that is too long even after wrapping.
const TOO_LONG: usize = 100_000;

/// Formats a table. Each row must have as many cells as there are titles.
pub fn format_table(titles: &[&str], rows: &[Vec<String>]) -> String {
    let widths: Vec<usize> = titles
        .iter()
        .enumerate()
        .map(|(column, title)| {
            let cells = rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| limit(cell)).chain([width(title)]).max().unwrap_or(0)
        })
        .collect();
    let rule = rule(&widths);
    let titles: Vec<String> =
        titles.iter().zip(&widths).map(|(title, width)| centred(title, *width)).collect();
    let rows: String = rows.iter().map(|row| format_row(row, &widths)).collect();
    format!("{rule}\n|{}|\n{rule}\n{rows}{rule}\n", titles.join("|"))
}

fn format_row(row: &[String], widths: &[usize]) -> String {
    let row: Vec<Vec<String>> = row.iter().map(|cell| wrapped(cell)).collect();
    let height = row.iter().map(Vec::len).max().unwrap_or(0);
    let mut lines = String::new();
    for line in 0..height {
        for (cell, cell_width) in row.iter().zip(widths) {
            let text = cell.get(line).map_or("", String::as_str);
            lines += &format!("| {text:>cell_width$} ");
        }
        lines += "|\n";
    }
    lines
}

fn rule(widths: &[usize]) -> String {
    let dashes: Vec<String> = widths.iter().map(|width| "-".repeat(width + 2)).collect();
    format!("+{}+", dashes.join("+"))
}

/// Centres `text` in a cell with a space on each side. An odd space goes to the right.
fn centred(text: &str, cell_width: usize) -> String {
    let free = cell_width + 2 - width(text);
    format!("{}{text}{}", " ".repeat(free / 2), " ".repeat(free - free / 2))
}

/// Returns the width of a text in terminal columns. The texts are mostly ASCII, and no character has double width.
fn width(text: &str) -> usize {
    text.chars().count()
}

/// Returns the width of a cell with this text: as narrow as possible, and wider than `WRAP_CHARS` only for a single
/// word.
fn limit(text: &str) -> usize {
    let longest_word = text.split(' ').map(width).max().unwrap_or(0);
    longest_word.max(width(text).min(WRAP_CHARS))
}

/// Wraps `text` between words into lines of similar length. The sum of the squares of the free space at the ends of the
/// lines is minimal. The last line does not count.
fn wrapped(text: &str) -> Vec<String> {
    let words: Vec<&str> = text.split(' ').collect();
    let limit = limit(text);
    let count = words.len();
    // For each word: the lowest cost of the lines from it on, and the word after its own line.
    let mut best = vec![(usize::MAX, count); count];
    for first in (0..count).rev() {
        if width(&words[first..].join(" ")) <= limit {
            best[first] = (0, count);
            continue;
        }
        for next in first + 1..count {
            let length = width(&words[first..next].join(" "));
            let too_long = if length > limit { TOO_LONG } else { 0 };
            let free = limit.abs_diff(length);
            let cost = (free * free + too_long).saturating_add(best[next].0);
            if cost < best[first].0 {
                best[first] = (cost, next);
            }
        }
    }
    let mut lines = Vec::new();
    let mut first = 0;
    while first < count {
        let next = best[first].1;
        lines.push(words[first..next].join(" "));
        first = next;
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::{format_table, wrapped};

    fn table(titles: &[&str], rows: &[&[&str]]) -> String {
        let rows: Vec<Vec<String>> =
            rows.iter().map(|row| row.iter().map(ToString::to_string).collect()).collect();
        format_table(titles, &rows)
    }

    #[test]
    fn titles_are_centred_and_cells_are_right() {
        let formatted =
            table(&["ENDPOINT", "HASH"], &[&["127.0.0.1:23790", "3960153228"], &["b", "1"]]);
        let expected = "\
+-----------------+------------+
|    ENDPOINT     |    HASH    |
+-----------------+------------+
| 127.0.0.1:23790 | 3960153228 |
|               b |          1 |
+-----------------+------------+
";
        assert_eq!(formatted, expected);
    }

    #[test]
    fn a_table_may_be_empty() {
        let expected = "\
+----------+------+
| ENDPOINT | HASH |
+----------+------+
+----------+------+
";
        assert_eq!(table(&["ENDPOINT", "HASH"], &[]), expected);
    }

    #[test]
    fn long_texts_are_broken_between_words() {
        let error = "etcdserver: authentication failed, invalid user ID or password";
        let expected = "\
+-----------------+--------+------+--------------------------------+
|    ENDPOINT     | HEALTH | TOOK |             ERROR              |
+-----------------+--------+------+--------------------------------+
| 127.0.0.1:23790 |  false |      |     etcdserver: authentication |
|                 |        |      |     failed, invalid user ID or |
|                 |        |      |                       password |
+-----------------+--------+------+--------------------------------+
";
        let titles = ["ENDPOINT", "HEALTH", "TOOK", "ERROR"];
        assert_eq!(table(&titles, &[&["127.0.0.1:23790", "false", "", error]]), expected);
        let url = "http://127.0.0.1:23790,http://127.0.0.2:23790";
        assert_eq!(wrapped(url), [url]);
        assert_eq!(wrapped(""), [""]);
    }
}
