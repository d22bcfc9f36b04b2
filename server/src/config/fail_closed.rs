//! Refuses a start if a setting that asks for protection is not in effect.
//!
//! Each source of settings reports what it does not apply as an [`UnusedSetting`]: a flag or a variable beside a configuration file,
//! a key in the wrong section, a misspelt name. Only this module decides about them.
//!
//! | the unused setting | result |
//! |---|---|
//! | is stricter than the value in effect, by the [`Protection`] of the flag that it was meant to set | refused |
//! | has the value in effect, asks for less, or concerns a port without TLS | the warning of its source |
//! | is like no flag, and has a word of [`SECURITY_WORDS`] in its name | refused, unless it turns something off |
//!
//! Scripts and clients have `ETCD_*` variables too, such as `ETCD_USER` and `ETCD_SSL_DIR`. So outside the image, the last row holds for
//! those only if they switch something on, are about the user root, or have one of [`SERVER_WORDS`].
//!
//! Settings that are applied, and still cannot protect, are refused in `model/admission.rs`.

use std::fs::canonicalize;

use kvorum_peer::url::ServerUrl;

use super::error::{IgnoredProtection, ProtectionError};
use super::flags::protection::{Protection, Scope, Stricter};
use super::flags::sections::describe_key;
use super::flags::settings::{Settings, canonical, variable_name};
use super::flags::table::Flag;
use super::flags::units::is_off;
use super::flags::unused::{Cause, UnusedSetting};

/// An unknown name is about security if one of its words is among these, or has one of [`SECURITY_STEMS`] in it.
#[rustfmt::skip]
const SECURITY_WORDS: [&str; 26] = [
    "AUDIT", "AUTH", "AUTHENTICATION", "CA", "CACERT", "CERT", "CERTIFICATE", "CERTS", "CIPHERS", "CN", "CRL",
    "JWKS", "JWT", "KEY", "MTLS", "PASS", "PWD", "RBAC", "SECRET", "SECURE", "SECURITY", "SSL", "TLS",
    "TOKEN", "USER", "USERNAME",
];

const SECURITY_STEMS: [&str; 4] = ["ANONYMOUS", "ENCRYPT", "PASSW", "RECIPIENT"];

/// Words of a server's settings, which the variables of clients and scripts do not have.
const SERVER_WORDS: [&str; 5] = ["ALLOWED", "AUDIT", "CRL", "MIN", "TRUSTED"];

/// An unknown name with one of these words asks for less protection when it is set.
const WAIVER_WORDS: [&str; 6] = ["ANONYMOUS", "DISABLE", "INSECURE", "NO", "NONE", "SKIP"];

/// Refuses all of `unused` that ask for protection, at once. `is_image` is true if the environment is the member's alone.
pub(super) fn check(
    unused: &[UnusedSetting],
    settings: &Settings,
    is_image: bool,
) -> Result<(), ProtectionError> {
    let asks_for_protection = |setting: &&UnusedSetting| match setting.flag {
        Some(flag) => is_stricter(flag, &setting.value, settings),
        None => sounds_protective(setting, is_image),
    };
    let explained = unused.iter().filter(asks_for_protection).map(|setting| IgnoredProtection {
        setting: setting.source.clone(),
        reason: reason(setting.cause),
        remedy: remedy(setting, settings),
    });
    let refused: Vec<IgnoredProtection> = explained.collect();
    if refused.is_empty() { Ok(()) } else { Err(ProtectionError::Ignored(refused)) }
}

/// True if `value` would protect more than the value that the flag has in `settings`.
fn is_stricter(flag: &Flag, value: &str, settings: &Settings) -> bool {
    let Some(Protection { stricter, scope }) = flag.protection else { return false };
    let in_effect = canonical(flag.kind, text_in_effect(flag, settings));
    let value = canonical(flag.kind, value);
    let is_unset = value.is_empty() && stricter != Stricter::NoLogins;
    if is_unset
        || value == in_effect
        || is_same_file(&value, &in_effect)
        || !is_in_scope(scope, settings)
    {
        return false;
    }
    // This orders whole numbers, and the versions of TLS.
    let is_higher = (value.len(), &value) > (in_effect.len(), &in_effect);
    match stricter {
        Stricter::Set => !is_off(&value) && value != flag.default,
        Stricter::Off => is_off(&value) && !is_off(&in_effect),
        Stricter::Higher => is_higher,
        Stricter::Lower => !is_higher && !is_off(&value),
        Stricter::Https => match (TlsUse::of(&value), TlsUse::of(&in_effect)) {
            (Some(requested), Some(in_effect)) => requested > in_effect,
            _ => false,
        },
        Stricter::NoLogins => !allows_logins(&value) && allows_logins(&in_effect),
    }
}

