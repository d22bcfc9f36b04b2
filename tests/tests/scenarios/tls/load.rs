//! Writes that continue while members are changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use kvorum_client::Client;
use kvorum_tests::eventually;
use tokio::task::JoinHandle;

const WRITERS: usize = 4;

/// Clients that count up, each in a key of its own. A write without an answer is repeated with the same number.
pub struct Load {
    is_over: Arc<AtomicBool>,
    written: Arc<AtomicU64>,
    writers: Vec<JoinHandle<(u64, Vec<String>)>>,
}

impl Load {
    pub fn start(make: impl Fn() -> Client) -> Load {
        let (is_over, written) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let writers = (0..WRITERS).map(|writer| {
            let (client, is_over, written) = (make(), is_over.clone(), written.clone());
            tokio::spawn(async move {
                let (mut number, mut errors) = (0_u64, Vec::new());
                while !is_over.load(Ordering::Relaxed) {
                    let next = number + 1;
                    match client.put(format!("load/{writer}"), next.to_string()).await {
                        Ok(_) => {
                            number = next;
                            written.fetch_add(1, Ordering::Relaxed);
                        }
                        Err(error) => errors.push(error.to_string()),
                    }
                }
                (number, errors)
            })
        });
        let writers = writers.collect();
        Load { is_over, written, writers }
    }

    pub async fn progress(&self) {
        let expected = self.written.load(Ordering::Relaxed) + 50;
        eventually("acknowledged writes", async || {
            let written = self.written.load(Ordering::Relaxed);
            if written >= expected { Ok(()) } else { Err(written) }
        })
        .await;
    }

    /// Ends the load, and checks that the last acknowledged number of each key is there. Returns all errors.
    pub async fn finish(self, client: &Client) -> (BTreeMap<String, u64>, Vec<String>) {
        self.is_over.store(true, Ordering::Relaxed);
        let (mut last, mut all_errors) = (BTreeMap::new(), Vec::new());
        for (writer, task) in self.writers.into_iter().enumerate() {
            let (number, errors) = task.await.unwrap();
            let key = format!("load/{writer}");
            let found = client.get(key.clone()).await.unwrap().unwrap().value;
            let found: u64 = String::from_utf8_lossy(&found).parse().unwrap();
            assert!(
                found == number || found == number + 1,
                "{key}: {found}, acknowledged {number}"
            );
            last.insert(key, found);
            all_errors.extend(errors);
        }
        (last, all_errors)
    }
}
