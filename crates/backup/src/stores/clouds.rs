//! URLs and credentials of the stores.
//!
//! Without credentials, `object_store` asks the cloud's metadata address. So each cloud's variables are checked here first.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as S3Key};
use object_store::azure::{AzureConfigKey as AzureKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey as GoogleKey};
use object_store::path::Path;
use object_store::{ClientConfigKey, ObjectStore, RetryConfig};

use super::bucket::Bucket;
use super::executor::Executor;
use super::folder::Folder;
use crate::error::Error;
use crate::location::Location;

/// A failed request is repeated so often, within this time. The uploader tries again later.
const RETRIES_MAX: usize = 3;
const RETRY_TIME_MAX: Duration = Duration::from_secs(30);

/// A variable with one of these in its name holds a credential, unless it names a file.
const SECRET_WORDS: [&str; 4] = ["KEY", "SECRET", "TOKEN", "SAS"];

type Store = Arc<dyn ObjectStore>;

/// The means to sign requests.
#[derive(Clone, Default)]
pub struct Access {
    /// The variables of the environment. Those of the location's cloud are used.
    pub variables: BTreeMap<String, String>,
    /// True if the cloud's metadata address may be asked for credentials.
    pub uses_instance: bool,
}

impl Access {
    /// With the variables of this process.
    pub fn of_process(uses_instance: bool) -> Access {
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            name.into_string().ok().zip(value.into_string().ok())
        };
        Access { variables: std::env::vars_os().filter_map(text).collect(), uses_instance }
    }

    /// The values are trimmed: a secret that comes from a file often ends in a newline.
    fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a String, &'a str)> {
        let own = self.variables.iter().filter(move |(name, _)| name.starts_with(prefix));
        own.map(|(name, value)| (name, value.trim())).filter(|(_, value)| !value.is_empty())
    }

    fn settings<Key: FromStr>(&self, prefix: &str) -> Vec<(Key, String)> {
        let own = self.with_prefix(prefix);
        own.filter_map(|(name, value)| {
            Some((name.to_ascii_lowercase().parse().ok()?, value.to_owned()))
        })
        .collect()
    }

    /// Succeeds if one of the sets of keys is complete.
    fn require<Key: PartialEq>(
        &self,
        settings: &[(Key, String)],
        sets: &[&[Key]],
        advice: &str,
    ) -> Result<(), String> {
        let is_set = |key: &Key| settings.iter().any(|(known, _)| known == key);
        match self.uses_instance || sets.iter().any(|keys| keys.iter().all(is_set)) {
            true => Ok(()),
            false => Err(format!(
                "the backup location needs credentials: set {advice}, or let --backup-instance-credentials ask the cloud's \
                 metadata address"
            )),
        }
    }
}

impl Location {
    /// Checks the URL and the credentials. Makes no request.
    pub fn open(url: &str, access: &Access, executor: Executor) -> Result<Location, Error> {
        let secrets = Secrets::of(access);
        let (client, prefix) =
            connect(url, access).map_err(|text| Error::Setting(secrets.hide(&text)))?;
        let store: Arc<dyn crate::location::Store> = match client {
            Some(client) => Arc::new(Bucket { client, secrets, prefix, executor }),
            None => Arc::new(Folder::new(format!("/{prefix}").into(), executor)),
        };
        Ok(Location::of_store(url, store))
    }
}

/// The client of a URL, or None for a folder, and the path in it.
fn connect(url: &str, access: &Access) -> Result<(Option<Store>, Path), String> {
    // The URL is not shown, since it may hold a credential.
    let bad = |what: &str| {
        format!(
            "a backup location is file:///PATH, s3://BUCKET/PATH, gs://BUCKET/PATH or az://CONTAINER/PATH{what}"
        )
    };
    let (scheme, rest) = url.split_once("://").ok_or_else(|| bad(""))?;
    let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
    if bucket.contains(['@', ':']) || (scheme != "file" && rest.contains('?')) {
        return Err(bad(", without credentials, a port or a query: those come from variables"));
    }
    let prefix =
        Path::from_url_path(path).map_err(|_| bad(", without empty parts, `.` or `..`"))?;
    let retry = RetryConfig {
        max_retries: RETRIES_MAX,
        retry_timeout: RETRY_TIME_MAX,
        ..RetryConfig::default()
    };
    let store = match (scheme, bucket.is_empty()) {
        ("file", true) if !prefix.is_root() => None,
        ("s3", false) => Some(s3(bucket, access, retry)?),
        ("gs", false) => Some(google(bucket, access, retry)?),
        ("az", false) => Some(azure(bucket, access, retry)?),
        _ => return Err(bad("")),
    };
    Ok((store, prefix))
}

