//! Calls by time against a server that does not have them.

use std::time::SystemTime;

use kvorum_client::{Client, Config, Error};
use tonic::Status;

use crate::fake::Server;

#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_or_an_older_kvorum_is_named_as_the_cause() {
    let unknown = Status::unimplemented("unknown service kvorum.admin.v1.History");
    let server = Server::start(move |_, _| Err(unknown.clone())).await;
    let client = Client::new(Config::new([server.endpoint()])).unwrap();
    assert!(matches!(client.get_at("k", SystemTime::now()).await, Err(Error::NoHistoryService)));
    assert!(matches!(client.history("k").next().await, Err(Error::NoHistoryService)));
}
