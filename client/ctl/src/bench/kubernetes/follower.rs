//! A watcher of one prefix, as an API server has one for each kind of object.

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::{Duration, Instant};

use kvorum_client::api::etcdserverpb::watch_request::RequestUnion;
use kvorum_client::api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use kvorum_client::api::mvccpb::Event;
use kvorum_client::api::mvccpb::event::EventType;
use kvorum_client::prefix_end;
use prost::Message;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::objects::Objects;
use super::outcome::Outcome;
use super::schedule::POD_STEP;
use crate::bench::transport::{CallError, Channel, Messages, Sender};
use crate::bench::work::{Method, frame};

/// Pause before a broken stream is opened again.
const REOPEN_PAUSE: Duration = Duration::from_millis(10);

/// A watcher and its position.
pub struct Follower {
    channel: Rc<Channel>,
    prefix: String,
    /// The name under which its events are recorded.
    name: &'static str,
    objects: Rc<Objects>,
    outcome: Rc<RefCell<Outcome>>,
    /// Revision of the last event, or of the newest object before the first one.
    revision: i64,
    /// True once the watcher has been created for the first time.
    is_watching: bool,
}

impl Follower {
    /// Creates a watcher of all changes after `revision`.
    pub fn new(
        channel: Rc<Channel>,
        prefix: &str,
        name: &'static str,
        objects: Rc<Objects>,
        outcome: Rc<RefCell<Outcome>>,
        revision: i64,
    ) -> Follower {
        let prefix = prefix.into();
        Follower { channel, prefix, name, objects, outcome, revision, is_watching: false }
    }

    /// Watches until it is dropped. A broken stream is opened again and resumes after the last event. Adds a permit to
    /// `watching` when the watcher has been created for the first time.
    pub async fn run(mut self, watching: Rc<Semaphore>) {
        loop {
            let Err(error) = self.follow(&watching).await;
            self.outcome.borrow_mut().watch_failed(format!("watch: {error}"));
            sleep(REOPEN_PAUSE).await;
        }
    }

    async fn follow(&mut self, watching: &Semaphore) -> Result<Infallible, String> {
        let mut sender = self.channel.sender().await?;
        let Err(error) = self.read(&mut sender, watching).await;
        Err(self.channel.failed(&sender, &error).await)
    }

    /// Opens the stream, and reads it to its end.
    async fn read(
        &mut self,
        sender: &mut Sender,
        watching: &Semaphore,
    ) -> Result<Infallible, CallError> {
        let (mut requests, answer) = self.channel.open(sender, Method::Watch).await?;
        requests.send_data(frame(&self.request()), false)?;
        let mut messages = Messages::of(answer);
        loop {
            let response = WatchResponse::decode(messages.next().await?)?;
            let now = Instant::now();
            if response.canceled {
                let reason = format!("canceled: {}", response.cancel_reason);
                return Err(CallError::Refused(reason));
            }
            if response.created && !self.is_watching {
                self.is_watching = true;
                watching.add_permits(1);
            }
            for event in &response.events {
                self.take(event, now);
            }
        }
    }

    /// The request of an API server, which also wants the previous value of each object.
    fn request(&self) -> WatchRequest {
        let create = WatchCreateRequest {
            key: self.prefix.clone().into(),
            range_end: prefix_end(self.prefix.as_bytes()),
            start_revision: self.revision + 1,
            prev_kv: true,
            progress_notify: true,
            ..Default::default()
        };
        WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    }

    fn take(&mut self, event: &Event, now: Instant) {
        let Some(kv) = &event.kv else { return };
        let mut outcome = self.outcome.borrow_mut();
        if kv.mod_revision <= self.revision {
            outcome.received_out_of_order();
            return;
        }
        self.revision = kv.mod_revision;
        // Another program's objects are not counted.
        let Some(due) = due(&self.objects, event) else { return };
        outcome.received(self.name, due, (kv.key.len() + kv.value.len()) as u64, now);
    }
}

/// Returns when the change of an event was due. A deletion has no value, but it follows the change that wrote the last one.
fn due(objects: &Objects, event: &Event) -> Option<Instant> {
    if event.r#type() == EventType::Delete {
        return Some(objects.due(&event.prev_kv.as_ref()?.value)? + POD_STEP);
    }
    objects.due(&event.kv.as_ref()?.value)
}

#[cfg(test)]
mod tests {
    use kvorum_client::api::mvccpb::KeyValue;

    use super::super::objects::Change;
    use super::*;

    #[test]
    fn every_event_tells_when_its_change_was_due() {
        let objects = Objects::new("/registry/", 100, 100, 1);
        let updated = Instant::now() + POD_STEP;
        let kv = |value| Some(KeyValue { value, ..Default::default() });
        let value = objects.value(Change::UpdatePod, updated);
        let put = Event { kv: kv(value.clone()), ..Default::default() };
        assert_eq!(due(&objects, &put), Some(updated));
        let r#type = EventType::Delete.into();
        let delete = Event { r#type, kv: kv("".into()), prev_kv: kv(value) };
        assert_eq!(due(&objects, &delete), Some(updated + POD_STEP));
        let foreign = Event { kv: kv("foreign".into()), ..Default::default() };
        assert_eq!(due(&objects, &foreign), None);
    }
}
