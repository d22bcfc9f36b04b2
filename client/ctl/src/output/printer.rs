//! The choice of a format.

use crate::failure::{BAD_FEATURE, Failure, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Simple,
    Fields,
    Json,
    Protobuf,
    Table,
}

/// Prints answers in one format.
#[derive(Clone, Copy, Debug)]
pub struct Printer {
    pub(super) format: Format,
    /// Print keys and values as `\x61`, and in JSON the ids of members in hexadecimal.
    pub(super) hex: bool,
    /// Print values without their keys.
    pub(super) values_only: bool,
}

impl Printer {
    /// Creates a printer for the format of this name.
    pub fn new(format: &str, hex: bool) -> Result<Printer> {
        let format = match format {
            "simple" => Format::Simple,
            "fields" => Format::Fields,
            "json" => Format::Json,
            "protobuf" => Format::Protobuf,
            "table" => Format::Table,
            _ => return Err(Failure::new(BAD_FEATURE, "unsupported output format")),
        };
        Ok(Printer { format, hex, values_only: false })
    }

    /// True if the format is simple.
    pub fn is_simple(&self) -> bool {
        self.format == Format::Simple
    }

    /// True if the format is JSON.
    pub fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// True if the format is fields.
    pub fn is_fields(&self) -> bool {
        self.format == Format::Fields
    }

    /// Returns a copy of this printer that leaves keys out.
    pub fn values_only(self) -> Printer {
        Printer { values_only: true, ..self }
    }

    pub(super) fn unsupported(&self) -> Failure {
        let name = match self.format {
            Format::Table => "table",
            Format::Fields => "fields",
            _ => "protobuf",
        };
        Failure::new(BAD_FEATURE, format!("{name} not supported as output format"))
    }
}
