//! Validation of peer URLs before they are sent, with the error texts of etcdctl.

use kvorum_types::{ServerUrl, UrlError};

use crate::error::Error;

/// Checks a list of peer URLs with the parser that the server uses.
pub(crate) fn check(urls: &[String]) -> Result<(), Error> {
    if urls.is_empty() {
        return Err(Error::InvalidPeerUrl { reason: UrlError::Missing.to_string() });
    }
    match urls.iter().find_map(|url| refusal(url.trim())) {
        Some(reason) => Err(Error::InvalidPeerUrl { reason }),
        None => Ok(()),
    }
}

/// The text with which etcdctl refuses a URL. Some texts are those of Go's package `net/url`, which sees the URL first.
fn refusal(url: &str) -> Option<String> {
    let unparsable = |reason: &str| format!("parse {url:?}: {reason}");
    if url.contains(|c: char| c.is_ascii_control()) {
        return Some(unparsable("net/url: invalid control character in URL"));
    }
    let begins_with_letter = url.starts_with(|c: char| c.is_ascii_alphabetic());
    Some(match url.parse::<ServerUrl>().err()? {
        UrlError::Missing => UrlError::Scheme(String::new()).to_string(),
        UrlError::Scheme(_) if url.starts_with(':') => unparsable("missing protocol scheme"),
        UrlError::Scheme(_) if url.contains(':') && !begins_with_letter => {
            unparsable("first path segment in URL cannot contain colon")
        }
        UrlError::Port { port, .. } => unparsable(&format!("invalid port \":{port}\" after host")),
        error => error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::check;

    // The expected texts were printed by etcdctl 3.5.1.
    #[test]
    fn urls_are_refused_in_etcds_words() {
        let cases = [
            ("foo", "URL scheme must be http, https, unix, or unixs: foo"),
            ("", "URL scheme must be http, https, unix, or unixs: "),
            ("localhost:2380", "URL scheme must be http, https, unix, or unixs: localhost:2380"),
            (
                "ftp://127.0.0.1:22",
                "URL scheme must be http, https, unix, or unixs: ftp://127.0.0.1:22",
            ),
            (
                "http://127.0.0.1",
                "URL address does not have the form \"host:port\": http://127.0.0.1",
            ),
            ("http://::1:80", "URL address does not have the form \"host:port\": http://::1:80"),
            ("http://127.0.0.1:1/path", "URL must not contain a path: http://127.0.0.1:1/path"),
            (
                "http://foo.bar:abc",
                "parse \"http://foo.bar:abc\": invalid port \":abc\" after host",
            ),
            (
                "127.0.0.1:2380",
                "parse \"127.0.0.1:2380\": first path segment in URL cannot contain colon",
            ),
            ("://a", "parse \"://a\": missing protocol scheme"),
        ];
        for (url, text) in cases {
            let error = check(&["http://127.0.0.1:1".into(), url.into()]).unwrap_err();
            assert_eq!(error.to_string(), text);
        }
        assert_eq!(check(&[]).unwrap_err().to_string(), "no valid URLs given");
        for url in [
            "http://127.0.0.1:2380",
            " https://[::1]:2380 ",
            "unix:///run/peer",
            "http://localhost:0",
        ] {
            assert!(check(&[url.into()]).is_ok(), "{url}");
        }
    }
}
