//! The variables and credentials of Azure Blob Storage.

use std::sync::Arc;

use object_store::ClientConfigKey;
use object_store::azure::{AzureConfigKey as Key, MicrosoftAzureBuilder};

use super::access::{Access, Settings, needs_credentials};
use super::client::Cloud;
use super::connector::{Connector, retry_config};
use super::inputs::Inputs;

const USUAL_VARIABLES: &str = "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY";

/// Each of these sets of keys is a credential.
const CREDENTIALS: [&[Key]; 5] = [
    &[Key::AccessKey],
    &[Key::SasKey],
    &[Key::Token],
    &[Key::ClientId, Key::AuthorityId, Key::ClientSecret],
    &[Key::ClientId, Key::AuthorityId, Key::FederatedTokenFile],
];

/// The variables of credentials that cannot be used, and their kinds.
const UNSUPPORTED: [(&str, &str); 3] = [
    ("AZURE_STORAGE_CONNECTION_STRING", "a connection string"),
    ("AZURE_CLIENT_CERTIFICATE_PATH", "a client certificate"),
    ("AZURE_PASSWORD", "a user's password"),
];

pub(super) fn connect(
    container: &str,
    access: &Access,
    _inputs: &mut Inputs,
) -> Result<Arc<dyn Cloud>, String> {
    let mut settings = access.settings("AZURE_");
    check_credentials(access, &settings)?;
    if !access.uses_instance {
        // It could choose the metadata address in spite of a key.
        settings.remove(&Key::CredentialType);
    }
    if settings.is_plain_http(&Key::Endpoint) {
        settings.set_default(Key::Client(ClientConfigKey::AllowHttp), "true");
    }
    let mut builder = MicrosoftAzureBuilder::new();
    for (key, value) in settings.0 {
        builder = builder.with_config(key, value);
    }
    let builder = builder
        .with_container_name(container)
        .with_retry(retry_config(access))
        .with_http_connector(Connector::default());
    Ok(Arc::new(builder.build().map_err(|error| error.to_string())?))
}

fn check_credentials(access: &Access, settings: &Settings<Key>) -> Result<(), String> {
    let has_credentials = CREDENTIALS.iter().any(|keys| settings.has_all(keys));
    let can_use_instance = access.uses_instance && settings.has_all(&[Key::AccountName]);
    if has_credentials || can_use_instance {
        return Ok(());
    }
    Err(match UNSUPPORTED.iter().find(|(variable, _)| access.get(variable).is_some()) {
        Some((variable, kind)) => {
            format!("{kind} ({variable}) is not supported: set {USUAL_VARIABLES}")
        }
        None if access.uses_instance => {
            format!("the {} needs AZURE_STORAGE_ACCOUNT_NAME", access.purpose)
        }
        None => needs_credentials(access, USUAL_VARIABLES),
    })
}