fn text_in_effect<'a>(flag: &'a Flag, settings: &'a Settings) -> &'a str {
    let is_turned_off = flag.name == "auth-token" && settings.is_set(flag.name);
    settings.text(flag.name).unwrap_or(if is_turned_off { "" } else { flag.default })
}

/// True if a member with this `--auth-token` gives tokens for passwords.
fn allows_logins(tokens: &str) -> bool {
    let only_verifies = tokens.contains("pub-key=") && !tokens.contains("priv-key=");
    !tokens.is_empty() && !only_verifies
}

fn is_same_file(one: &str, other: &str) -> bool {
    matches!((canonicalize(one), canonicalize(other)), (Ok(one), Ok(other)) if one == other)
}

/// The share of a list of URLs that uses TLS.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum TlsUse {
    NoUrl,
    SomeUrls,
    AllUrls,
}

impl TlsUse {
    /// `None` if the list is empty or invalid.
    fn of(list: &str) -> Option<TlsUse> {
        let urls = ServerUrl::parse_list(list).ok().filter(|urls| !urls.is_empty())?;
        Some(match urls.iter().filter(|url| url.is_tls()).count() {
            0 => TlsUse::NoUrl,
            count if count < urls.len() => TlsUse::SomeUrls,
            _ => TlsUse::AllUrls,
        })
    }
}

fn is_in_scope(scope: Scope, settings: &Settings) -> bool {
    let has_peer_tls = settings.has_tls_url("listen-peer-urls");
    match scope {
        Scope::Always => true,
        Scope::ClientTls => settings.has_client_tls(),
        Scope::PeerTls => has_peer_tls,
        Scope::AnyTls => settings.has_client_tls() || has_peer_tls,
        Scope::UncheckedPeers => !has_peer_tls || settings.text("peer-trusted-ca-file").is_none(),
        Scope::Backups => settings.text("backup-url").is_some(),
    }
}

/// True if a setting that is like no flag seems to ask for protection.
fn sounds_protective(setting: &UnusedSetting, is_image: bool) -> bool {
    let name = setting.name.to_ascii_uppercase();
    let is_about_security = words(&name).any(|word| {
        SECURITY_WORDS.contains(&word) || SECURITY_STEMS.iter().any(|stem| word.contains(stem))
    });
    let may_be_foreign =
        setting.cause == Cause::UnknownVariable && name.starts_with("ETCD_") && !is_image;
    let is_on = matches!(&*setting.value.to_ascii_lowercase(), "1" | "on" | "true" | "yes");
    let is_servers =
        name.starts_with("ETCD_ROOT") || words(&name).any(|word| SERVER_WORDS.contains(&word));
    is_about_security
        && !is_waiver(&name, &setting.value)
        && (!may_be_foreign || is_on || is_servers)
}

/// True if an unknown setting asks for less protection. `name` is in upper case.
fn is_waiver(name: &str, value: &str) -> bool {
    let has_any = |expected: &[&str]| words(name).any(|word| expected.contains(&word));
    let denies_anonymous = has_any(&["ANONYMOUS"]) && has_any(&["DISABLE", "NO"]);
    let waives_when_on = has_any(&WAIVER_WORDS) && !denies_anonymous;
    if !is_off(value) {
        return waives_when_on;
    }
    // `ALLOW_NO_AUTH=false` asks for authentication, which is off by default. `INSECURE_SKIP_VERIFY=false` asks for a default.
    let demands_auth = waives_when_on && name.contains("AUTH") && !value.is_empty();
    !demands_auth
}

fn words(name: &str) -> impl Iterator<Item = &str> {
    name.split(|c: char| !c.is_ascii_alphanumeric())
}

fn reason(cause: Cause) -> &'static str {
    match cause {
        Cause::BesideFile => "etcd's flags and variables do not count beside a configuration file",
        Cause::WrongSection => "it is outside its section",
        Cause::Repeated => "a later line sets it again",
        Cause::LaterDocument => "only the file's first YAML document counts, which ends at `---`",
        Cause::UnknownKey => "there is no such key",
        Cause::UnknownVariable => "there is no such variable",
    }
}

/// The way to write the setting.
fn remedy(setting: &UnusedSetting, settings: &Settings) -> String {
    let Some(flag) = setting.flag else {
        return "Remove it: ETCD_ROOT_PASSWORD or --root-password-file enables authentication, and `kvorum --help` lists the \
                settings for TLS and the audit log"
            .to_owned();
    };
    let is_variable_read = !settings.is_file || flag.is_own();
    match (setting.cause, setting.name.split_once('_')) {
        (Cause::UnknownVariable, Some((prefix, _))) if is_variable_read => {
            format!("Write it as {}", variable_name(prefix, flag.name))
        }
        (Cause::Repeated, _) => "Remove one of the two lines".to_owned(),
        _ => format!("Write it in the configuration file as {}", describe_key(flag.name)),
    }
}
