//! The variables and credentials of S3.

use std::sync::Arc;

use object_store::ClientConfigKey;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use reqwest::Certificate;

use super::access::{Access, Purpose, Settings, needs_credentials};
use super::aws_profile::Profile;
use super::client::Cloud;
use super::connector::{Connector, retry_config};
use super::inputs::Inputs;

const STATIC_KEYS: [Key; 2] = [Key::AccessKeyId, Key::SecretAccessKey];
const WEB_IDENTITY: [Key; 2] = [Key::WebIdentityTokenFile, Key::RoleArn];

pub(super) fn connect(
    bucket: &str,
    access: &Access,
    inputs: &mut Inputs,
) -> Result<Arc<dyn Cloud>, String> {
    let mut builder = AmazonS3Builder::new();
    for (key, value) in settings(access, inputs)?.0 {
        builder = builder.with_config(key, value);
    }
    let connector = Connector { certificates: ca_bundle(access, inputs)? };
    let builder = builder
        .with_bucket_name(bucket)
        .with_retry(retry_config(access))
        .with_http_connector(connector);
    Ok(Arc::new(builder.build().map_err(|error| error.to_string())?))
}

fn settings(access: &Access, inputs: &mut Inputs) -> Result<Settings<Key>, String> {
    let mut settings = access.settings("AWS_");
    if !has_credentials(&settings)
        && let Some(profile) = Profile::read(access, inputs)?
    {
        apply_profile(&profile, &mut settings, inputs);
    }
    if !has_credentials(&settings) {
        check_instance_credentials(access, &settings)?;
    }
    check_values(&settings)?;
    if settings.is_plain_http(&Key::Endpoint) || settings.is_plain_http(&Key::S3Endpoint) {
        settings.set_default(Key::Client(ClientConfigKey::AllowHttp), "true");
    }
    // A witness deletes one object at a time, and more servers understand a plain DELETE than the request for many.
    if access.purpose == Purpose::Witness {
        settings.set_default(Key::DisableBulkDelete, "true");
    }
    // A bucket with Object Lock refuses uploads that have no checksum.
    let calculation = access.get("AWS_REQUEST_CHECKSUM_CALCULATION").map(str::to_ascii_lowercase);
    match calculation.as_deref() {
        None | Some("when_supported") => settings.set_default(Key::Checksum, "sha256"),
        Some("when_required") => {}
        Some(_) => {
            return Err(
                "AWS_REQUEST_CHECKSUM_CALCULATION is when_supported or when_required".to_owned()
            );
        }
    }
    Ok(settings)
}

/// `object_store` panics in a request if a value cannot be part of a URL or a header.
fn check_values(settings: &Settings<Key>) -> Result<(), String> {
    let is_plain = |value: &str| value.bytes().all(|byte| byte.is_ascii_graphic());
    let is_url = |value: &str| {
        let url = reqwest::Url::parse(value).ok().filter(|url| url.fragment().is_none());
        is_plain(value) && url.is_some_and(|url| ["http", "https"].contains(&url.scheme()))
    };
    let bad = settings.0.iter().find_map(|(key, value)| match key {
        Key::Endpoint | Key::S3Endpoint if !is_url(value) => {
            Some("the S3 endpoint is not a URL that begins with http:// or https://")
        }
        Key::AccessKeyId | Key::Token | Key::Region | Key::DefaultRegion if !is_plain(value) => {
            Some("the AWS key id, session token or region has a space or a special character")
        }
        _ => None,
    });
    bad.map_or(Ok(()), |error| Err(error.to_owned()))
}

fn has_credentials(settings: &Settings<Key>) -> bool {
    settings.has_all(&STATIC_KEYS) || settings.has_all(&WEB_IDENTITY)
}

fn apply_profile(profile: &Profile, settings: &mut Settings<Key>, inputs: &mut Inputs) {
    for (key, name) in [
        (Key::AccessKeyId, "aws_access_key_id"),
        (Key::SecretAccessKey, "aws_secret_access_key"),
        (Key::Token, "aws_session_token"),
    ] {
        // A token or half of a pair in the variables does not belong to the profile's keys.
        settings.remove(&key);
        if let Some(secret) = profile.get(name) {
            inputs.add_secret(secret);
            settings.set(key, secret);
        }
    }
    if let Some(region) = profile.get("region")
        && settings.get(&Key::DefaultRegion).is_none()
    {
        settings.set_default(Key::Region, region);
    }
    if let Some(endpoint) = profile.get("endpoint_url") {
        settings.set_default(Key::Endpoint, endpoint);
    }
}

