//! JSON as Go's package encoding/json writes it: no spaces, bytes in base64, zero values left out where a field says
//! so, and `<`, `>` and `&` escaped in strings.

use std::fmt::{Display, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// An object, built field by field, in order.
///
/// A field is left out if it is zero, false or empty ("omitempty"). `always` writes it in any case.
pub struct Object {
    out: String,
}

impl Object {
    /// Creates an object without fields.
    pub fn new() -> Object {
        Object { out: String::from("{") }
    }

    /// Adds a number.
    pub fn number<N: Display + Default + PartialEq>(self, name: &str, number: N) -> Object {
        if number == N::default() { self } else { self.always(name, number) }
    }

    /// Adds a number if there is one, even if it is zero.
    pub fn optional(self, name: &str, number: Option<impl Display>) -> Object {
        match number {
            Some(number) => self.always(name, number),
            None => self,
        }
    }

    /// Adds a bool.
    pub fn flag(self, name: &str, flag: bool) -> Object {
        if flag { self.always(name, "true") } else { self }
    }

    /// Adds a string.
    pub fn text(self, name: &str, text: &str) -> Object {
        if text.is_empty() { self } else { self.always(name, string(text)) }
    }

    /// Adds bytes.
    pub fn bytes(self, name: &str, bytes: &[u8]) -> Object {
        if bytes.is_empty() {
            self
        } else {
            self.always(name, format!("\"{}\"", STANDARD.encode(bytes)))
        }
    }

    /// Adds an object, if there is one.
    pub fn object(self, name: &str, object: Option<Object>) -> Object {
        match object {
            Some(object) => self.always(name, object.finish()),
            None => self,
        }
    }

    /// Adds a list of values that are already JSON.
    pub fn list(self, name: &str, items: impl IntoIterator<Item = String>) -> Object {
        let items: Vec<String> = items.into_iter().collect();
        if items.is_empty() { self } else { self.always(name, array(items)) }
    }

    /// Adds a value that is already JSON, even if it is zero or empty.
    pub fn always(mut self, name: &str, json: impl Display) -> Object {
        if self.out.len() > 1 {
            self.out.push(',');
        }
        self.out.push_str(&string(name));
        self.out.push(':');
        self.out.push_str(&json.to_string());
        self
    }

    /// Returns the object as text.
    pub fn finish(mut self) -> String {
        self.out.push('}');
        self.out
    }
}

/// Returns a list of values that are already JSON.
pub fn array(items: impl IntoIterator<Item = String>) -> String {
    let items: Vec<String> = items.into_iter().collect();
    format!("[{}]", items.join(","))
}

/// Returns a text as a JSON string.
pub fn string(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\0'..='\x1f' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                write!(out, "\\u{:04x}", u32::from(c)).expect("a String takes it");
            }
            _ => out.push(c),
        }
    }
    out.push('"');
    out
}

#[cfg(test)]
mod tests {
    use super::{Object, array, string};

    #[test]
    fn strings() {
        assert_eq!(
            string("a\"\\\n\t\x01<&>\u{20ac}\u{2028}"),
            "\"a\\\"\\\\\\n\\t\\u0001\\u003c\\u0026\\u003e\u{20ac}\\u2028\""
        );
    }

    #[test]
    fn empty_fields_are_left_out() {
        let inner = Object::new().number("n", 0).flag("f", false).text("t", "").bytes("b", b"");
        let whole = Object::new()
            .object("inner", Some(inner))
            .object("none", None)
            .number("n", -1)
            .flag("f", true)
            .bytes("b", b"foo")
            .list("l", [string("x"), string("y")])
            .list("e", [])
            .always("a", "0");
        assert_eq!(
            whole.finish(),
            r#"{"inner":{},"n":-1,"f":true,"b":"Zm9v","l":["x","y"],"a":0}"#
        );
        assert_eq!(array([]), "[]");
    }
}
