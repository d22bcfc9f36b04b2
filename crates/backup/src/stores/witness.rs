//! A folder or a bucket as the location of a witness.
//!
//! A call runs on the executor, and goes on when its caller stops waiting. So a slow handshake still leaves a connection for the
//! next call.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kvorum_disk::RealDisk;
use kvorum_witness::{Answer, Call, Folder, PendingAnswer, Store, StoreError, Stored, Version};
use object_store::path::Path;
use object_store::{Error as CloudError, ObjectStoreExt, PutMode, UpdateVersion};
use tokio::sync::Semaphore;

use super::access::Access;
use super::bucket::failure;
use super::client::{Cloud, ReloadingClient};
use super::executor::Executor;
use super::url::Target;
use crate::error::Error;

/// The most calls in flight. Each one into a network file system that hangs takes a thread.
const CALLS_MAX: usize = 64;

/// The time after which a request to a bucket is dropped.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(20);

/// A longer object is no record, and is not read.
const OBJECT_BYTES_MAX: u64 = 1024;

struct WitnessStore {
    backend: Arc<Backend>,
    executor: Executor,
    permits: Arc<Semaphore>,
}

enum Backend {
    Folder(Arc<Folder>),
    Bucket(Arc<ReloadingClient>, Path),
}

/// Checks the URL and the credentials of a witness's location. Makes no request.
pub fn open_witness(
    url: &str,
    access: Access,
    executor: Executor,
) -> Result<Arc<dyn Store>, Error> {
    let backend = match Target::open(url, &Access { fails_fast: true, ..access })? {
        Target::Folder(root) => {
            Backend::Folder(Arc::new(Folder::new(Arc::new(RealDisk::new()), root)))
        }
        Target::Bucket(client, prefix) => Backend::Bucket(client, prefix),
    };
    let permits = Arc::new(Semaphore::new(CALLS_MAX));
    Ok(Arc::new(WitnessStore { backend: Arc::new(backend), executor, permits }))
}

impl Store for WitnessStore {
    fn call(&self, name: &str, call: Call) -> PendingAnswer {
        let backend = self.backend.clone();
        let name = name.to_owned();
        let permit = self.permits.clone().try_acquire_owned();
        let task = self.executor.spawn(async move {
            let _permit = permit.map_err(|_| failed("too many earlier requests hang"))?;
            backend.execute(name, call).await
        });
        // `object_store` panics on some settings.
        let panicked = |_| failed("cannot build a request: check the endpoint and the credentials");
        Box::pin(async move { task.await.map_err(panicked)? })
    }
}

impl Backend {
    async fn execute(&self, name: String, call: Call) -> Answer {
        let (reloading, prefix) = match self {
            Backend::Bucket(reloading, prefix) => (reloading.clone(), prefix),
            Backend::Folder(folder) => {
                let folder = folder.clone();
                let calling = tokio::task::spawn_blocking(move || folder.execute(&name, call));
                return calling.await.map_err(failed)?;
            }
        };
        let client = match reloading.fixed() {
            Some(client) => client,
            None => {
                tokio::task::spawn_blocking(move || reloading.reload()).await.map_err(failed)?
            }
        };
        let path = prefix.parts().chain(Path::from(name).parts()).collect();
        let requesting = request(&client.cloud, &path, call);
        match tokio::time::timeout(REQUEST_TIME_MAX, requesting).await.map_err(failed)? {
            Ok(stored) => Ok(stored),
            Err(CloudError::Precondition { .. } | CloudError::AlreadyExists { .. }) => {
                Err(StoreError::Conflict)
            }
            Err(error) => Err(failed(failure(&error, &client))),
        }
    }
}

async fn request(
    cloud: &Arc<dyn Cloud>,
    path: &Path,
    call: Call,
) -> object_store::Result<Option<Stored>> {
    let (mode, text) = match call {
        Call::Read => return read(cloud, path).await,
        Call::Delete => return cloud.delete(path).await.map(|()| None),
        Call::Create(text) => (PutMode::Create, text),
        Call::Replace(Version { tag, generation }, text) => {
            (PutMode::Update(UpdateVersion { e_tag: tag, version: generation }), text)
        }
    };
    let written = cloud.put_opts(path, text.clone().into(), mode.into()).await?;
    Ok(Some(Stored { text, version: Version { tag: written.e_tag, generation: written.version } }))
}

async fn read(cloud: &Arc<dyn Cloud>, path: &Path) -> object_store::Result<Option<Stored>> {
    let object = match cloud.get(path).await {
        Ok(object) if object.meta.size <= OBJECT_BYTES_MAX => object,
        Ok(_) | Err(CloudError::NotFound { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };
    let version =
        Version { tag: object.meta.e_tag.clone(), generation: object.meta.version.clone() };
    let text = String::from_utf8_lossy(&object.bytes().await?).into_owned();
    Ok(Some(Stored { text, version }))
}

fn failed(error: impl fmt::Display) -> StoreError {
    StoreError::Failed(error.to_string())
}

impl fmt::Debug for WitnessStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WitnessStore").finish_non_exhaustive()
    }
}
