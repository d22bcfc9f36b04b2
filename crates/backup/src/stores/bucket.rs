//! A store in a bucket, over a client of `object_store`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{ListResult, MultipartUpload, ObjectStore, ObjectStoreExt};

use super::clouds::Secrets;
use super::executor::Executor;
use crate::error::Error;
use crate::location::{Store, Upload};

/// Marks of a refused request. For listings and bulk deletes, `object_store` has the status only in its error's text.
const REFUSALS: [&str; 3] = ["status code: 403", "(code: 403)", "(code: AccessDenied)"];

/// Marks of a conflict. As the answer to a delete, it means that the object is locked.
const CONFLICTS: [&str; 2] = ["status code: 409", "(code: 409)"];

/// The mark of a range that begins after the end of its object.
const RANGE_AFTER_END: &str = "status code: 416";

pub(super) struct Bucket {
    pub(super) client: Arc<dyn ObjectStore>,
    pub(super) secrets: Secrets,
    pub(super) prefix: Path,
    pub(super) executor: Executor,
}

impl Bucket {
    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    fn request<T>(
        &self,
        request: impl AsyncFnOnce(&dyn ObjectStore) -> object_store::Result<T>,
    ) -> Result<T, Error> {
        let answer = self.executor.request(request(&*self.client))?;
        answer.map_err(|error| failure(&error, &self.secrets))
    }

    fn listing(&self, folder: &Path) -> Result<ListResult, Error> {
        self.request(async |store| store.list_with_delimiter(Some(folder)).await)
    }
}

impl Store for Bucket {
    fn folders(&self) -> Result<Vec<String>, Error> {
        let listing = self.listing(&self.prefix)?;
        let mut folders = BTreeSet::new();
        for path in &listing.common_prefixes {
            folders.extend(parts_below(&self.prefix, path).into_iter().next());
        }
        // A server that ignores the delimiter lists the objects in the folders instead.
        for object in &listing.objects {
            if let [folder, _, ..] = parts_below(&self.prefix, &object.location).as_slice() {
                folders.insert(folder.clone());
            }
        }
        Ok(folders.into_iter().collect())
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, Error> {
        let folder = self.path(folder);
        let mut objects = Vec::new();
        for object in self.listing(&folder)?.objects {
            if let [name] = parts_below(&folder, &object.location).as_slice() {
                objects.push((name.clone(), object.size));
            }
        }
        Ok(objects)
    }

    fn size(&self, name: &str) -> Result<Option<u64>, Error> {
        let path = self.path(name);
        let found = self.request(async |store| unless_missing(store.head(&path).await))?;
        Ok(found.map(|object| object.size))
    }

    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, Error> {
        let path = self.path(name);
        let read = self.request(async |store| match store.get_range(&path, range).await {
            Err(error) if has_mark(&error, &[RANGE_AFTER_END]) => Ok(Some(Bytes::new())),
            read => unless_missing(read),
        })?;
        read.ok_or_else(|| Error::Gone(name.to_owned()))
    }

    fn put(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        let path = self.path(name);
        self.request(async |store| store.put(&path, bytes.into()).await.map(drop))
    }

    fn begin_upload(&self, name: &str) -> Result<Box<dyn Upload + '_>, Error> {
        let path = self.path(name);
        let parts = self.request(async |store| store.put_multipart(&path).await)?;
        Ok(Box::new(BucketUpload { bucket: self, parts, is_complete: false }))
    }

    fn delete(&self, name: &str) -> Result<(), Error> {
        let path = self.path(name);
        self.request(async |store| match store.delete(&path).await {
            Err(error) if has_mark(&error, &CONFLICTS) => {
                let path = path.to_string();
                Err(object_store::Error::PermissionDenied { path, source: error.into() })
            }
            deleted => unless_missing(deleted).map(drop),
        })
    }

    fn remove_folder(&self, _folder: &str) -> Result<(), Error> {
        Ok(())
    }
}

struct BucketUpload<'a> {
    bucket: &'a Bucket,
    parts: Box<dyn MultipartUpload>,
    is_complete: bool,
}

impl Upload for BucketUpload<'_> {
    fn send(&mut self, chunk: Bytes) -> Result<(), Error> {
        self.bucket.request(async |_| self.parts.put_part(chunk.into()).await)
    }

    fn complete(mut self: Box<Self>) -> Result<(), Error> {
        self.bucket.request(async |_| self.parts.complete().await)?;
        self.is_complete = true;
        Ok(())
    }
}

impl Drop for BucketUpload<'_> {
    fn drop(&mut self) {
        if !self.is_complete {
            // If this fails too, the parts stay until the bucket's lifecycle rule removes them.
            self.bucket.executor.clean_up(self.parts.abort());
        }
    }
}

/// The parts of a path after those of `folder`. Empty if the path is not in the folder.
fn parts_below(folder: &Path, path: &Path) -> Vec<String> {
    path.prefix_match(folder).into_iter().flatten().map(|part| part.as_ref().to_owned()).collect()
}

/// Turns the error for a missing object into None.
fn unless_missing<T>(answer: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match answer {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        answer => answer.map(Some),
    }
}

fn has_mark(error: &object_store::Error, marks: &[&str]) -> bool {
    let text = error.to_string();
    marks.iter().any(|mark| text.contains(mark))
}

fn failure(error: &object_store::Error, secrets: &Secrets) -> Error {
    let text = secrets.hide(&with_cause(error));
    let is_denied = matches!(error, object_store::Error::PermissionDenied { .. });
    if is_denied || has_mark(error, &REFUSALS) {
        Error::Refused(text)
    } else {
        Error::Request(text)
    }
}

/// An error's text on one line, with its first cause, such as a refused connection.
fn with_cause(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let cause = std::iter::successors(error.source(), |it| it.source()).last();
    if let Some(cause) = cause.map(ToString::to_string).filter(|cause| !text.contains(cause)) {
        text = format!("{text}: {cause}");
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
