//! Secrets that can be recognised in any text by their form.

use std::ops::Range;

use super::REDACTED;

/// The beginnings of a secret key of `age`, and of a PEM file in base64, as in a kubeconfig or a Kubernetes secret.
const KEY_PREFIXES: [&str; 2] = ["age-secret-key-", "ls0tls1crudjti"];

/// The ends of the lines before and after a private key in PEM.
const PEM_LABEL: &str = "private key-----";

/// A JWT begins with `{"` in base64.
const JWT_PREFIX: &str = "eyJ";

/// The parameters of a URL's query hold a credential if their name has one of these in it.
const SECRET_PARAMETERS: [&str; 5] = ["key", "password", "secret", "sig", "token"];

/// True if a text holds a private key, a JWT, or a URL with credentials.
pub fn contains_secret(text: &str) -> bool {
    !secrets_in(text).is_empty()
}

/// Replaces the private keys, the JWTs and the credentials of URLs in a text.
pub fn redact(text: &str) -> String {
    replace(text, secrets_in(text))
}

/// Replaces these parts of a text, which may overlap.
pub(super) fn replace(text: &str, mut secrets: Vec<Range<usize>>) -> String {
    secrets.sort_by_key(|secret| secret.start);
    let mut redacted = String::new();
    let mut copied_bytes = 0;
    for secret in secrets {
        if secret.start >= copied_bytes {
            redacted += &text[copied_bytes..secret.start];
            redacted += REDACTED;
        }
        copied_bytes = copied_bytes.max(secret.end);
    }
    redacted + &text[copied_bytes..]
}

/// The positions of the secrets in a text. None of them is empty.
pub(super) fn secrets_in(text: &str) -> Vec<Range<usize>> {
    // This changes no position.
    let lower = text.to_ascii_lowercase();
    let mut secrets = pem_keys(&lower);
    for prefix in KEY_PREFIXES {
        let is_encoded = |c: char| c.is_ascii_alphanumeric() || "+/=-".contains(c);
        let starts = words_with(&lower, prefix).map(|at| at + prefix.len());
        secrets.extend(starts.map(|start| span(text, start, is_encoded)));
    }
    for start in words_with(text, JWT_PREFIX) {
        let token = span(text, start, |c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        if text[token.clone()].split('.').filter(|part| !part.is_empty()).count() >= 3 {
            secrets.push(token);
        }
    }
    for (at, separator) in text.match_indices("://") {
        let url = span(text, at + separator.len(), |c| !c.is_whitespace() && !"\",".contains(c));
        secrets.extend(credentials(&lower, url));
    }
    secrets.retain(|secret| !secret.is_empty());
    secrets
}

/// The positions of the words that begin with `prefix`. Within a word it is chance, as in `privateKeyJwt.rsa.pem`.
fn words_with<'a>(text: &'a str, prefix: &'a str) -> impl Iterator<Item = usize> + 'a {
    let positions = text.match_indices(prefix).map(|(at, _)| at);
    positions.filter(|at| !text[..*at].ends_with(|c: char| c.is_ascii_alphanumeric()))
}

/// The text between each two labels of a private key. A key that was cut off ends with the text.
fn pem_keys(lower: &str) -> Vec<Range<usize>> {
    let labels: Vec<usize> = lower.match_indices(PEM_LABEL).map(|(at, _)| at).collect();
    let between = |pair: &[usize]| {
        let end = pair.get(1).map_or(lower.len(), |last| last + PEM_LABEL.len());
        pair[0] + PEM_LABEL.len()..end
    };
    labels.chunks(2).map(between).collect()
}

/// The password and the secret parameters of a URL. `url` is its position, without the scheme.
fn credentials(lower: &str, url: Range<usize>) -> Vec<Range<usize>> {
    let text = &lower[url.clone()];
    let mut secrets = Vec::new();
    // A cloud's secret key may have a slash in it, so the password ends at the last `@`.
    if let Some((user_and_password, _)) = text.rsplit_once('@')
        && let Some((user, _)) = user_and_password.split_once(':')
        && !user.contains('/')
    {
        secrets.push(url.start + user.len() + 1..url.start + user_and_password.len());
    }
    for (at, _) in text.match_indices(['?', '&']) {
        let parameter = text[at + 1..].split('&').next().unwrap_or_default();
        if let Some((name, _)) = parameter.split_once('=')
            && SECRET_PARAMETERS.iter().any(|word| name.contains(word))
        {
            let start = url.start + at + 1;
            secrets.push(start + name.len() + 1..start + parameter.len());
        }
    }
    secrets
}

/// The position of the characters from `start` on for which `belongs` holds.
fn span(text: &str, start: usize, belongs: impl Fn(char) -> bool) -> Range<usize> {
    let length = text[start..].find(|c| !belongs(c));
    start..length.map_or(text.len(), |length| start + length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_replaced_and_the_rest_of_the_message_stays() {
        let pem = "-----BEGIN EC PRIVATE KEY-----\nMHcC\n-----END EC PRIVATE KEY-----";
        for (text, expected) in [
            ("file AGE-SECRET-KEY-1QQ2: missing", "file AGE-SECRET-KEY-***: missing"),
            ("\u{e4} age-secret-key-pq-1qq2 \u{e4}", "\u{e4} age-secret-key-*** \u{e4}"),
            (&format!("read {pem}: missing"), "read -----BEGIN EC PRIVATE KEY-----***: missing"),
            ("-----BEGIN PRIVATE KEY-----\\nMHcC", "-----BEGIN PRIVATE KEY-----***"),
            ("read LS0tLS1CRUdJTiBF/a+b==: missing", "read LS0tLS1CRUdJTi***: missing"),
            ("file eyJhb.eyJzd.c2-_n is missing", "file *** is missing"),
            ("\"http://a:b@c:1,s3://id:x/y@d/e\"", "\"http://a:***@c:1,s3://id:***@d/e\""),
            ("az://c?sv=1&sig=a%2B&sp=r failed", "az://c?sv=1&sig=***&sp=r failed"),
            ("s3://id:AGE-SECRET-KEY-1Q@b", "s3://id:***@b"),
        ] {
            assert!(contains_secret(text), "{text}");
            assert_eq!(redact(text), expected);
        }
    }

    #[test]
    fn paths_urls_and_the_names_of_formats_are_no_secrets() {
        for text in [
            "line 2 is no AGE-SECRET-KEY-...",
            "/etc/kvorum/keyJar.pem holds no private key",
            "privateKeyJwt.rsa.pem, /run/storage-secret-key-1",
            "m1=https://[::1]:2380,m2=unix://@name,file:///mnt/a:b@c",
            "http://127.0.0.1:2379/health?serializable=true by ada@example.org",
        ] {
            assert!(!contains_secret(text), "{text}");
            assert_eq!(redact(text), text);
        }
    }
}
