//! The flags with which `kvorum migrate` and `kvorum replace-etcd` reach a running cluster.

use std::path::{Path, PathBuf};

use clap::Args;
use kvorum_types::decode_text;

use super::argument_error::ArgumentError;
use crate::config::{BadValue, ConfigError, ServerUrl};
use crate::migration::access::SourceUser;

/// The certificates and the user. It has no `Debug`, which would show the password.
#[derive(Args)]
pub(super) struct Access {
    /// The CA of the cluster's certificates
    #[arg(long, value_name = "FILE")]
    pub(super) cacert: Option<PathBuf>,
    /// The client certificate
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// The key of the client certificate
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// A user with the role root, as NAME:PASSWORD, or as NAME with --password-file
    #[arg(long, allow_hyphen_values = true)]
    user: Option<String>,
    /// A file with the user's password
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
}

impl Access {
    /// The client certificate and its key.
    pub(super) fn certificate(&self) -> Option<(PathBuf, PathBuf)> {
        self.cert.clone().zip(self.key.clone())
    }

    /// One of these flags that was given, if any.
    pub(super) fn given_flag(&self) -> Option<&'static str> {
        let flags = [
            ("--cacert", self.cacert.is_some()),
            ("--cert", self.cert.is_some()),
            ("--user", self.user.is_some()),
        ];
        flags.into_iter().find_map(|(flag, is_given)| is_given.then_some(flag))
    }

    pub(super) fn user(&self) -> Result<Option<SourceUser>, ArgumentError> {
        self.user.as_ref().map(|user| read_user(user, self.password_file.as_deref())).transpose()
    }
}

/// Parses the value of a flag with several URLs.
pub(super) fn urls(flag: &str, value: &str) -> Result<Vec<ServerUrl>, ConfigError> {
    ServerUrl::parse_list(value).map_err(|error| ConfigError::BadValue {
        source_name: format!("--{flag}"),
        value: value.to_owned(),
        reason: BadValue::Url(error),
    })
}

/// Reads `NAME:PASSWORD`, or `NAME` with the password in a file.
fn read_user(text: &str, file: Option<&Path>) -> Result<SourceUser, ArgumentError> {
    let (name, password) = match (text.split_once(':'), file) {
        (Some((name, password)), None) => (name, password.to_owned()),
        (None, Some(file)) => {
            let password = std::fs::read(file).ok().and_then(|bytes| decode_text(&bytes).ok());
            let password =
                password.ok_or(ArgumentError::Usage("--password-file cannot be read as a text"))?;
            (text, password.trim_end_matches(['\r', '\n']).to_owned())
        }
        _ => {
            return Err(ArgumentError::Usage(
                "--user takes NAME:PASSWORD, or NAME together with --password-file FILE",
            ));
        }
    };
    Ok(SourceUser { name: name.to_owned(), password })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::testing::parse;

    #[test]
    fn a_password_may_have_colons_and_is_not_shown() {
        let user = parse::<Access>("--user root:a:b").unwrap().user().unwrap().unwrap();
        assert_eq!((user.name.as_str(), user.password.as_str()), ("root", "a:b"));
        assert!(!format!("{user:?}").contains("a:b"));
    }

    /// Regression: the byte order mark became part of the password.
    #[test]
    fn a_password_file_may_have_a_byte_order_mark() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let password = |saved: &[u8]| {
            std::fs::write(&file, saved).unwrap();
            read_user("root", Some(file.path())).map(|user| user.password)
        };
        for saved in [&b"pw\n"[..], b"\xef\xbb\xbfpw\r\n", b"\xff\xfep\0w\0\r\0\n\0"] {
            assert_eq!(password(saved).unwrap(), "pw", "{saved:?}");
        }
        assert!(password(b"p\xe4ss\n").is_err());
    }

    #[test]
    fn half_of_a_credential_is_refused() {
        for (line, missing) in
            [("--cert c", "--key"), ("--key k", "--cert"), ("--password-file f", "--user")]
        {
            let refusal = parse::<Access>(line).map(drop).unwrap_err().to_string();
            assert!(refusal.contains(missing), "{line}: {refusal}");
        }
        let refusal = parse::<Access>("--user root").unwrap().user().unwrap_err();
        assert!(refusal.to_string().contains("--password-file"));
    }
}
