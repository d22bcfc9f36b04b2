//! The task that keeps an informer's copy current: it lists the range, then watches it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::RangeRequest;
use tokio::time::sleep;

use super::store::Store;
use crate::client::Client;
use crate::error::Error;
use crate::watch::WatchOptions;

/// Pause after the first failure. It doubles with each further one.
const PAUSE: Duration = Duration::from_millis(100);
/// Upper limit of the pause.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The range to follow.
pub(super) struct Range {
    pub(super) key: Bytes,
    pub(super) range_end: Bytes,
    pub(super) page_keys: usize,
}

/// Follows the range until the task is aborted.
pub(super) async fn run(client: Client, range: Range, store: Arc<Store>) {
    // A member that is cut off from the others would report no changes.
    let client = client.requiring_leader();
    let mut failures = 0_u32;
    loop {
        let before = store.revision();
        let Err(error) = follow(&client, &range, &store).await;
        if store.revision() > before {
            failures = 0;
        }
        // The events were compacted, so a new list is all it takes.
        if matches!(error, Error::Compacted { .. }) && failures == 0 {
            failures = 1;
            continue;
        }
        store.failed(error);
        let pause = PAUSE.saturating_mul(1 << failures.min(16)).min(PAUSE_MAX);
        failures += 1;
        sleep(pause.mul_f64(0.5 + rand::random::<f64>() / 2.0)).await;
    }
}

/// Lists the range, and applies all changes after that until the watch fails.
async fn follow(client: &Client, range: &Range, store: &Store) -> Result<Infallible, Error> {
    let key = range.key.clone();
    let range_end = range.range_end.clone();
    let request = RangeRequest { key, range_end, ..Default::default() };
    let mut pages = client.pages(request, range.page_keys);
    let mut kvs = Vec::new();
    let mut revision = 0;
    while let Some(page) = pages.next().await {
        let page = page?;
        if revision == 0 {
            revision = page.header.unwrap_or_default().revision;
        }
        kvs.extend(page.kvs);
    }
    store.replace(kvs, revision);
    let options = WatchOptions::new()
        .until(range.range_end.clone())
        .start_revision(revision + 1)
        .progress_notify();
    let mut watch = client.watch(range.key.clone(), options);
    loop {
        let update = watch.next().await.unwrap_or(Err(Error::WatchEnded))?;
        store.apply(update.events, update.header.revision);
    }
}