/// Succeeds if the credentials of the instance or the container may be requested, and can be.
fn check_instance_credentials(access: &Access, settings: &Settings<Key>) -> Result<(), String> {
    if !access.uses_instance {
        return Err(match access.with_prefix("AWS_CONTAINER_CREDENTIALS_").next() {
            Some((name, _)) => format!(
                "the {} needs credentials: those of {name} are used only with \
                 --backup-instance-credentials",
                access.purpose
            ),
            None => needs_credentials(access, "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
        });
    }
    // `object_store` would ignore the URI, and take the role of the machine.
    if settings.has_all(&[Key::ContainerCredentialsFullUri])
        && !settings.has_all(&[Key::ContainerAuthorizationTokenFile])
        && !settings.has_all(&[Key::ContainerCredentialsRelativeUri])
    {
        return Err("AWS_CONTAINER_CREDENTIALS_FULL_URI cannot be used without \
                    AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"
            .to_owned());
    }
    Ok(())
}

fn ca_bundle(access: &Access, inputs: &mut Inputs) -> Result<Vec<Certificate>, String> {
    let Some(path) = access.get("AWS_CA_BUNDLE") else { return Ok(Vec::new()) };
    let text = inputs.read("AWS_CA_BUNDLE", path.as_ref())?;
    match Certificate::from_pem_bundle(text.as_bytes()) {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => Err(format!("AWS_CA_BUNDLE {path} is not a file of PEM certificates")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEYS: [(&str, &str); 2] =
        [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")];

    fn settings_of(variables: &[(&str, &str)]) -> Result<Settings<Key>, String> {
        let access = Access::of(variables);
        settings(&access, &mut Inputs::of(&access))
    }

    #[test]
    fn uploads_have_a_checksum_unless_it_is_turned_off() {
        let with = |value| [KEYS[0], KEYS[1], ("AWS_REQUEST_CHECKSUM_CALCULATION", value)];
        assert_eq!(settings_of(&KEYS).unwrap().get(&Key::Checksum), Some("sha256"));
        assert_eq!(settings_of(&with("WHEN_REQUIRED")).unwrap().get(&Key::Checksum), None);
        assert!(settings_of(&with("never")).is_err());
    }

    #[test]
    fn a_profile_is_used_if_the_variables_have_no_keys_and_its_secrets_are_hidden() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("credentials");
        let text = "[default]\naws_access_key_id=AKIA2\naws_secret_access_key=s2\nregion=south\n";
        std::fs::write(&path, text).unwrap();
        let file = ("AWS_SHARED_CREDENTIALS_FILE", path.to_str().unwrap());
        let of_variables = settings_of(&[file, KEYS[0], KEYS[1]]).unwrap();
        assert_eq!(of_variables.get(&Key::AccessKeyId), Some("id"));

        let access = Access::of(&[file, ("AWS_SESSION_TOKEN", "stray")]);
        let mut inputs = Inputs::of(&access);
        let of_file = settings(&access, &mut inputs).unwrap();
        assert_eq!(of_file.get(&Key::AccessKeyId), Some("AKIA2"));
        assert_eq!(of_file.get(&Key::Region), Some("south"));
        assert_eq!(of_file.get(&Key::Token), None);
        assert_eq!(inputs.hide("AKIA2 s2"), "[hidden] [hidden]");
    }

    #[test]
    fn values_that_cannot_be_sent_are_refused() {
        for bad in [
            ("AWS_ENDPOINT_URL", "http://localhost:9000 # minio"),
            ("AWS_ENDPOINT_URL", "localhost:9000"),
            ("AWS_SESSION_TOKEN", "token\0\0"),
        ] {
            assert!(settings_of(&[KEYS[0], KEYS[1], bad]).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_ca_bundle_without_certificates_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let access = Access::of(&[("AWS_CA_BUNDLE", file.path().to_str().unwrap())]);
        let error = ca_bundle(&access, &mut Inputs::of(&access)).unwrap_err();
        assert!(error.contains("is not a file of PEM certificates"), "{error}");
    }
}
