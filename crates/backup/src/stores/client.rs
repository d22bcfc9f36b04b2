//! A bucket's client, which is built again when a file with credentials or certificates changes.

use std::sync::Arc;

use object_store::ObjectStore;
use object_store::multipart::MultipartStore;
use parking_lot::Mutex;

use super::access::Access;
use super::inputs::Inputs;

/// The API of a cloud. Multipart uploads go by their id, so that one outlasts the client that began it.
pub(super) trait Cloud: ObjectStore + MultipartStore {}

impl<T: ObjectStore + MultipartStore> Cloud for T {}

/// Builds the API for a bucket, without a request. It reads all files through the inputs.
pub(super) type Connect = fn(&str, &Access, &mut Inputs) -> Result<Arc<dyn Cloud>, String>;

/// A cloud's API with one set of credentials.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) cloud: Arc<dyn Cloud>,
    inputs: Arc<Inputs>,
    /// The reason why the files, as they are now, cannot be used. They may be half written.
    reload_error: Option<String>,
}

impl Client {
    /// The text of a failed request, without secrets.
    pub(super) fn describe(&self, failure: &str) -> String {
        let failure = self.inputs.hide(failure);
        match &self.reload_error {
            Some(error) => format!("{failure}; the earlier credentials were used, since: {error}"),
            None => failure,
        }
    }
}

pub(super) struct ReloadingClient {
    connect: Connect,
    bucket: String,
    access: Access,
    state: Mutex<State>,
}

#[derive(Clone)]
struct State {
    client: Client,
    /// The inputs of the last attempt. They are the client's, unless that attempt has failed.
    attempted: Arc<Inputs>,
}

impl ReloadingClient {
    pub(super) fn new(
        connect: Connect,
        bucket: &str,
        access: &Access,
    ) -> Result<ReloadingClient, String> {
        let mut inputs = Inputs::of(access);
        let cloud = connect(bucket, access, &mut inputs).map_err(|error| inputs.hide(&error))?;
        let inputs = Arc::new(inputs);
        let client = Client { cloud, inputs: inputs.clone(), reload_error: None };
        Ok(ReloadingClient {
            connect,
            bucket: bucket.to_owned(),
            access: access.clone(),
            state: Mutex::new(State { client, attempted: inputs }),
        })
    }

    /// The client, if it depends on no file and so never changes.
    pub(super) fn fixed(&self) -> Option<Client> {
        let state = self.state.lock();
        (!state.attempted.has_files()).then(|| state.client.clone())
    }

    /// Reads the files, and returns a client with their content. If they cannot be used, the last good client stays.
    pub(super) fn reload(&self) -> Client {
        // The lock is not held during the reads, which may hang.
        let State { client, attempted } = self.state.lock().clone();
        if !attempted.have_changed() {
            return client;
        }
        let mut inputs = Inputs::of(&self.access);
        let built = (self.connect)(&self.bucket, &self.access, &mut inputs);
        let inputs = Arc::new(inputs);
        let client = match built {
            Ok(cloud) => Client { cloud, inputs: inputs.clone(), reload_error: None },
            Err(error) => Client { reload_error: Some(inputs.hide(&error)), ..client },
        };
        *self.state.lock() = State { client: client.clone(), attempted: inputs };
        client
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use object_store::memory::InMemory;

    use super::*;

    /// The bucket's name is the path of a file that holds one secret.
    fn connect(path: &str, _: &Access, inputs: &mut Inputs) -> Result<Arc<dyn Cloud>, String> {
        let secret = inputs.read("the key file", path.as_ref())?;
        inputs.add_secret(&secret);
        Ok(Arc::new(InMemory::new()))
    }

    #[test]
    fn a_changed_file_gives_a_new_client_and_a_missing_one_keeps_the_old() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        fs::write(&path, "first").unwrap();
        let reloading =
            ReloadingClient::new(connect, path.to_str().unwrap(), &Access::default()).unwrap();
        assert!(reloading.fixed().is_none());
        let first = reloading.reload();
        assert!(Arc::ptr_eq(&first.cloud, &reloading.reload().cloud));

        fs::remove_file(&path).unwrap();
        let stale = reloading.reload();
        assert!(Arc::ptr_eq(&first.cloud, &stale.cloud));
        let text = stale.describe("first is expired");
        assert!(text.starts_with("[hidden] is expired") && text.contains("cannot read"), "{text}");

        fs::write(&path, "other").unwrap();
        let second = reloading.reload();
        assert!(!Arc::ptr_eq(&first.cloud, &second.cloud));
        assert_eq!(second.describe("other is wrong"), "[hidden] is wrong");
    }
}
