//! The hub's limits.

use std::time::Duration;

/// The limits of a hub. The defaults are meant for production; tests use small values.
#[derive(Clone, Debug)]
pub struct Options {
    /// Seed of the range index. Choose it at random if clients are not trusted: a client that knows it could create
    /// ranges that are slow to search.
    pub seed: u64,
    /// Maximum bytes queued for a stream before its watchers are blocked. The last queued response may exceed it, so a
    /// stream holds at most this much plus one response, and as much again while it collects a large revision. Events shared
    /// with other streams are counted as if they were not shared, but may keep up to four times as much memory, since events
    /// encoded together are freed together.
    pub queue_bytes_max: usize,
    /// Maximum bytes queued for all streams together. With many streams, each gets an equal share of this if that is
    /// less than `queue_bytes_max`. Pending requests have a separate limit of the same size.
    pub queues_bytes_max: usize,
    /// Maximum number of revisions in one response.
    pub revisions_per_response_max: usize,
    /// Maximum size of a response that holds more than one revision.
    pub response_bytes_max: usize,
    /// Maximum size of the events of one revision for a watcher that does not allow fragments. Beyond it, the watcher is
    /// cancelled.
    pub revision_bytes_max: usize,
    /// Maximum bytes that all watchers together collect of large revisions, with shared events counted once. Beyond it, watchers
    /// are served in turns. One response and the events of one range in one part may exceed it.
    pub collected_bytes_max: usize,
    /// Approximate bytes of changes in one run. A single revision may have four times as much; a larger one is read in parts.
    pub step_bytes_max: usize,
    /// Approximate number of matches between changes and ranges in one step: 2,000 ranges that all hold the same 100
    /// changes are 200,000 matches. A single revision may have four times as many; one with more is read in parts.
    pub step_matches_max: usize,
    /// Maximum number of requests answered in one step.
    pub step_requests_max: usize,
    /// Maximum number of watchers that get a progress notification in one step.
    pub step_progress_max: usize,
    /// Maximum number of watchers that catch up together in one step.
    pub catch_up_watchers_max: usize,
    /// Time without events after which a watcher that wants progress notifications gets one. Up to a tenth is added,
    /// depending on the stream's number, so that streams are not all notified at once.
    pub progress_interval: Duration,
    /// Maximum size of a response before it is split, for watchers that allow that.
    pub fragment_bytes: usize,
    /// Maximum number of streams. Further ones are refused.
    pub streams_max: usize,
    /// Maximum number of watchers per stream. Further ones are refused in the reply.
    pub watchers_per_stream_max: usize,
    /// Maximum memory used by the watchers of one stream, including keys. Further watchers are refused in the reply.
    pub stream_watchers_bytes_max: usize,
    /// Maximum memory used by all watchers together. Further watchers are refused in the reply.
    pub watchers_bytes_max: usize,
    /// Maximum number of pending requests on a stream: see [`Stream::has_space`](crate::Stream::has_space). At twice as
    /// many, the stream is ended.
    pub requests_max: usize,
    /// Maximum size of a stream's pending requests in bytes. The last one may exceed it.
    pub requests_bytes_max: usize,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            seed: 0,
            queue_bytes_max: 1 << 20,
            queues_bytes_max: 1 << 30,
            revisions_per_response_max: 1000,
            response_bytes_max: 512 << 10,
            revision_bytes_max: 1 << 30,
            collected_bytes_max: 32 << 20,
            step_bytes_max: 256 << 10,
            step_matches_max: 256 << 10,
            step_requests_max: 256,
            step_progress_max: 1024,
            catch_up_watchers_max: 512,
            progress_interval: Duration::from_secs(600),
            fragment_bytes: 2 << 20,
            streams_max: 100_000,
            watchers_per_stream_max: 500_000,
            stream_watchers_bytes_max: 128 << 20,
            watchers_bytes_max: 512 << 20,
            requests_max: 4096,
            requests_bytes_max: 1 << 20,
        }
    }
}
