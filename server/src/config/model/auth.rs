//! Settings of users' tokens and passwords.
//!
//! `--auth-token` is `simple`, or `jwt` with options: `jwt,pub-key=FILE,priv-key=FILE,sign-method=RS256,ttl=10m`. Set to
//! nothing, it switches tokens off, and users are known by their certificates alone.

use std::path::PathBuf;
use std::time::Duration;

use kvorum_auth::Secret;
use kvorum_client::secrets::REDACTED;
use kvorum_types::parse_duration;

use crate::config::error::ConfigError;
use crate::config::flags::settings::Settings;

/// The costs that bcrypt knows.
const BCRYPT_COSTS: std::ops::RangeInclusive<u64> = 4..=31;
const BCRYPT_COST: u32 = 10;

/// The life of a JWT without `ttl`.
const JWT_TTL: Duration = Duration::from_secs(300);

/// Maximum length of an unknown kind of tokens that an error repeats.
const KIND_BYTES_MAX: usize = 7;

const JWT_METHODS: &str =
    "HS256, HS384, HS512, RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, ES512 or EdDSA";

/// Tokens and passwords, with which users prove who they are.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct AuthOptions {
    /// The tokens that this member makes and accepts. All members need the same.
    pub tokens: TokenOptions,
    /// The time after which an unused simple token is invalid.
    pub token_ttl: Duration,
    /// The cost of hashing a password, from 4 to 31. Each step doubles it.
    pub bcrypt_cost: u32,
    /// A file with the password of the user `root`, who is added if missing. With it, authentication is always on.
    pub root_password_file: Option<PathBuf>,
    /// The password in `ETCD_ROOT_PASSWORD`, which acts like one in that file. The file wins.
    pub(crate) root_password: Option<Secret>,
    /// Gives `root` the password in that file, if this is the auth revision when the member starts. The change raises the revision,
    /// so it is made once.
    pub reset_root_password_at: Option<u64>,
    /// Maximum number of leases of each user without the role root. `None`: as many as take a quarter of the quota.
    pub leases_per_user_max: Option<u64>,
}

impl Default for AuthOptions {
    fn default() -> AuthOptions {
        AuthOptions {
            tokens: TokenOptions::Simple,
            token_ttl: Duration::from_secs(300),
            bcrypt_cost: BCRYPT_COST,
            root_password_file: None,
            root_password: None,
            reset_root_password_at: None,
            leases_per_user_max: None,
        }
    }
}

impl AuthOptions {
    /// True if root's password is configured, so that no client may be served while authentication is off.
    pub(crate) fn has_root_password(&self) -> bool {
        self.root_password_file.is_some() || self.root_password.is_some()
    }
}

/// The kind of tokens.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum TokenOptions {
    /// Tokens signed with a key that the members share.
    Simple,
    /// JSON web tokens, signed with keys from files.
    Jwt(JwtOptions),
    /// None: users are known by their certificates.
    Off,
}

/// Options of JSON web tokens.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct JwtOptions {
    /// The signing method, such as `RS256`.
    pub sign_method: String,
    /// The file with the public key. Not needed beside a private key.
    pub public_key: Option<PathBuf>,
    /// The file with the private key, or with the secret of an `HS` method. Without it, tokens are only checked.
    pub private_key: Option<PathBuf>,
    /// The life of a token.
    pub ttl: Duration,
}

