//! Watchers of all keys, which resume at another member when their stream breaks.

use std::sync::Arc;
use std::time::Duration;

use kvorum_checkers::history::{ReceivedResponse, Watcher};
use kvorum_proto::api::etcdserverpb::{WatchCreateRequest, WatchResponse};
use kvorum_tests::{WAIT_MAX, Watching};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::outside::client::Shared;

/// The time without events after which a watcher asks for progress.
const LOOK: Duration = Duration::from_millis(300);

/// The time without a response after which a watcher leaves a stream, although it asked for progress.
const SILENCE_MAX: Duration = Duration::from_secs(4);

/// A client that watches everything from the first revision on.
pub struct Follower {
    shared: Arc<Shared>,
    number: u64,
    member: usize,
    next: i64,
    /// The revision up to which the client must get all events before it stops; None while that is unknown.
    goal: watch::Receiver<Option<i64>>,
}

impl Follower {
    pub fn new(shared: &Arc<Shared>, number: u64, goal: watch::Receiver<Option<i64>>) -> Follower {
        Follower { shared: shared.clone(), number, member: number as usize, next: 1, goal }
    }

    pub async fn run(mut self) {
        let mut deadline = None;
        while !self.is_done() {
            if self.goal.borrow().is_some() {
                let deadline = *deadline.get_or_insert_with(|| Instant::now() + WAIT_MAX);
                assert!(Instant::now() < deadline, "a watcher stays behind, at {}", self.next);
            }
            self.follow().await;
            self.member += 1;
        }
        let goal = self.goal.borrow().unwrap_or_default();
        self.shared.record(|history| {
            history.goals.insert(self.number, goal);
        });
    }

    fn is_done(&self) -> bool {
        self.goal.borrow().is_some_and(|goal| self.next > goal)
    }

    /// Watches at one member until the stream breaks.
    async fn follow(&mut self) {
        let member = self.member % self.shared.endpoints.len();
        let request = WatchCreateRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            start_revision: self.next,
            prev_kv: self.member.is_multiple_of(2),
            progress_notify: true,
            ..WatchCreateRequest::default()
        };
        let call = self.shared.moment();
        let mut stream = self.shared.endpoints[member].watch();
        stream.create(request.clone()).await;
        let heard = self.listen(&mut stream).await;
        let (client, member, series) = (self.number, member as u64, self.number);
        let watcher = Watcher { client, member, call, request, series, heard };
        self.shared.record(|history| history.watchers.push(watcher));
    }

    async fn listen(&mut self, stream: &mut Watching) -> Vec<ReceivedResponse> {
        let mut heard = Vec::new();
        let mut last = Instant::now();
        while !self.is_done() && last.elapsed() < SILENCE_MAX {
            match timeout(LOOK, stream.next()).await {
                Ok(Ok(Some(response))) => {
                    last = Instant::now();
                    let is_end = self.hear(&response);
                    heard.push(ReceivedResponse { at: self.shared.moment(), response });
                    if is_end {
                        return heard;
                    }
                }
                Ok(_) => {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    return heard;
                }
                Err(_) => stream.request_progress().await,
            }
        }
        heard
    }

    /// Handles a response. True if it ends the watcher.
    fn hear(&mut self, response: &WatchResponse) -> bool {
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        let reported =
            response.events.iter().filter_map(|event| Some(event.kv.as_ref()?.mod_revision));
        if let Some(newest) = reported.max() {
            self.next = self.next.max(newest + 1);
        } else if !response.created && !response.canceled {
            self.next = self.next.max(revision + 1);
        }
        if response.compact_revision > 0 {
            self.next = response.compact_revision;
        }
        response.canceled
    }
}
