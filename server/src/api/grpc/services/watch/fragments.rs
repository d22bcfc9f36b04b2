//! Keeps the fragments of a response together.
//!
//! etcd's Go client silently loses events if a reply for another watcher comes between two fragments. The hub never sends one
//! there. But the [guard](super::guard) adds replies that cancel watchers, and drops the fragments of such watchers.

use std::collections::VecDeque;

use kvorum_watch::Reply;

/// The order of the replies of one call.
#[derive(Default)]
pub(super) struct FragmentOrder {
    /// The watcher that has been sent a fragment, but not the last one.
    open: Option<i64>,
    /// The replies for other watchers that have come since.
    waiting: Vec<Reply>,
}

impl FragmentOrder {
    /// Returns the replies that may be sent now. Each watcher's replies stay in their order.
    pub(super) fn arrange(&mut self, replies: Vec<Reply>) -> Vec<Reply> {
        if self.open.is_none() && !replies.iter().any(|reply| reply.fragment) {
            return replies;
        }
        let mut ready = Vec::with_capacity(replies.len());
        let mut next = VecDeque::from(replies);
        while let Some(reply) = next.pop_front() {
            if self.open.is_some_and(|open| open != reply.watch_id) {
                self.waiting.push(reply);
                continue;
            }
            self.open = reply.fragment.then_some(reply.watch_id);
            if self.open.is_none() {
                self.waiting.drain(..).rev().for_each(|waited| next.push_front(waited));
            }
            ready.push(reply);
        }
        ready
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_for_other_watchers_wait_for_the_end_of_a_fragmented_response() {
        let mut order = FragmentOrder::default();
        let mut arrange = |replies: &[(i64, bool)]| -> Vec<(i64, bool)> {
            let reply = |&(watch_id, fragment)| Reply { watch_id, fragment, ..Reply::default() };
            let ready = order.arrange(replies.iter().map(reply).collect());
            ready.iter().map(|reply| (reply.watch_id, reply.fragment)).collect()
        };
        assert_eq!(arrange(&[(1, false), (0, true), (2, false)]), [(1, false), (0, true)]);
        assert_eq!(arrange(&[(3, true), (4, false)]), []);
        assert_eq!(arrange(&[(0, false), (5, false)]), [(0, false), (2, false), (3, true)]);
        assert_eq!(arrange(&[(3, false)]), [(3, false), (4, false), (5, false)]);
    }
}