fn s3(bucket: &str, access: &Access, retry: RetryConfig) -> Result<Store, String> {
    let settings = access.settings("AWS_");
    let sets = [
        &[S3Key::AccessKeyId, S3Key::SecretAccessKey][..],
        &[S3Key::WebIdentityTokenFile, S3Key::RoleArn],
    ];
    access.require(&settings, &sets, "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")?;
    let is_endpoint = |key: &S3Key| matches!(key, S3Key::Endpoint | S3Key::S3Endpoint);
    let is_plain =
        settings.iter().any(|(key, value)| is_endpoint(key) && value.starts_with("http://"));
    let builder = AmazonS3Builder::new()
        .with_config(S3Key::Client(ClientConfigKey::AllowHttp), is_plain.to_string());
    let builder =
        settings.into_iter().fold(builder, |builder, (key, value)| builder.with_config(key, value));
    shared(builder.with_bucket_name(bucket).with_retry(retry).build())
}

fn google(bucket: &str, access: &Access, retry: RetryConfig) -> Result<Store, String> {
    let settings = access.settings("GOOGLE_");
    let sets = [
        &[GoogleKey::ApplicationCredentials][..],
        &[GoogleKey::ServiceAccount],
        &[GoogleKey::ServiceAccountKey],
    ];
    access.require(&settings, &sets, "GOOGLE_APPLICATION_CREDENTIALS")?;
    let builder = GoogleCloudStorageBuilder::new().with_bucket_name(bucket).with_retry(retry);
    shared(
        settings
            .into_iter()
            .fold(builder, |builder, (key, value)| builder.with_config(key, value))
            .build(),
    )
}

fn azure(container: &str, access: &Access, retry: RetryConfig) -> Result<Store, String> {
    let mut settings = access.settings("AZURE_");
    // It could choose the metadata address in spite of a key.
    settings.retain(|(key, _)| access.uses_instance || *key != AzureKey::CredentialType);
    let sets = [
        &[AzureKey::AccessKey][..],
        &[AzureKey::SasKey],
        &[AzureKey::Token],
        &[AzureKey::ClientId, AzureKey::AuthorityId, AzureKey::ClientSecret],
        &[AzureKey::ClientId, AzureKey::AuthorityId, AzureKey::FederatedTokenFile],
    ];
    access.require(&settings, &sets, "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY")?;
    let builder = MicrosoftAzureBuilder::new().with_container_name(container).with_retry(retry);
    shared(
        settings
            .into_iter()
            .fold(builder, |builder, (key, value)| builder.with_config(key, value))
            .build(),
    )
}

fn shared(built: object_store::Result<impl ObjectStore>) -> Result<Store, String> {
    Ok(Arc::new(built.map_err(|error| error.to_string())?))
}

/// The credentials, which a server may repeat in its errors.
pub(super) struct Secrets(Vec<String>);

impl Secrets {
    pub(super) fn of(access: &Access) -> Secrets {
        let own =
            ["AWS_", "GOOGLE_", "AZURE_"].into_iter().flat_map(|prefix| access.with_prefix(prefix));
        let secret = own.filter(|(name, _)| {
            SECRET_WORDS.iter().any(|word| name.contains(word)) && !name.ends_with("_FILE")
        });
        Secrets(secret.map(|(_, value)| value.to_owned()).collect())
    }

    /// Removes them from a text, and the queries of URLs, which may be signed.
    pub(super) fn hide(&self, text: &str) -> String {
        let text =
            self.0.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "[hidden]"));
        let words = text.split(' ').map(|word| {
            word.split_once('?').filter(|_| word.contains("://")).map_or(word, |it| it.0)
        });
        words.collect::<Vec<_>>().join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(variables: &[(&str, &str)]) -> Access {
        let variables =
            variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Access { variables, uses_instance: false }
    }

    /// No store is used, so no request is made.
    #[test]
    fn a_cloud_without_credentials_is_refused() {
        let incomplete = access(&[
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", ""),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/role"),
            ("AZURE_STORAGE_ACCOUNT_NAME", "account"),
            ("AZURE_CLIENT_ID", "client"),
        ]);
        for url in ["s3://bucket/path", "gs://bucket", "az://container"] {
            assert!(connect(url, &incomplete).unwrap_err().contains("needs credentials"), "{url}");
        }
    }

    #[test]
    fn a_bad_url_is_refused_and_not_shown() {
        for url in [
            "/word",
            "file://word/a",
            "file:///",
            "file:///a/../word",
            "ftp://word",
            "s3://id:word@b",
            "az://c?sig=word",
        ] {
            let error = connect(url, &access(&[])).unwrap_err();
            assert!(
                error.starts_with("a backup location is") && !error.contains("word"),
                "{url}: {error}"
            );
        }
        assert_eq!(
            connect("file:///my%20disk/kv/", &access(&[])).unwrap().1.as_ref(),
            "my disk/kv"
        );
    }

    #[test]
    fn credentials_and_signed_queries_are_hidden() {
        let secrets =
            Secrets::of(&access(&[("AWS_ACCESS_KEY_ID", "AKIA1\n"), ("AWS_REGION", "north")]));
        let hidden = secrets.hide("PUT https://north/a?sig=x failed: <Key>AKIA1</Key> why?");
        assert_eq!(hidden, "PUT https://north/a failed: <Key>[hidden]</Key> why?");
    }
}
