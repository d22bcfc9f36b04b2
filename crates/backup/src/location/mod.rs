//! A folder or a bucket, behind blocking calls. Each request has a time limit, and at most one chunk is in memory.

mod clouds;
mod transfer;

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use self::clouds::Secrets;
use crate::error::Error;
use crate::name::Object;

pub use self::clouds::Access;

/// The place of the backups of one or more clusters.
pub struct Location {
    url: String,
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    /// The folder of a `file` URL.
    folder: Option<PathBuf>,
    secrets: Secrets,
    /// None only while this is dropped.
    runtime: Option<Runtime>,
    canceller: Canceller,
}

/// Ends all calls to a location, now and later.
#[derive(Clone, Debug, Default)]
pub struct Canceller(watch::Sender<bool>);

impl Canceller {
    /// Cancels.
    pub fn cancel(&self) {
        self.0.send_replace(true);
    }
}

impl Location {
    /// Checks the URL and the credentials. Makes no request.
    pub fn open(url: &str, access: &Access) -> Result<Location, Error> {
        let secrets = Secrets::of(access);
        let (store, prefix) =
            clouds::connect(url, access).map_err(|text| Error::Setting(secrets.hide(&text)))?;
        let folder = url.starts_with("file:").then(|| format!("/{prefix}").into());
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("kv-backup-io")
            .enable_all()
            .build()?;
        Ok(Location {
            url: url.to_owned(),
            store,
            prefix,
            folder,
            secrets,
            runtime: Some(runtime),
            canceller: Canceller::default(),
        })
    }

    /// Its URL, which has no credentials.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The handle that ends its calls.
    pub fn canceller(&self) -> Canceller {
        self.canceller.clone()
    }

    /// Lists, writes and deletes, as an uploader has to. `name` tells the caller from others.
    pub fn check(&self, name: &str) -> Result<(), Error> {
        let (name, mut listing) = (format!("check-{name}"), self.store.list(Some(&self.prefix)));
        self.request("", async { listing.next().await.transpose() })?;
        self.writer(&name, &|_| {}).finish()?;
        self.delete(&name)
    }

    /// Waits for a future, unless the location is cancelled.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> Result<T, Error> {
        let mut cancelled = self.canceller.0.subscribe();
        self.runtime().block_on(async {
            match select(pin!(cancelled.wait_for(|it| *it)), pin!(future)).await {
                Either::Left(_) => Err(Error::Cancelled),
                Either::Right((done, _)) => Ok(done),
            }
        })
    }

    pub(crate) fn sleep(&self, time: Duration) -> Result<(), Error> {
        self.block_on(async { tokio::time::sleep(time).await })
    }

    /// The names and sizes of all objects, or of those in one folder.
    pub(crate) fn list(&self, folder: Option<&str>) -> Result<Vec<(String, u64)>, Error> {
        let below = self.path(folder.unwrap_or_default());
        let listed = self.store.list(Some(&below)).try_filter_map(async |found| {
            let parts = found.location.prefix_match(&self.prefix).map(Path::from_iter);
            Ok(parts.map(|name| (name.to_string(), found.size)))
        });
        self.request("", listed.try_collect())
    }

    /// True if an object exists, and has its size.
    pub(crate) fn has(&self, object: &Object) -> Result<bool, Error> {
        let name = object.to_string();
        match self.request(&name, self.store.head(&self.path(&name))) {
            Err(Error::Gone(_)) => Ok(false),
            found => Ok(found?.size == object.bytes),
        }
    }

    /// Succeeds if the object is gone already.
    pub(crate) fn delete(&self, name: &str) -> Result<(), Error> {
        match self.request(name, self.store.delete(&self.path(name))) {
            Err(Error::Gone(_)) => Ok(()),
            other => other,
        }
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    /// Makes a request. `name` is that of an object which has to exist, or empty.
    fn request<T>(
        &self,
        name: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, Error> {
        self.check_folder()?;
        let answer = self.block_on(request)?;
        self.check_folder()?;
        answer.map_err(|error| match error {
            object_store::Error::NotFound { .. } if !name.is_empty() => {
                Error::Gone(name.to_owned())
            }
            error => Error::Request(self.secrets.hide(&with_cause(&error))),
        })
    }

    /// The store would take a missing mount for an empty location, and create the folder in its place.
    fn check_folder(&self) -> Result<(), Error> {
        let Some(folder) = self.folder.clone() else { return Ok(()) };
        match self.block_on(self.runtime().spawn_blocking(move || folder.is_dir()))? {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => {
                Err(Error::Request("there is no such folder: create or mount it".to_owned()))
            }
        }
    }

    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("the location is not being dropped")
    }
}

impl Drop for Location {
    /// A call into a network file system may hang, and is not waited for.
    fn drop(&mut self) {
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// An error's text on one line, with its first cause, such as a refused connection.
fn with_cause(error: &dyn std::error::Error) -> String {
    let text = error.to_string();
    let cause =
        std::iter::successors(error.source(), |it| it.source()).last().map(ToString::to_string);
    let text = cause
        .filter(|cause| !text.contains(cause))
        .map_or(text.clone(), |cause| format!("{text}: {cause}"));
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