/// An error in `--auth-token`.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum AuthOptionError {
    /// A value that is no number.
    #[error(transparent)]
    Value(#[from] ConfigError),
    /// Neither `simple` nor `jwt`.
    #[error("--auth-token is 'simple' or 'jwt,sign-method=METHOD,priv-key=FILE', not {0:?}")]
    UnknownKind(String),
    /// Options follow `simple`, which has none.
    #[error(
        "--auth-token simple takes no options: set the life of its tokens with --auth-token-ttl"
    )]
    OptionsOfSimple,
    /// An option that is no `name=value`, does not exist, or is given twice.
    #[error(
        "--auth-token has the option {0:?}: the options of jwt are sign-method, pub-key, priv-key and ttl, each once \
         and as name=value"
    )]
    BadOption(String),
    /// No signing method, or an unknown one.
    #[error("--auth-token needs sign-method={JWT_METHODS}, not {0:?}")]
    SignMethod(String),
    /// No key.
    #[error("--auth-token needs {0}")]
    MissingKey(&'static str),
    /// The life of a token is no duration above zero.
    #[error("--auth-token has ttl={0}: it must be a time above 0 such as 5m")]
    Ttl(String),
    /// `--auth-token-ttl` asks for a shorter life than JWTs get.
    #[error(
        "--auth-token-ttl is only for simple tokens, and JWTs would live longer: write ttl={0}s in --auth-token instead"
    )]
    TtlOfSimpleTokens(u64),
    /// A cost above the highest that bcrypt has.
    #[error("--bcrypt-cost must be from 4 to 31, not {0}")]
    BcryptCost(u64),
}

/// Reads the flags. Also returns warnings.
pub(crate) fn auth(settings: &Settings) -> Result<(AuthOptions, Vec<String>), AuthOptionError> {
    let tokens = match settings.text("auth-token") {
        Some(text) => tokens(text)?,
        None if settings.is_set("auth-token") => TokenOptions::Off,
        None => TokenOptions::Simple,
    };
    let defaults = AuthOptions::default();
    let token_ttl = settings.number("auth-token-ttl")?.filter(|seconds| *seconds > 0);
    let token_ttl = token_ttl.map_or(defaults.token_ttl, Duration::from_secs);
    if let TokenOptions::Jwt(jwt) = &tokens
        && token_ttl != defaults.token_ttl
        && token_ttl < jwt.ttl
    {
        return Err(AuthOptionError::TtlOfSimpleTokens(token_ttl.as_secs()));
    }
    let mut warnings = Vec::new();
    let given = settings.number("bcrypt-cost")?;
    if let Some(cost) = given.filter(|cost| cost > BCRYPT_COSTS.end()) {
        return Err(AuthOptionError::BcryptCost(cost));
    }
    // As in etcd, a cost that is too low gives the default, which protects more.
    let cost = given.filter(|cost| BCRYPT_COSTS.contains(cost));
    if let (Some(given), None) = (given, cost) {
        warnings
            .push(format!("--bcrypt-cost must be from 4 to 31, not {given}: using {BCRYPT_COST}"));
    }
    let bcrypt_cost = cost.and_then(|cost| u32::try_from(cost).ok()).unwrap_or(BCRYPT_COST);
    let options = AuthOptions {
        tokens,
        token_ttl,
        bcrypt_cost,
        root_password_file: settings.text("root-password-file").map(PathBuf::from),
        root_password: settings.root_password.clone(),
        reset_root_password_at: settings.number("reset-root-password")?,
        leases_per_user_max: settings.number("max-leases-per-user")?.filter(|count| *count > 0),
    };
    Ok((options, warnings))
}

fn tokens(text: &str) -> Result<TokenOptions, AuthOptionError> {
    let (kind, options) = text.split_once(',').unwrap_or((text, ""));
    match kind {
        "simple" if options.is_empty() => Ok(TokenOptions::Simple),
        "simple" => Err(AuthOptionError::OptionsOfSimple),
        "jwt" => jwt(options).map(TokenOptions::Jwt),
        // Anything longer than a mistyped kind may be a token itself.
        other if other.len() > KIND_BYTES_MAX => {
            Err(AuthOptionError::UnknownKind(REDACTED.to_owned()))
        }
        other => Err(AuthOptionError::UnknownKind(other.to_owned())),
    }
}

