//! Reading, writing and watching typed values.

use std::collections::VecDeque;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use kvorum_proto::api::etcdserverpb::{PutResponse, ResponseHeader};
use kvorum_proto::api::mvccpb::event::EventType;
use kvorum_proto::api::mvccpb::{Event, KeyValue};

use super::codec::Codec;
use crate::client::Client;
use crate::error::Error;
use crate::kv::prefix_request;
use crate::txn::{key, put, when};
use crate::watch::{Watch, WatchOptions};

/// Limit of attempts of [`Typed::update`].
const ATTEMPTS_MAX: u32 = 256;
/// Number of keys that are read at once by [`Typed::list`].
const PAGE_KEYS: usize = 1000;

/// Access to the values of type `T`, stored as the codec `C` says. Clones are cheap. See the module
/// [`typed`](crate::typed) for an example.
///
/// ```no_run
/// # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
/// use kvorum_client::Typed;
/// use kvorum_client::typed::Text;
///
/// let greetings = Typed::<String, Text>::new(&client);
/// greetings.create("greeting/en", &"hello".to_owned()).await?;
/// for greeting in greetings.list("greeting/").await? {
///     let shouted = greeting.value.to_uppercase();
///     if !greetings.replace(&greeting, &shouted).await? {
///         println!("somebody else has changed {:?}", greeting.key);
///     }
/// }
/// # Ok(())
/// # }
/// ```
pub struct Typed<T, C> {
    pub(super) client: Client,
    types: PhantomData<fn() -> (T, C)>,
}

impl<T, C> Clone for Typed<T, C> {
    fn clone(&self) -> Typed<T, C> {
        Typed { client: self.client.clone(), types: PhantomData }
    }
}

/// A key with its value, as it was at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry<T> {
    /// The key.
    pub key: Bytes,
    /// The decoded value.
    pub value: T,
    /// Revision at which the key was created.
    pub create_revision: i64,
    /// Revision at which the key was last written.
    pub mod_revision: i64,
    /// Number of writes since the key was created.
    pub version: i64,
    /// The lease that the key is attached to; 0 for none.
    pub lease: i64,
}

impl<T, C: Codec<T>> Typed<T, C> {
    /// Uses this client, with its namespace and time limits.
    pub fn new(client: &Client) -> Typed<T, C> {
        Typed { client: client.clone(), types: PhantomData }
    }

    /// Reads one key; `None` if it does not exist.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Entry<T>>, Error> {
        self.client.get(key).await?.map(Self::entry).transpose()
    }

    /// Reads all keys with a prefix, in their order, at one revision. Fails if one of the values cannot be decoded.
    pub async fn list(&self, prefix: impl Into<Bytes>) -> Result<Vec<Entry<T>>, Error> {
        let mut entries = Vec::new();
        let mut pages = self.client.pages(prefix_request(prefix), PAGE_KEYS);
        while let Some(page) = pages.next().await {
            for kv in page?.kvs {
                entries.push(Self::entry(kv)?);
            }
        }
        Ok(entries)
    }

    /// Writes one key, whatever it had before.
    pub async fn put(&self, key: impl Into<Bytes>, value: &T) -> Result<PutResponse, Error> {
        let key = key.into();
        let value = Self::encode(&key, value)?;
        self.client.put(key, value).await
    }

    /// Writes a key that does not exist. Returns false, and changes nothing, if it does.
    pub async fn create(&self, key: impl Into<Bytes>, value: &T) -> Result<bool, Error> {
        Ok(self.put_at(&key.into(), 0, 0, value).await?.is_some())
    }

    /// Writes a key that has not changed since it was read. Returns false, and changes nothing, if it has. The key keeps
    /// its lease.
    pub async fn replace(&self, read: &Entry<T>, value: &T) -> Result<bool, Error> {
        Ok(self.put_at(&read.key, read.mod_revision, read.lease, value).await?.is_some())
    }

    /// Reads a key and writes what `change` makes of it, again and again until nobody else changed the key in between.
    /// `change` gets `None` if the key does not exist, and may run several times. Fails with
    /// [`Error::TooManyConflicts`] after 256 attempts.
    ///
    /// ```no_run
    /// # use kvorum_client::{Error, Typed, typed::Codec};
    /// # async fn example<C: Codec<u64>>(counter: Typed<u64, C>) -> Result<(), Error> {
    /// counter.update("visits", |visits| visits.unwrap_or(0) + 1).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn update(
        &self,
        key: impl Into<Bytes>,
        mut change: impl FnMut(Option<T>) -> T,
    ) -> Result<ResponseHeader, Error> {
        let key = key.into();
        for _ in 0..ATTEMPTS_MAX {
            let read = self.get(key.clone()).await?;
            let (revision, lease) =
                read.as_ref().map_or((0, 0), |entry| (entry.mod_revision, entry.lease));
            let value = change(read.map(|entry| entry.value));
            if let Some(header) = self.put_at(&key, revision, lease, &value).await? {
                return Ok(header);
            }
        }
        Err(Error::TooManyConflicts { attempts: ATTEMPTS_MAX })
    }

    /// Writes a key if it was last changed at `revision`. Returns the header of the answer, or `None` if it has changed
    /// since.
    async fn put_at(
        &self,
        name: &Bytes,
        revision: i64,
        lease: i64,
        value: &T,
    ) -> Result<Option<ResponseHeader>, Error> {
        let value = Self::encode(name, value)?;
        let answer = when(key(name.clone()).is_at_revision(revision))
            .then(put(name.clone(), value).lease(lease))
            .commit(&self.client)
            .await?;
        Ok(answer.succeeded.then_some(answer.header))
    }

    fn encode(key: &Bytes, value: &T) -> Result<Vec<u8>, Error> {
        C::encode(value).map_err(|reason| invalid(key, reason))
    }

    pub(super) fn entry(kv: KeyValue) -> Result<Entry<T>, Error> {
        let value = C::decode(&kv.value).map_err(|reason| invalid(&kv.key, reason))?;
        Ok(Entry {
            key: kv.key,
            value,
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
            version: kv.version,
            lease: kv.lease,
        })
    }
}

