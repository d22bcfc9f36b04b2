//! Informers whose connections break, and whose handlers come, go, block and panic.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use bytes::Bytes;
use kvorum_client::api::etcdserverpb::CompactionRequest;
use kvorum_client::informer::{Event, InformerOptions};
use kvorum_client::work_queue::{WorkQueue, WorkQueueOptions};
use kvorum_client::{Client, Informer};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::client::proxy::Proxy;
use crate::client::servers::{Server, eventually};

const THREADS: usize = 64;
const EVENTS: usize = 10_000;
const WRITERS: usize = 16;

/// The keys that exist, with their revisions.
type Keys = BTreeMap<Bytes, i64>;

/// A change: its revision, its key, and true for a deletion.
type Change = (i64, Bytes, bool);

/// Everything that a handler was told.
#[derive(Default)]
struct Heard {
    lists: Vec<(i64, Keys)>,
    changes: Vec<Change>,
}

impl Heard {
    fn hear(&mut self, event: Event) {
        let revision = event.revision();
        match event {
            Event::Listed(list) => {
                let keys = list.kvs.iter().map(|kv| (kv.key.clone(), kv.mod_revision));
                self.lists.push((revision, keys.collect()));
            }
            Event::Put { kv, .. } => self.changes.push((revision, kv.key.clone(), false)),
            Event::Deleted { kv, .. } => self.changes.push((revision, kv.key.clone(), true)),
            other => panic!("unexpected {other:?}"),
        }
    }

    fn last(&self) -> i64 {
        let list = self.lists.last().map_or(0, |(revision, _)| *revision);
        self.changes.last().map_or(list, |(revision, _, _)| *revision)
    }
}

/// Adds a handler that keeps all it is told.
fn listen(informer: &Informer) -> Arc<Mutex<Heard>> {
    let heard = Arc::<Mutex<Heard>>::default();
    let log = heard.clone();
    informer.add_handler(move |event| log.lock().unwrap().hear(event)).unwrap();
    heard
}

async fn wait_for(heard: &Mutex<Heard>, revision: i64) {
    eventually("the handler hears everything", async || {
        let last = heard.lock().unwrap().last();
        if last >= revision { Ok(()) } else { Err(last) }
    })
    .await;
}