/// Parses the options of `--auth-token jwt`: `name=value` pairs, separated by commas.
fn jwt(options: &str) -> Result<JwtOptions, AuthOptionError> {
    // Each option may be given once.
    let [mut sign_method, mut public_key, mut private_key, mut ttl] = [const { None }; 4];
    for option in options.split(',').filter(|option| !option.is_empty()) {
        let bad = || AuthOptionError::BadOption(without_value(option).to_owned());
        let (name, value) = option.split_once('=').ok_or_else(bad)?;
        let slot = match name {
            "sign-method" => &mut sign_method,
            "pub-key" => &mut public_key,
            "priv-key" => &mut private_key,
            "ttl" => &mut ttl,
            _ => return Err(bad()),
        };
        if slot.is_some() {
            return Err(bad());
        }
        *slot = Some(value);
    }

    // `JWT_METHODS` is the list as the error prints it, so its "or" and its empty words are no methods.
    let sign_method = sign_method.unwrap_or_default().to_owned();
    let is_known = !sign_method.is_empty()
        && JWT_METHODS.split([',', ' ']).any(|method| method == sign_method && method != "or");
    if !is_known {
        return Err(AuthOptionError::SignMethod(sign_method));
    }

    // HMAC needs its shared secret. The other methods can verify tokens with the public key alone.
    let file = |value: Option<&str>| value.filter(|path| !path.is_empty()).map(PathBuf::from);
    let public_key = file(public_key);
    let private_key = file(private_key);
    let is_hmac = sign_method.starts_with("HS");
    if is_hmac && private_key.is_none() {
        return Err(AuthOptionError::MissingKey("priv-key=FILE with the secret"));
    }
    if public_key.is_none() && private_key.is_none() {
        return Err(AuthOptionError::MissingKey("priv-key=FILE, or pub-key=FILE to only check"));
    }

    // A TTL of zero would make every token expire at once.
    let ttl = match ttl.filter(|ttl| !ttl.is_empty()) {
        None => JWT_TTL,
        Some(text) => match parse_duration(text) {
            Ok(ttl) if !ttl.is_zero() => ttl,
            _ => return Err(AuthOptionError::Ttl(text.to_owned())),
        },
    };
    Ok(JwtOptions { sign_method, public_key, private_key, ttl })
}

/// The name of an option. Its value may be a secret, and so may a word without a name.
fn without_value(option: &str) -> &str {
    option.split_once('=').map_or(REDACTED, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kinds_of_tokens_are_read_with_their_options() {
        assert_eq!(tokens("simple"), Ok(TokenOptions::Simple));
        let expected = JwtOptions {
            sign_method: "RS256".to_owned(),
            public_key: Some("a.pub".into()),
            private_key: Some("a.key".into()),
            ttl: Duration::from_secs(600),
        };
        let text = "jwt,pub-key=a.pub,priv-key=a.key,sign-method=RS256,ttl=10m";
        assert_eq!(tokens(text), Ok(TokenOptions::Jwt(expected.clone())));
        let checked = JwtOptions { private_key: None, ttl: JWT_TTL, ..expected };
        assert_eq!(tokens("jwt,sign-method=RS256,pub-key=a.pub"), Ok(TokenOptions::Jwt(checked)));
    }

    #[test]
    fn wrong_options_are_refused_with_those_that_are_possible() {
        for (text, expected) in [
            ("simpel", "not \"simpel\""),
            ("jwt", "sign-method="),
            ("jwt,sign-method=or", "HS256"),
            ("jwt,sign-method=none,priv-key=a", "HS256"),
            ("jwt,sign-method=RS256", "needs priv-key"),
            ("jwt,sign-method=HS256,pub-key=a", "with the secret"),
            ("jwt,sign-method=RS256,priv-key=a,ttl=5", "ttl=5"),
            ("jwt,sign-method=RS256,priv-key=a,ttl=0s", "ttl=0s"),
            ("jwt,sign-method=RS256,sign-method=RS256", "each once"),
            ("jwt,key=a", "pub-key, priv-key"),
            ("jwt,key", "name=value"),
        ] {
            let refused = tokens(text).unwrap_err().to_string();
            assert!(refused.contains(expected), "{text}: {refused}");
        }
    }
}