fn invalid(key: &Bytes, reason: String) -> Error {
    Error::InvalidValue { key: String::from_utf8_lossy(key).into_owned(), reason }
}

/// A change of a typed value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change<T> {
    /// The key was written, with this value.
    Put(Entry<T>),
    /// The key was deleted.
    Deleted {
        /// The key.
        key: Bytes,
        /// Revision of the deletion.
        revision: i64,
    },
}

/// The changes of typed values, one by one, from [`Typed::watch`]. It has the guarantees of a [`Watch`].
///
/// [`Error::InvalidValue`] concerns a single change: the watch continues after it. Any other error is the last item.
pub struct TypedWatch<T, C> {
    watch: Watch,
    events: VecDeque<Event>,
    types: PhantomData<fn() -> (T, C)>,
}

impl<T, C: Codec<T>> Typed<T, C> {
    /// Watches a key, or the range that `options` define from it. Must be called within a tokio runtime.
    ///
    /// ```no_run
    /// # use kvorum_client::{Error, Typed, WatchOptions, typed::{Change, Codec}};
    /// # async fn example<C: Codec<u64>>(limits: Typed<u64, C>) -> Result<(), Error> {
    /// let mut changes = limits.watch("limits/", WatchOptions::new().prefix());
    /// while let Some(change) = changes.next().await {
    ///     match change {
    ///         Ok(Change::Put(entry)) => println!("{:?} is {}", entry.key, entry.value),
    ///         Ok(Change::Deleted { key, .. }) => println!("{key:?} is gone"),
    ///         Ok(_) => {}
    ///         Err(Error::InvalidValue { key, reason }) => println!("{key}: {reason}"),
    ///         Err(error) => return Err(error),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn watch(&self, key: impl Into<Bytes>, options: WatchOptions) -> TypedWatch<T, C> {
        let watch = self.client.watch(key, options);
        TypedWatch { watch, events: VecDeque::new(), types: PhantomData }
    }
}

impl<T, C: Codec<T>> TypedWatch<T, C> {
    /// Returns the next change, or `None` after the error that ended the watch. Nothing is lost if the future is
    /// dropped.
    pub async fn next(&mut self) -> Option<Result<Change<T>, Error>> {
        StreamExt::next(self).await
    }
}

impl<T, C: Codec<T>> Stream for TypedWatch<T, C> {
    type Item = Result<Change<T>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Poll::Ready(Some(change::<T, C>(event)));
            }
            match ready!(Pin::new(&mut self.watch).poll_next(cx)) {
                Some(Ok(update)) => self.events.extend(update.events),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            }
        }
    }
}

fn change<T, C: Codec<T>>(event: Event) -> Result<Change<T>, Error> {
    let event_type = event.r#type();
    let kv = event.kv.unwrap_or_default();
    match event_type {
        EventType::Put => Typed::<T, C>::entry(kv).map(Change::Put),
        EventType::Delete => Ok(Change::Deleted { key: kv.key, revision: kv.mod_revision }),
    }
}
