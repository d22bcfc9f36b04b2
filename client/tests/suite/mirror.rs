//! Tests of the requests that a mirror sends.

use kvorum_client::api::etcdserverpb::{RangeResponse, ResponseHeader};
use kvorum_client::mirror::Mirror;
use kvorum_client::{Client, Config};
use prost::Message;

use crate::fake::streams::Server;

/// Regression test: a delete of very many keys cancelled the mirror's watch, at each new attempt too.
#[tokio::test]
async fn a_mirror_lets_the_source_send_a_large_revision_in_fragments() {
    let header = Some(ResponseHeader { cluster_id: 1, revision: 9, ..Default::default() });
    let range = RangeResponse { header, ..Default::default() }.encode_to_vec();
    let mut source = Server::answering(move |_, _| Ok(range.clone().into())).await;
    let client = Client::new(Config::new([source.endpoint.clone()])).unwrap();
    let mirror = Mirror::new(&client, &client).from_revision(5);
    tokio::select! {
        Err(error) = mirror.run() => panic!("the mirror has failed: {error}"),
        create = async { source.stream().await.create().await } => {
            assert!(create.fragment && create.start_revision == 5, "{create:?}");
        }
    }
}
