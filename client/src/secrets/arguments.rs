//! The secrets on the command line of this process.
//!
//! Every user of a machine can read the arguments of every process. So the programs overwrite their secrets, as `mysql`
//! does. The secrets stay visible from the start of the process until then, and their lengths stay visible for good.

use std::ops::Range;
use std::os::unix::ffi::OsStringExt;

use super::text::{replace, secrets_in};
use crate::platform;

/// The value of a flag is a secret if the flag's name has one of these words in it. That covers the flags of a program that
/// embeds a member, too.
const SECRET_WORDS: [&str; 3] = ["password", "secret", "token"];

/// The arguments of this process, with its name, and with the secrets replaced.
pub fn redacted_arguments() -> Vec<String> {
    redact_all(&as_text(&own_arguments()))
}

/// Overwrites the secrets in the arguments of this process. Afterwards `std::env::args` lacks them too, so read that first.
pub fn hide_in_process_list() {
    overwrite(secrets_of);
}

/// Overwrites the password in each argument that is `credentials`, which has the form `NAME:PASSWORD`. For an argument that no
/// flag marks as a secret.
pub fn hide_password_in_process_list(credentials: &str) {
    let expected = as_text(&[credentials.into()]);
    overwrite(|_, word| password_in(word).into_iter().filter(|_| expected == [word]).collect());
}

/// Overwrites the parts that `find` returns for each argument. It also gets the argument before.
fn overwrite(find: impl Fn(&str, &str) -> Vec<Range<usize>>) {
    let arguments = own_arguments();
    let mut hidden = arguments.clone();
    for (pair, bytes) in as_text(&arguments).windows(2).zip(hidden.iter_mut().skip(1)) {
        for secret in find(&pair[0], &pair[1]) {
            bytes[secret].fill(b'*');
        }
    }
    if hidden != arguments {
        // The command works all the same where the system does not allow this.
        let _ = platform::overwrite_arguments(&arguments, &hidden);
    }
}

fn own_arguments() -> Vec<Vec<u8>> {
    std::env::args_os().map(OsStringExt::into_vec).collect()
}

/// The arguments with a `?` for each byte that is not UTF-8, so that positions stay the same.
fn as_text(arguments: &[Vec<u8>]) -> Vec<String> {
    let text = |bytes: &Vec<u8>| {
        let chunks = bytes.utf8_chunks();
        chunks.map(|chunk| chunk.valid().to_owned() + &"?".repeat(chunk.invalid().len())).collect()
    };
    arguments.iter().map(text).collect()
}

fn redact_all(words: &[String]) -> Vec<String> {
    let befores = [""].into_iter().chain(words.iter().map(String::as_str));
    befores.zip(words).map(|(before, word)| replace(word, secrets_of(before, word))).collect()
}

/// The positions of the secrets in an argument. The argument `before` it may be its flag.
fn secrets_of(before: &str, word: &str) -> Vec<Range<usize>> {
    let mut secrets = secrets_in(word);
    if !before.contains('=') {
        secrets.extend(secret_in_value(before, word));
    }
    if let Some((flag, value)) = word.split_once('=') {
        let start = flag.len() + 1;
        let secret = secret_in_value(flag, value);
        secrets.extend(secret.map(|secret| start + secret.start..start + secret.end));
    }
    secrets
}

/// The position of the secret in the value of `flag`, if that is a flag which takes one.
fn secret_in_value(flag: &str, value: &str) -> Option<Range<usize>> {
    let name = flag.strip_prefix('-')?.trim_start_matches('-');
    // `--client-cert-uri-user` is a switch, so another flag follows it.
    if name == "user" || (name.ends_with("-user") && !value.starts_with('-')) {
        return password_in(value);
    }
    let is_about_secret = SECRET_WORDS.iter().any(|word| name.contains(word));
    let is_harmless = name.starts_with("no-") || name.ends_with("-file") || name.ends_with("-ttl");
    (is_about_secret && !is_harmless).then_some(0..value.len())
}

/// The position of the password in `NAME:PASSWORD`.
fn password_in(credentials: &str) -> Option<Range<usize>> {
    credentials.find(':').map(|colon| colon + 1..credentials.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test for CVE-2021-28235: a page for debugging had passwords.
    #[test]
    fn cve_2021_28235_the_command_line_is_shown_without_passwords() {
        let redacted = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            redact_all(&words).join(" ")
        };
        for (line, expected) in [
            ("kvorum --name a --data-dir=b", "kvorum --name a --data-dir=b"),
            ("migrate --user root:a:b --data-dir c:d", "migrate --user root:*** --data-dir c:d"),
            ("migrate --user=root:a=b -user root:a", "migrate --user=root:*** -user root:***"),
            ("migrate --user root --password-file a", "migrate --user root --password-file a"),
            ("host --db-password a --db-secret=b c", "host --db-password *** --db-secret=*** c"),
            (
                "a --initial-cluster-token b --auth-token-ttl 5",
                "a --initial-cluster-token *** --auth-token-ttl 5",
            ),
            ("a --password --b=c --dest-user d:e", "a --password *** --dest-user d:***"),
            ("a --client-cert-uri-user --b=https://c", "a --client-cert-uri-user --b=https://c"),
            ("user add --no-password ada", "user add --no-password ada"),
            ("a --backup-identity=AGE-SECRET-KEY-1Q", "a --backup-identity=AGE-SECRET-KEY-***"),
        ] {
            assert_eq!(redacted(line), expected);
        }
    }

    #[test]
    fn bytes_that_are_not_utf_8_keep_their_positions() {
        assert_eq!(as_text(&[b"a\xff\xfe:\xc3\xa4".to_vec()]), ["a??:\u{e4}"]);
    }
}
