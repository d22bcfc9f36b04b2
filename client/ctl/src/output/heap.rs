//! Output of answers that only kvorum's servers give, as rows with a name and a value.

use std::io::Write;

use prost::Message;

use super::json;
use super::printer::{Format, Printer};
use crate::failure::Result;
use crate::go::json::{Object, string};

/// The value of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Number(i128),
    Switch(bool),
    Text(String),
    /// Nested rows.
    Rows(Vec<Row>),
}

/// A name and its value.
pub type Row = (String, Value);

impl Value {
    fn json(&self) -> String {
        match self {
            Value::Number(number) => number.to_string(),
            Value::Switch(on) => on.to_string(),
            Value::Text(text) => string(text),
            Value::Rows(rows) => object(rows).finish(),
        }
    }
}

impl Printer {
    /// Prints an answer whose fields are `rows`.
    pub fn heap(&self, out: &mut dyn Write, rows: &[Row], answer: &impl Message) -> Result {
        match self.format {
            Format::Simple => lines(out, rows, |name, value| format!("{name}: {value}"))?,
            Format::Fields => lines(out, rows, |name, value| format!("\"{name}\" : {value}"))?,
            Format::Json => json::line(out, object(rows))?,
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }
}

fn object(rows: &[Row]) -> Object {
    rows.iter().fold(Object::new(), |object, (name, value)| object.always(name, value.json()))
}

/// Prints one line for each value. A nested row has its parent's name as a prefix.
fn lines(out: &mut dyn Write, rows: &[Row], line: fn(&str, &str) -> String) -> std::io::Result<()> {
    for (name, value) in flat(rows) {
        let formatted = match value {
            Value::Text(text) => text.clone(),
            other => other.json(),
        };
        writeln!(out, "{}", line(&name, &formatted))?;
    }
    Ok(())
}

/// Returns all rows on one level. A nested row gets its parent's name as a prefix.
fn flat(rows: &[Row]) -> Vec<(String, &Value)> {
    let mut flat = Vec::new();
    for (name, value) in rows {
        match value {
            Value::Rows(inner) => {
                flat.extend(inner.iter().map(|(part, value)| (format!("{name}.{part}"), value)));
            }
            value => flat.push((name.clone(), value)),
        }
    }
    flat
}

#[cfg(test)]
mod tests {
    use kvorum_client::admin::PurgeResponse;

    use super::*;

    fn printed(format: &str) -> String {
        let rows = [
            ("allocated_bytes".to_owned(), Value::Number(7)),
            ("policy".to_owned(), Value::Text("compact".to_owned())),
            ("purges".to_owned(), Value::Rows(vec![("quiet".to_owned(), Value::Switch(true))])),
        ];
        let mut out = Vec::new();
        let printer = Printer::new(format, false).unwrap();
        printer.heap(&mut out, &rows, &PurgeResponse::default()).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn an_answer_has_one_line_per_value_or_is_json() {
        let simple = "allocated_bytes: 7\npolicy: compact\npurges.quiet: true\n";
        assert_eq!(printed("simple"), simple);
        let fields = "\"allocated_bytes\" : 7\n\"policy\" : compact\n\"purges.quiet\" : true\n";
        assert_eq!(printed("fields"), fields);
        let json = "{\"allocated_bytes\":7,\"policy\":\"compact\",\"purges\":{\"quiet\":true}}\n";
        assert_eq!(printed("json"), json);
        assert_eq!(printed("protobuf"), "");
    }
}
