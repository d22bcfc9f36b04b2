//! Typed values.

use kvorum_client::typed::{Change, Json, Protobuf};
use kvorum_client::{Error, Typed, WatchOptions, api::mvccpb::KeyValue};

use crate::client::servers::Server;

#[tokio::test]
async fn json_values_are_read_written_and_watched() {
    let server = Server::start().await;
    let client = server.client();
    let lists = Typed::<Vec<u32>, Json>::new(&client);
    let mut changes = lists.watch("l/", WatchOptions::new().prefix().start_revision(1));
    assert!(lists.create("l/a", &vec![1, 2]).await.unwrap());
    assert!(!lists.create("l/a", &vec![3]).await.unwrap(), "it exists");
    assert_eq!(client.get("l/a").await.unwrap().unwrap().value, "[1,2]");
    let read = lists.get("l/a").await.unwrap().unwrap();
    assert_eq!((&read.value[..], read.version), (&[1, 2][..], 1));
    assert!(lists.replace(&read, &vec![4]).await.unwrap());
    assert!(!lists.replace(&read, &vec![5]).await.unwrap(), "it has changed since");
    client.put("l/b", "{}").await.unwrap();
    let error = lists.list("l/").await.unwrap_err();
    assert!(matches!(&error, Error::InvalidValue { key, .. } if key == "l/b"), "{error}");
    client.delete("l/b").await.unwrap();
    assert_eq!(lists.list("l/").await.unwrap().len(), 1);

    let mut received = Vec::new();
    for _ in 0..4 {
        received.push(match changes.next().await.unwrap() {
            Ok(Change::Put(entry)) => format!("{:?}", entry.value),
            Ok(Change::Deleted { key, .. }) => format!("no {}", String::from_utf8_lossy(&key)),
            Ok(other) => panic!("unexpected {other:?}"),
            Err(error) => error.to_string().split(": ").next().unwrap().to_owned(),
        });
    }
    assert_eq!(received, ["[1, 2]", "[4]", "invalid value of key \"l/b\"", "no l/b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_by_many_tasks_are_all_counted() {
    let server = Server::start().await;
    let counter = Typed::<KeyValue, Protobuf>::new(&server.client());
    let tasks: Vec<_> = (0..8)
        .map(|_| {
            let counter = counter.clone();
            tokio::spawn(async move {
                for _ in 0..10 {
                    let add = |read: Option<KeyValue>| {
                        let version = read.map_or(0, |kv| kv.version) + 1;
                        KeyValue { version, ..Default::default() }
                    };
                    counter.update("count", add).await.unwrap();
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
    assert_eq!(counter.get("count").await.unwrap().unwrap().value.version, 80);
}