/// Writes and deletes keys of its own, and returns its changes.
async fn write(client: Client, writer: usize, written: watch::Sender<usize>) -> Vec<Change> {
    let mut changes = Vec::new();
    for number in 0..EVENTS / WRITERS {
        let key = Bytes::from(format!("k/{writer}/{}", number % 7));
        // A key is deleted at every third of its turns, after it was written before.
        let is_deletion = number % 21 >= 14;
        let header = match is_deletion {
            true => client.delete(key.clone()).await.unwrap().header,
            false => client.put(key.clone(), number.to_string()).await.unwrap().header,
        };
        changes.push((header.unwrap().revision, key, is_deletion));
        written.send_modify(|count| *count += 1);
    }
    changes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn handlers_from_64_threads_see_a_list_and_every_later_event_once() {
    let server = Server::start().await;
    let proxy = Proxy::before(server.endpoint()).await;
    let informer =
        Informer::new(&Client::builder().endpoint(&proxy.endpoint).build().unwrap(), "k/");
    let written = watch::Sender::new(0_usize);
    let runtime = tokio::runtime::Handle::current();
    let threads: Vec<_> = (0..THREADS)
        .map(|thread| {
            let (informer, runtime, mut written) =
                (informer.clone(), runtime.clone(), written.subscribe());
            std::thread::spawn(move || {
                let moment = thread * EVENTS / THREADS;
                runtime.block_on(written.wait_for(|count| *count >= moment)).unwrap();
                // One that is removed at once must not disturb the others.
                informer.add_handler(|_| {}).unwrap().remove();
                listen(&informer)
            })
        })
        .collect();
    let writers: Vec<_> = (0..WRITERS)
        .map(|writer| tokio::spawn(write(server.client(), writer, written.clone())))
        .collect();
    let copy = informer.clone();
    let cutting = tokio::spawn(async move {
        let mut seen = 0;
        loop {
            sleep(Duration::from_millis(40)).await;
            // A server may send old events less often than that, so each connection lives until something has come.
            if copy.revision() > seen {
                seen = copy.revision();
                proxy.cut();
            }
        }
    });
    let mut history = Vec::new();
    for writer in writers {
        history.extend(writer.await.unwrap());
    }
    history.sort();
    assert_eq!(history.len(), EVENTS);
    for thread in threads {
        let heard = thread.join().unwrap();
        wait_for(&heard, history.last().unwrap().0).await;
        let heard = heard.lock().unwrap();
        let [(revision, listed)] = &heard.lists[..] else { panic!("{} lists", heard.lists.len()) };
        let begin = history.partition_point(|(at, _, _)| at <= revision);
        let mut keys = Keys::new();
        for (at, key, is_deletion) in &history[..begin] {
            match is_deletion {
                true => keys.remove(key),
                false => keys.insert(key.clone(), *at),
            };
        }
        assert_eq!(listed, &keys, "the list is that of revision {revision}");
        assert!(heard.changes == history[begin..], "every later event comes once and in order");
    }
    cutting.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_blocks_or_panics_disturbs_nobody() {
    let server = Server::start().await;
    let client = server.client();
    let informer = Informer::new(&client, "k/");
    let (release, blocked) = mpsc::sync_channel::<()>(1);
    informer.add_handler(move |_| blocked.recv().unwrap_or_default()).unwrap();
    let panics = informer
        .add_handler(|event| assert!(event.revision() % 2 == 0, "revision {}", event.revision()))
        .unwrap();
    let heard = listen(&informer);
    let mut last = 0;
    for number in 0..10 {
        last = client.put("k/a", number.to_string()).await.unwrap().header.unwrap().revision;
    }
    wait_for(&heard, last).await;
    eventually("the panic is reported", async || panics.last_panic().ok_or(())).await;
    assert!(panics.last_panic().unwrap().starts_with("revision "));
    assert_eq!(informer.get("k/a").unwrap().value, "9");
    drop(release);
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_were_compacted_are_told_by_their_result() {
    let server = Server::start().await;
    let (client, proxy) = (server.client(), Proxy::before(server.endpoint()).await);
    for key in ["k/gone", "k/kept", "k/new"] {
        client.put(key, "1").await.unwrap();
    }
    client.delete("k/new").await.unwrap();
    let through = Client::builder().endpoint(&proxy.endpoint).build().unwrap();
    let informer = Informer::with_options(&through, "k/", InformerOptions::new().page_keys(1));
    informer.synced().await;
    let heard = listen(&informer);
    wait_for(&heard, 1).await;
    proxy.close();
    client.delete("k/gone").await.unwrap();
    client.put("k/new", "2").await.unwrap();
    client.put("k/new", "3").await.unwrap();
    let revision = client.put("k/last", "4").await.unwrap().header.unwrap().revision;
    client.compact(CompactionRequest { revision, physical: true }).await.unwrap();
    proxy.open();
    wait_for(&heard, revision).await;
    eventually("the deletion is told", async || {
        let heard = heard.lock().unwrap();
        let received: Vec<(&[u8], bool)> =
            heard.changes.iter().map(|(_, key, gone)| (&key[..], *gone)).collect();
        let expected: [(&[u8], bool); 3] =
            [(b"k/new", false), (b"k/last", false), (b"k/gone", true)];
        if received == expected { Ok(()) } else { Err(format!("{received:?}")) }
    })
    .await;
    assert!(informer.last_error().is_none());
    assert_eq!(informer.list().unwrap().kvs.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_gets_every_key_that_changes_and_a_slow_worker_loses_none() {
    let server = Server::start().await;
    let client = server.client();
    client.put("k/0", "").await.unwrap();
    client.put("k/deleted", "").await.unwrap();
    // Both the log and the queue are far too short, so the feed falls behind and lists again.
    let informer = Informer::with_options(&client, "k/", InformerOptions::new().log_events(2));
    let queue = WorkQueue::new(WorkQueueOptions::new().keys(2));
    informer.feed(&queue);
    let first = queue.next().await.unwrap();
    client.delete("k/deleted").await.unwrap();
    let mut last = 0;
    for number in 1..40 {
        last = client.put(format!("k/{number}"), "").await.unwrap().header.unwrap().revision;
    }
    eventually("the copy is current", async || {
        if informer.revision() >= last { Ok(()) } else { Err(informer.revision()) }
    })
    .await;
    first.done();
    let mut seen = BTreeMap::new();
    while seen.len() < 41 {
        let work = queue.next().await.unwrap();
        seen.insert(work.key().clone(), informer.get(work.key()).is_some());
        work.done();
    }
    assert_eq!(seen.iter().filter(|(_, exists)| !**exists).count(), 1);
    assert!(!seen[&b"k/deleted"[..]]);
}
