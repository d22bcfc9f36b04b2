//! The file `heap.settings`, which keeps an operator's allocator settings across restarts.
//!
//! Input: flag for a correct checksum; the text.
//!
//! - The file is refused with a message, or parsed. Parsed settings are in range, and parse to the same when written
//!   again.

use kvorum_heap::{Policy, Settings};

use crate::input::{Input, Writer, raw_and_sealed};
use crate::seal;

/// Runs the target.
pub fn heap_settings(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let is_sealed = input.flag();
    let mut text = input.rest().to_vec();
    if is_sealed {
        seal::heap_settings(&mut text);
    }
    match Settings::decode(&text) {
        Err(error) => assert!(!error.to_string().is_empty(), "refused without a word: {error:?}"),
        Ok(settings) => {
            assert_eq!(settings.check(), Ok(()), "out of range: {settings:?}");
            assert_eq!(Settings::decode(settings.encode().as_bytes()), Ok(settings));
        }
    }
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    let all = Settings {
        policy: Some(Policy::Latency),
        background_threads: Some(false),
        dirty_decay_ms: Some(1500),
        muzzy_decay_ms: Some(0),
        profiling: Some(true),
        arenas: Some(3),
        thread_cache_bytes: Some(4096),
        quiet_purge_ms: Some(30_000),
        soft_limit_bytes: Some(1 << 30),
        hard_limit_bytes: Some(0),
    };
    let texts = [Settings::default(), all].map(|settings| settings.encode());
    texts.iter().flat_map(|text| raw_and_sealed(&Writer::new().raw(text.as_bytes()))).collect()
}
