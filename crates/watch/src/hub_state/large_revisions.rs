//! Sends revisions that are read in parts. One delete can have a hundred million events.
//!
//! A watcher **collects** its events part by part, and gets them as one response after the last part. Most watchers have few
//! events in such a revision, or none, and stay synced. One that has many needs its stream's turn for a **large response**:
//!
//! | the watcher | with many events | holds at most |
//! |---|---|---|
//! | allows fragments | sends a fragment, is blocked until its client has read it, and catches up from there | two fragments and a part |
//! | does not | collects on, and is cancelled when that takes too much memory | `revision_bytes_max`, if its meter agrees |
//!
//! A stream has one large response at a time, because fragments must not be interleaved, and to bound its memory. Another
//! watcher that needs the turn is blocked, and keeps what it has collected.
//!
//! No view is held for a blocked watcher. So a compaction beyond the revision cancels it, even between two fragments.

use crate::hub_state::HubState;
use crate::hub_state::deliver::{Refusal, Refused};
use crate::queue::REPLY_BYTES;
use crate::reply::{Events, Reply};
use crate::run::{Chunk, Run};
use crate::watcher::{State, Watcher};

/// A response grows to this size without asking the stream's meter.
const UNASKED_BYTES_MAX: usize = 8 << 20;

/// The reason for cancelling a watcher. etcd has no such limit.
const TOO_LARGE_REVISION: &str =
    "the events of one revision take too much memory for a watcher that does not allow fragments";

impl HubState {
    /// Adds the events of a part to those that a watcher has collected. `admitted_bytes` is the largest response that a meter
    /// has admitted for this part.
    pub(super) fn collect(
        &mut self,
        number: u32,
        chunk: &Chunk,
        part: &Run,
        admitted_bytes: &mut usize,
    ) -> Option<Refused> {
        let &Watcher { stream: slot, next_revision, may_fragment, .. } = self.watcher(number);
        let count = chunk.revision_ends.get(chunk.place_of(next_revision))?.count_end;
        let bytes = self.collected_bytes(number) + chunk.bytes.len();
        let is_fragment_due = may_fragment && bytes > self.fragment_events_bytes();
        if !self.reserve_space(number, chunk.bytes.len(), is_fragment_due) {
            return Some((number, Refusal::blocked(part.from)));
        }
        if !may_fragment && !self.admits_response(number, bytes, admitted_bytes) {
            self.take_collected(number);
            self.to_cancel.push((number, TOO_LARGE_REVISION.into()));
            return None;
        }
        self.collected.entry(number).or_default().append(chunk.bytes.clone(), count);
        self.stream_mut(slot).collected_bytes += chunk.bytes.len();
        let has_sent = is_fragment_due && self.send_fragments(number, part.from.main);
        self.stream_mut(slot).update_meter();
        (has_sent && !part.is_last_part()).then(|| (number, Refusal::blocked(part.end())))
    }

    /// Queues what a watcher has collected, after the last part of `revision`. The queue may be full: the events take their
    /// memory already.
    pub(super) fn send_collected(&mut self, number: u32, revision: i64) {
        let Some(events) = self.take_collected(number) else { return };
        let watcher = self.watcher_mut(number);
        watcher.had_events = true;
        let &mut Watcher { stream, watch_id, .. } = watcher;
        self.reply(stream, Reply { watch_id, revision, events, ..Reply::default() });
    }

    /// Takes what a watcher has collected, and ends its large response. The caller must queue a reply for the watcher, unless
    /// the stream is closed.
    pub(super) fn take_collected(&mut self, number: u32) -> Option<Events> {
        let events = self.collected.remove(&number);
        let stream = self.stream_mut(self.watcher(number).stream);
        if stream.large_watcher.take_if(|large| *large == number).is_some() {
            // Other watchers may be waiting for the turn.
            stream.end.list_after_read();
        }
        stream.collected_bytes -= events.as_ref()?.encoded_len();
        stream.update_meter();
        events
    }

    /// Continues a stream's fragmented response if its client has read enough.
    pub(super) fn continue_fragments(&mut self, slot: u32) {
        let Some(stream) = self.streams.get(slot) else { return };
        if let Some(number) = stream.large_watcher
            && self.watcher(number).state == State::Blocked
            && stream.end.channel.lock().has_fragment_space(self.shared.queue_bytes_max())
        {
            self.continue_watcher(number);
        }
    }

    fn collected_bytes(&self, number: u32) -> usize {
        self.collected.get(&number).map_or(0, Events::encoded_len)
    }

    /// The most bytes of events in a fragment.
    fn fragment_events_bytes(&self) -> usize {
        self.options().fragment_bytes.saturating_sub(REPLY_BYTES)
    }

    /// Returns true if a watcher may collect `more_bytes`, and gives it the turn for a large response if it needs that.
    fn reserve_space(&mut self, number: u32, more_bytes: usize, is_fragment_due: bool) -> bool {
        let slot = self.watcher(number).stream;
        let stream = self.stream_mut(slot);
        let large_watcher = stream.large_watcher;
        if large_watcher == Some(number) {
            return true;
        }
        let all_bytes = stream.collected_bytes + more_bytes;
        let small_bytes = all_bytes - large_watcher.map_or(0, |large| self.collected_bytes(large));
        if !is_fragment_due && small_bytes <= self.shared.queue_bytes_max() {
            return self.collected.contains_key(&number) || self.has_queue_space(slot);
        }
        let has_turn = large_watcher.is_none() && self.has_queue_space(slot);
        if has_turn {
            self.stream_mut(slot).large_watcher = Some(number);
        }
        has_turn
    }

    /// True if a response without fragments may grow to `bytes`.
    fn admits_response(&mut self, number: u32, bytes: usize, admitted_bytes: &mut usize) -> bool {
        if bytes > self.options().revision_bytes_max {
            return false;
        }
        let doubling = |bytes: usize| (bytes / UNASKED_BYTES_MAX).checked_ilog2();
        // Watchers that get the same parts share their memory, so only the first of them asks.
        if doubling(bytes) <= doubling(self.collected_bytes(number).max(*admitted_bytes)) {
            return true;
        }
        let is_admitted =
            self.stream_mut(self.watcher(number).stream).end.admits_large_response(bytes);
        if is_admitted {
            *admitted_bytes = bytes;
        }
        is_admitted
    }

    /// Queues the full fragments among a watcher's events. The rest stays, so that the last fragment is never empty. Returns
    /// false if there was no full one.
    fn send_fragments(&mut self, number: u32, revision: i64) -> bool {
        let &Watcher { stream: slot, watch_id, .. } = self.watcher(number);
        let bytes_max = self.fragment_events_bytes();
        let Some(collected) = self.collected.get_mut(&number) else { return false };
        let mut fragments = collected.split(bytes_max);
        *collected = fragments.pop().unwrap_or_default();
        let has_fragments = !fragments.is_empty();
        for events in fragments {
            let stream = self.stream_mut(slot);
            stream.collected_bytes -= events.encoded_len();
            stream.end.list_after_read();
            self.reply(
                slot,
                Reply { watch_id, revision, fragment: true, events, ..Reply::default() },
            );
        }
        has_fragments
    }
}
