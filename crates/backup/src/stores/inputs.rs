//! The files that a client was built from, and the secrets that its errors must not show.

use std::cmp::Reverse;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::access::Access;

/// A variable with one of these in its name holds a credential, unless it names a file.
const SECRET_WORDS: [&str; 6] = ["KEY", "SECRET", "TOKEN", "SAS", "PASSWORD", "CONNECTION_STRING"];

/// The record of one attempt to build a client.
pub(super) struct Inputs {
    /// Each file with its content, or None if it could not be read.
    files: Vec<(PathBuf, Option<Vec<u8>>)>,
    /// The credentials, which a server may repeat in its errors. The longest is first, since it may contain another.
    secrets: Vec<String>,
}

impl Inputs {
    /// Begins with the secrets in the variables.
    pub(super) fn of(access: &Access) -> Inputs {
        let mut inputs = Inputs { files: Vec::new(), secrets: Vec::new() };
        for prefix in ["AWS_", "GOOGLE_", "AZURE_"] {
            for (name, value) in access.with_prefix(prefix) {
                if SECRET_WORDS.iter().any(|word| name.contains(word)) && !name.ends_with("_FILE") {
                    inputs.add_secret(value);
                }
            }
        }
        inputs
    }

    pub(super) fn add_secret(&mut self, secret: &str) {
        if !secret.is_empty() {
            self.secrets.push(secret.to_owned());
            self.secrets.sort_by_key(|secret| Reverse(secret.len()));
        }
    }

    /// Reads a text file, without its byte order mark, and records it. `what` names it in an error.
    pub(super) fn read(&mut self, what: &str, path: &Path) -> Result<String, String> {
        self.read_text(path).map_err(|error| unreadable(what, path, &error))
    }

    /// Reads a file that need not exist. A missing one is empty.
    pub(super) fn read_optional(&mut self, what: &str, path: &Path) -> Result<String, String> {
        match self.read_text(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
            text => text.map_err(|error| unreadable(what, path, &error)),
        }
    }

    pub(super) fn has_files(&self) -> bool {
        !self.files.is_empty()
    }

    /// True if a file has changed. Contents are compared, since a replaced file may keep its size and time.
    pub(super) fn have_changed(&self) -> bool {
        self.files.iter().any(|(path, content)| fs::read(path).ok() != *content)
    }

    /// Removes the secrets from a text, and the passwords and queries of URLs, which may be signed.
    pub(super) fn hide(&self, text: &str) -> String {
        let text = self
            .secrets
            .iter()
            .fold(text.to_owned(), |text, secret| text.replace(secret, "[hidden]"));
        let words = text.split(' ').map(|word| match word.split_once("://") {
            Some((scheme, rest)) => {
                let rest = rest.split_once('?').map_or(rest, |it| it.0);
                let host_end = rest.find('/').unwrap_or(rest.len());
                let host = rest[..host_end].rfind('@').map_or(0, |at| at + 1);
                format!("{scheme}://{}", &rest[host..])
            }
            None => word.to_owned(),
        });
        words.collect::<Vec<_>>().join(" ")
    }

    fn read_text(&mut self, path: &Path) -> io::Result<String> {
        let content = fs::read(path);
        self.files.push((path.to_owned(), content.as_ref().ok().cloned()));
        Ok(kvorum_types::decode_commented_text(&content?))
    }
}

fn unreadable(what: &str, path: &Path, error: &io::Error) -> String {
    format!("cannot read {what} {}: {error}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_and_signed_queries_are_hidden() {
        let mut inputs =
            Inputs::of(&Access::of(&[("AWS_ACCESS_KEY_ID", "AKIA1\n"), ("AWS_REGION", "north")]));
        inputs.add_secret("AKIA1-longer");
        let hidden =
            inputs.hide("PUT https://me:pw@north/a?sig=x <Key>AKIA1</Key> AKIA1-longer why?");
        assert_eq!(hidden, "PUT https://north/a <Key>[hidden]</Key> [hidden] why?");
    }
}
