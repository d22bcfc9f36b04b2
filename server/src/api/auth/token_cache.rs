//! A cache of verified tokens with a fixed size, in which no insertion scans the whole cache.
//!
//! The tokens stand in a queue. An insertion into a full cache examines the first few: it replaces the first one that is expendable,
//! and moves those before it to the back. So repeated insertions visit all tokens in turn, as the CLOCK algorithm does.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use super::KNOWN_TOKENS_MAX;

/// The most tokens that one insertion examines.
const EXAMINED_MAX: usize = 8;

/// The content of verified tokens, by token.
///
/// - `queue` has each key of `by_token` once, and at most [`KNOWN_TOKENS_MAX`] keys.
pub(super) struct TokenCache<V> {
    by_token: HashMap<Arc<[u8]>, V>,
    queue: VecDeque<Arc<[u8]>>,
}

impl<V> Default for TokenCache<V> {
    fn default() -> TokenCache<V> {
        TokenCache { by_token: HashMap::new(), queue: VecDeque::new() }
    }
}

impl<V> TokenCache<V> {
    pub(super) fn get(&self, token: &[u8]) -> Option<&V> {
        self.by_token.get(token)
    }

    /// Caches a token. If the cache is full and no examined token is expendable, the new token stays out, and is verified again at its
    /// next use.
    pub(super) fn insert(&mut self, token: &[u8], content: V, is_expendable: impl Fn(&V) -> bool) {
        if let Some(cached) = self.by_token.get_mut(token) {
            *cached = content;
        } else if self.queue.len() < KNOWN_TOKENS_MAX || self.evict_one(is_expendable) {
            let token = Arc::<[u8]>::from(token);
            self.queue.push_back(token.clone());
            self.by_token.insert(token, content);
        }
        debug_assert_eq!(self.queue.len(), self.by_token.len());
    }

    fn evict_one(&mut self, is_expendable: impl Fn(&V) -> bool) -> bool {
        for _ in 0..EXAMINED_MAX {
            let Some(token) = self.queue.pop_front() else { break };
            if self.by_token.get(&token).is_none_or(&is_expendable) {
                self.by_token.remove(&token);
                return true;
            }
            self.queue.push_back(token);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// A full cache, in which each token has its number as its content.
    fn full_cache() -> TokenCache<usize> {
        let mut cache = TokenCache::default();
        for number in 0..KNOWN_TOKENS_MAX {
            cache.insert(&number.to_le_bytes(), number, |_| false);
        }
        cache
    }

    #[test]
    fn an_insertion_into_a_full_cache_examines_only_a_few_tokens() {
        let mut cache = full_cache();
        let examined_count = Cell::new(0);
        cache.insert(b"new", 0, |_| {
            examined_count.set(examined_count.get() + 1);
            false
        });
        assert_eq!(examined_count.get(), EXAMINED_MAX);
        assert_eq!(cache.get(b"new"), None);
        assert_eq!(cache.by_token.len(), KNOWN_TOKENS_MAX);
    }

    #[test]
    fn repeated_insertions_find_the_only_expendable_token() {
        let mut cache = full_cache();
        let last = KNOWN_TOKENS_MAX - 1;
        for _ in 0..KNOWN_TOKENS_MAX / EXAMINED_MAX {
            cache.insert(b"new", 0, |number| *number == last);
        }
        assert_eq!(cache.get(b"new"), Some(&0));
        assert_eq!(cache.get(&last.to_le_bytes()), None);
        assert_eq!(cache.by_token.len(), KNOWN_TOKENS_MAX);
    }
}
