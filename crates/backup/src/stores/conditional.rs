//! Conditional writes of short texts to a bucket, in the form of entity tag that its server understands.
//!
//! HTTP puts quotes around an entity tag, and R2 insists on them. Some servers that are built on Ceph send a tag with quotes, but
//! match `If-Match` only without them. A write cannot simply be repeated without quotes: a server might ignore a header that it
//! cannot parse, and then write unconditionally. So the quotes are dropped only after a test on a scratch object has shown that
//! the server needs this, and still refuses a wrong tag.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use kvorum_witness::{Answer, Call, StoreError, Stored, Version, trial};
use object_store::path::Path;
use object_store::{Error as CloudError, ObjectStoreExt, PutMode, UpdateVersion};
use parking_lot::Mutex;

use super::bucket::{failure, unless_missing};
use super::client::Client;

/// A longer object is no record, and is not read.
const OBJECT_BYTES_MAX: u64 = 1024;

/// A tag in the form of an MD5 digest that no object has.
const WRONG_TAG: &str = "\"00000000000000000000000000000000\"";

/// The pause before a failed write to the scratch object is repeated. Some stores accept one write a second to an object.
const SCRATCH_PAUSE: Duration = Duration::from_millis(1_100);

/// The form in which a server expects an entity tag.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum TagForm {
    #[default]
    AsReceived,
    Unquoted,
}

/// The objects below one prefix of a bucket.
pub(super) struct Objects {
    prefix: Path,
    tags: Mutex<Tags>,
}

/// The experience with the server's entity tags. The server behind a URL may be replaced at any time.
#[derive(Clone, Default)]
struct Tags {
    form: TagForm,
    /// True once a conditional write has succeeded.
    has_worked: bool,
    /// The condition that was refused last. A caller that has read the object again comes back with it only if it still holds.
    last_refused: Option<Version>,
}

impl Objects {
    pub(super) fn new(prefix: Path) -> Objects {
        Objects { prefix, tags: Mutex::default() }
    }

    pub(super) async fn execute(&self, client: &Client, name: &str, call: Call) -> Answer {
        let path = self.path(name);
        let answer = match call {
            Call::Read => read(client, &path).await,
            Call::Delete => unless_missing(client.cloud.delete(&path).await).map(|_| None),
            Call::Create(text) => match put(client, &path, PutMode::Create, &text).await {
                Err(CloudError::AlreadyExists { .. } | CloudError::Precondition { .. }) => {
                    return Err(StoreError::Conflict);
                }
                created => created.map(Some),
            },
            Call::Replace(version, text) => {
                return self.replace(client, &path, &version, &text).await;
            }
        };
        answer.map_err(|error| failed(&error, client))
    }

    async fn replace(&self, client: &Client, path: &Path, version: &Version, text: &str) -> Answer {
        let Tags { form, has_worked, last_refused } = self.tags.lock().clone();
        let refusal = match put(client, path, form.condition(version), text).await {
            Ok(stored) => {
                self.tags.lock().has_worked = true;
                return Ok(Some(stored));
            }
            Err(error) if is_refusal(&error) => error,
            Err(error) => return Err(failed(&error, client)),
        };
        self.tags.lock().last_refused = Some(version.clone());
        if has_worked && last_refused.as_ref() != Some(version) {
            return Err(StoreError::Conflict);
        }

        // The refusal may be about the form of the tag. It is not if the object has changed.
        let current = read(client, path).await.map_err(|error| failed(&error, client))?;
        if current.is_none_or(|current| current.version.tag != version.tag) {
            return Err(StoreError::Conflict);
        }
        if !self.needs_other_form(client, form).await {
            let answer = failure(&refusal, client);
            return Err(StoreError::Failed(format!(
                "the location refuses a write although its condition holds: {answer}"
            )));
        }
        self.tags.lock().form = form.other();
        match put(client, path, form.other().condition(version), text).await {
            Err(error) if is_refusal(&error) => Err(StoreError::Conflict),
            written => written.map(Some).map_err(|error| failed(&error, client)),
        }
    }

    /// True if the server refuses the right tag in this form. In the other form it must refuse a wrong tag, and accept the right one.
    async fn needs_other_form(&self, client: &Client, form: TagForm) -> bool {
        let number = RandomState::new().hash_one(());
        let path = self.path(&format!("{}tags-{number:016x}", trial::PREFIX));
        let Ok(Stored { version, .. }) = put(client, &path, PutMode::Create, "first").await else {
            return false;
        };
        let wrong = Version { tag: Some(WRONG_TAG.to_owned()), ..version.clone() };
        let is_needed = accepts(client, &path, form.condition(&version)).await == Some(false)
            && accepts(client, &path, form.other().condition(&wrong)).await == Some(false)
            && accepts(client, &path, form.other().condition(&version)).await == Some(true);
        // A scratch object that stays behind does no harm.
        drop(client.cloud.delete(&path).await);
        is_needed
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }
}

impl TagForm {
    fn other(self) -> TagForm {
        match self {
            TagForm::AsReceived => TagForm::Unquoted,
            TagForm::Unquoted => TagForm::AsReceived,
        }
    }

    fn condition(self, version: &Version) -> PutMode {
        let e_tag = version.tag.as_deref().map(|tag| match self {
            TagForm::AsReceived => tag.to_owned(),
            TagForm::Unquoted => tag.trim_matches('"').to_owned(),
        });
        PutMode::Update(UpdateVersion { e_tag, version: version.generation.clone() })
    }
}

/// True if a conditional write succeeds, false if its condition is refused, and None if it fails twice for another reason.
async fn accepts(client: &Client, path: &Path, condition: PutMode) -> Option<bool> {
    for pause in [Duration::ZERO, SCRATCH_PAUSE] {
        tokio::time::sleep(pause).await;
        match put(client, path, condition.clone(), "second").await {
            Ok(_) => return Some(true),
            Err(error) if is_refusal(&error) => return Some(false),
            Err(_) => {}
        }
    }
    None
}

/// True if the condition of a replacement was false. A 409 does not say that: S3 asks for a retry with it.
fn is_refusal(error: &CloudError) -> bool {
    matches!(error, CloudError::Precondition { .. } | CloudError::NotFound { .. })
}

async fn put(
    client: &Client,
    path: &Path,
    mode: PutMode,
    text: &str,
) -> object_store::Result<Stored> {
    let written = client.cloud.put_opts(path, text.to_owned().into(), mode.into()).await?;
    let version = Version { tag: written.e_tag, generation: written.version };
    Ok(Stored { text: text.to_owned(), version })
}

async fn read(client: &Client, path: &Path) -> object_store::Result<Option<Stored>> {
    let object = unless_missing(client.cloud.get(path).await)?;
    let Some(object) = object.filter(|it| it.meta.size <= OBJECT_BYTES_MAX) else {
        return Ok(None);
    };
    let version =
        Version { tag: object.meta.e_tag.clone(), generation: object.meta.version.clone() };
    let text = String::from_utf8_lossy(&object.bytes().await?).into_owned();
    Ok(Some(Stored { text, version }))
}

fn failed(error: &CloudError, client: &Client) -> StoreError {
    StoreError::Failed(failure(error, client).to_string())
}
