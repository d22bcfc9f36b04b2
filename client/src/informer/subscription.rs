//! A reader of an informer's events.

use std::sync::Arc;

use tokio::sync::watch;

use super::event::Event;
use super::store::{Position, Read, Store};

/// The events of an [`Informer`](super::Informer) for one async reader, from
/// [`Informer::subscribe`](super::Informer::subscribe). A reader that is slow costs no memory of its own.
pub struct Subscription {
    store: Arc<Store>,
    notifier: watch::Receiver<()>,
    position: Option<Position>,
}

impl Subscription {
    pub(super) fn new(store: Arc<Store>) -> Subscription {
        Subscription { notifier: store.notifier(), store, position: None }
    }

    /// Waits for the next event; `None` once the informer has stopped. The first one is [`Event::Listed`]. Nothing is
    /// lost if the future is dropped.
    pub async fn next(&mut self) -> Option<Event> {
        loop {
            // Mark the notifier as seen before reading, so that it fires again for whatever comes after.
            self.notifier.mark_unchanged();
            match self.store.read(&mut self.position) {
                Read::Event(event) => return Some(event),
                Read::Stopped => return None,
                Read::Nothing => self.notifier.changed().await.ok()?,
            }
        }
    }

    /// Waits until the informer has stopped.
    pub(super) async fn stopped(&self) {
        let mut notifier = self.store.notifier();
        while !self.store.has_stopped() && notifier.changed().await.is_ok() {}
    }
}
