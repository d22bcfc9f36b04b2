//! Commands by time against a server that does not have them.

use tonic::Status;

use crate::fake::Server;
use crate::program::ends;

#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_is_named_as_the_cause() {
    let unknown = Status::unimplemented("unknown service kvorum.admin.v1.History");
    let server = Server::start(move |_, _| Err(unknown.clone())).await;
    let endpoint = server.endpoint();
    for command in [&["history", "k"][..], &["get", "k", "--at", "10m ago"]] {
        let arguments = [&["--endpoints", &endpoint], command].concat();
        let (code, said, error) = tokio::task::block_in_place(|| ends(&arguments));
        assert_eq!((code, said.as_str()), (1, ""));
        assert!(error.contains("it is an etcd, or an older kvorum"), "{error}");
    }
}
