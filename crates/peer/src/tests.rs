//! Tests with two transports and an acceptor over real sockets.

use std::io::{self, ErrorKind, Write};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use kvorum_consensus::{Channel, PipeRx, PipeTx, Removed, Transport};
use kvorum_metrics::Registry;
use kvorum_pool::BufferPool;
use kvorum_proto::peer::{DiscoverReply, DiscoveredMember};
use kvorum_types::{ClusterId, Incarnation, MemberId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::frame::{FrameReader, FrameWriter};
use super::{
    Acceptor, CONNECTIONS_PER_MEMBER_MAX, DiscoveryClient, Host, PeerRx, PeerTls, PeerTransport,
    PeerTx, handshake,
};
use crate::socket::{BoundListener, Listener};
use crate::step_limits::StepLimits;
use crate::traffic::Traffic;
use crate::url::Address;

const CALLER: MemberId = MemberId(1);
const CALLEE: MemberId = MemberId(2);

/// Asks for the member list, as a joining member with a long election timeout.
async fn discover(local_address: Option<IpAddr>, url: &str) -> io::Result<DiscoverReply> {
    let client = DiscoveryClient {
        local_address,
        pool: &BufferPool::new(1 << 20),
        tls: &PeerTls::default(),
        election_timeout: Duration::from_secs(50),
    };
    client.discover(&url.parse().unwrap()).await
}

fn transport_of(cluster: ClusterId, member: MemberId) -> PeerTransport {
    let traffic = Traffic::new(&mut Registry::new());
    PeerTransport::new(cluster, member, BufferPool::new(1 << 20), traffic)
}

fn transport(cluster: u64, member: MemberId) -> Arc<PeerTransport> {
    let transport = transport_of(ClusterId(cluster), member);
    transport.opened(Incarnation(1));
    Arc::new(transport)
}

type Accepted = (Channel, MemberId, PeerTx, PeerRx);

/// A member that accepts connections, and a channel of those accepted. A connection lasts as long as the receiver keeps
/// it.
fn callee(address: &Address) -> (String, mpsc::Receiver<Accepted>, JoinHandle<()>) {
    let (accepted, receiver) = mpsc::channel(CONNECTIONS_PER_MEMBER_MAX + 1);
    let (url, task) = host(address, move |channel, from, tx, rx| {
        let accepted = accepted.clone();
        async move {
            let _ = accepted.send((channel, from, tx, rx)).await;
            // The acceptor counts the connection until this future ends.
            std::future::pending().await
        }
    });
    (url, receiver, task)
}

/// A member that runs `serve` for every connection.
fn host<S, F>(address: &Address, serve: S) -> (String, JoinHandle<()>)
where
    S: Fn(Channel, MemberId, PeerTx, PeerRx) -> F + Send + Sync + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let bound = BoundListener::bind(address, false).unwrap();
    let url = bound.url().unwrap();
    let listener = Listener::new(bound).unwrap();
    let acceptor = Acceptor::new(transport(9, CALLEE), Serving(serve));
    let task = tokio::spawn(async move { acceptor.run(listener).await });
    (url, task)
}

/// A member that serves connections, lists itself as the only member, and has removed [`REMOVED`].
struct Serving<S>(S);

const REMOVED: MemberId = MemberId(7);

impl<S, F> Host for Serving<S>
where
    S: Fn(Channel, MemberId, PeerTx, PeerRx) -> F + Send + Sync + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    async fn serve(&self, channel: Channel, from: MemberId, tx: PeerTx, rx: PeerRx) {
        (self.0)(channel, from, tx, rx).await;
    }

    async fn members(&self) -> DiscoverReply {
        let member = DiscoveredMember { id: CALLEE.0, ..DiscoveredMember::default() };
        DiscoverReply {
            cluster_id: 9,
            members: vec![member],
            certain: true,
            configuration_at: None,
        }
    }

    fn join_credentials(&self) -> Option<&crate::JoinCredentials> {
        None
    }

    async fn join(&self, _: kvorum_proto::peer::JoiningMember) -> kvorum_proto::peer::JoinReply {
        unreachable!("a joining member needs credentials")
    }

    fn is_removed(&self, member: MemberId) -> bool {
        member == REMOVED
    }
}

fn loopback() -> Address {
    Address::Tcp { host: "127.0.0.1".to_owned(), port: 0 }
}

async fn call(from: &PeerTransport, url: &str, channel: Channel) -> io::Result<(PeerTx, PeerRx)> {
    from.connect(CALLEE, &[url.to_owned()], channel).await
}

#[tokio::test]
async fn messages_pass_both_ways_over_tcp_and_unix_sockets() {
    let dir = tempfile::tempdir().unwrap();
    for address in [loopback(), Address::Unix(dir.path().join("peer"))] {
        let (url, mut accepted, _task) = callee(&address);
        let (mut tx, mut rx) = call(&transport(9, CALLER), &url, Channel::Snapshot).await.unwrap();
        let (channel, from, mut far_tx, mut far_rx) = accepted.recv().await.unwrap();
        assert_eq!((channel, from), (Channel::Snapshot, CALLER));
        let large = Bytes::from(vec![7; 5 << 20]);
        let parts = [Bytes::from_static(b"head"), large.clone()];
        let (sent, received) = tokio::join!(tx.send(&parts), far_rx.receive());
        sent.unwrap();
        let received = received.unwrap().unwrap();
        assert_eq!((&received[..4], received.len()), (&b"head"[..], 4 + large.len()));
        far_tx.send(&[Bytes::from_static(b"answer")]).await.unwrap();
        assert_eq!(rx.receive().await.unwrap().unwrap(), "answer");
        drop((far_tx, far_rx));
        assert_eq!(rx.receive().await.unwrap(), None);
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs a second loopback address")]
async fn connections_come_from_the_local_address() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let urls = [format!("http://{}", listener.local_addr().unwrap())];
    // An address of the other family cannot be used.
    for (local, expected) in [("127.0.0.7", "127.0.0.7"), ("::1", "127.0.0.1")] {
        let local = local.parse().ok();
        let transport = transport_of(ClusterId(9), CALLER).with_local_address(local);
        transport.opened(Incarnation(1));
        // The connection is closed at once, which ends the call.
        let source = async || listener.accept().await.unwrap().1.ip().to_string();
        let (_, member) = tokio::join!(transport.connect(CALLEE, &urls, Channel::Hash), source());
        let (_, joining) = tokio::join!(discover(local, &urls[0]), source());
        assert_eq!([member, joining], [expected; 2]);
    }
}

#[tokio::test]
async fn a_joining_member_gets_only_the_member_list() {
    let (url, mut accepted, _task) = callee(&loopback());
    let reply = discover(None, &url).await.unwrap();
    assert_eq!((reply.cluster_id, reply.members[0].id), (9, CALLEE.0));
    assert!(accepted.try_recv().is_err());
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    assert!(discover(None, &format!("http://{closed}")).await.is_err());
}

/// Regression test: a joining member had fixed limits, so no election timeout let it reach a very distant cluster.
#[tokio::test]
async fn a_joining_member_waits_as_long_as_its_election_timeout_allows() {
    let (url, _accepted, _task) = callee(&loopback());
    let relay = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let relay_url = format!("http://{}", relay.local_addr().unwrap());
    let relaying = async {
        let (mut caller, _) = relay.accept().await.unwrap();
        tokio::time::sleep(StepLimits::DEFAULT.handshake() * 3 / 2).await;
        let address = url.strip_prefix("http://").unwrap();
        let mut member = tokio::net::TcpStream::connect(address).await.unwrap();
        drop(tokio::io::copy_bidirectional(&mut caller, &mut member).await);
    };
    let (reply, ()) = tokio::join!(discover(None, &relay_url), relaying);
    assert_eq!(reply.unwrap().cluster_id, 9);
}

#[tokio::test]
async fn a_removed_member_gets_a_typed_error() {
    let (url, _accepted, _task) = callee(&loopback());
    let refused = call(&transport(9, REMOVED), &url, Channel::Hash).await.err().unwrap();
    assert!(Removed::is_in(&refused), "{refused:?}");
}

#[tokio::test]
async fn a_refused_caller_learns_why() {
    let (url, _accepted, _task) = callee(&loopback());
    let refused = call(&transport(8, CALLER), &url, Channel::Append).await.err().unwrap();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    assert_eq!(refused.to_string(), "refused by member 2: it belongs to another cluster");
}

#[tokio::test]
async fn the_next_address_is_tried_when_one_does_not_answer() {
    let (url, mut accepted, _task) = callee(&loopback());
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let urls = [format!("http://{closed}"), url];
    transport(9, CALLER).connect(CALLEE, &urls, Channel::Control).await.unwrap();
    assert!(accepted.recv().await.is_some());
}

/// An address that drops every packet: a listener with a full backlog that accepts nobody. It lasts as long as the
/// returned sockets.
fn unresponsive_address() -> (String, (socket2::Socket, Vec<socket2::Socket>)) {
    let tcp = || socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    let listener = tcp();
    listener.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    listener.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    let mut backlog = Vec::new();
    loop {
        let socket = tcp();
        if socket.connect_timeout(&address, Duration::from_millis(100)).is_err() {
            break;
        }
        backlog.push(socket);
        assert!(backlog.len() < 100, "the backlog never fills");
    }
    (format!("http://{}", address.as_socket().unwrap()), (listener, backlog))
}

/// A connection attempt has at most an election timeout, and should take far less.
#[tokio::test]
async fn an_address_that_drops_packets_does_not_hold_up_the_next() {
    let (unresponsive, _held) = unresponsive_address();
    let (url, mut accepted, _task) = callee(&loopback());
    let caller = transport(9, CALLER);
    let urls = [unresponsive.clone(), unresponsive, url];
    let connecting = caller.connect(CALLEE, &urls, Channel::Control);
    let connected = tokio::time::timeout(Duration::from_millis(500), connecting).await;
    connected.expect("the last address answers in time").unwrap();
    assert_eq!(accepted.recv().await.unwrap().1, CALLER);
}

#[tokio::test]
async fn the_number_of_connections_of_one_member_is_limited() {
    let (url, mut accepted, task) = callee(&loopback());
    let caller = transport(9, CALLER);
    let mut held = Vec::new();
    for _ in 0..CONNECTIONS_PER_MEMBER_MAX {
        held.push(call(&caller, &url, Channel::Append).await.unwrap());
        held.extend(accepted.recv().await.map(|(_, _, tx, rx)| (tx, rx)));
    }
    let refused = call(&caller, &url, Channel::Append).await.err().unwrap();
    assert_eq!(refused.to_string(), "refused by member 2: too many connections");
    // Other members are not affected.
    call(&transport(9, MemberId(3)), &url, Channel::Append).await.unwrap();
    task.abort();
}

/// Regression, seen when members were killed and started a thousand times: during a start the other members abandoned one
/// connection after another. The new acceptor counted those as open, and had no slot left for the first live one.
#[tokio::test]
async fn closed_connections_release_their_slots() {
    let (url, _task) = host(&loopback(), |_, _, _tx, mut rx| async move {
        while let Ok(Some(_)) = rx.receive().await {}
    });
    let hello = hello_of(&transport(9, CALLER)).await;
    // The acceptor does not run until this task awaits something.
    for _ in 0..=CONNECTIONS_PER_MEMBER_MAX {
        let mut caller =
            std::net::TcpStream::connect(url.strip_prefix("http://").unwrap()).unwrap();
        caller.write_all(&hello).unwrap();
    }
    call(&transport(9, CALLER), &url, Channel::Append).await.unwrap();
}

/// The first bytes that a caller sends.
async fn hello_of(caller: &PeerTransport) -> Vec<u8> {
    let (near, mut far) = tokio::io::duplex(4096);
    let (read, write) = tokio::io::split(near);
    let mut reader = FrameReader::new(read, BufferPool::new(1 << 20), u32::MAX);
    let mut writer = FrameWriter::new(write, u32::MAX);
    let local = caller.local().unwrap();
    let calling = handshake::call(local, CALLEE, Channel::Append, &mut reader, &mut writer);
    assert!(calling.now_or_never().is_none(), "it waits for the answer");
    drop((reader, writer));
    let mut hello = Vec::new();
    far.read_to_end(&mut hello).await.unwrap();
    hello
}

#[tokio::test]
async fn a_transport_connects_only_after_the_log_is_open() {
    let (url, _accepted, _task) = callee(&loopback());
    let mute = transport_of(ClusterId(9), CALLER);
    let refused = call(&mute, &url, Channel::Append).await.err().unwrap();
    assert_eq!(refused.kind(), ErrorKind::NotConnected);
}

#[tokio::test]
async fn unresponsive_connections_are_closed_and_release_their_slots() {
    let (url, mut accepted, _task) = callee(&loopback());
    let address = url.strip_prefix("http://").unwrap();
    let mut unresponsive = Vec::new();
    for _ in 0..super::HANDSHAKES_MAX * 2 {
        unresponsive.push(tokio::net::TcpStream::connect(address).await.unwrap());
    }
    for stream in &mut unresponsive {
        let end = tokio::time::timeout(Duration::from_secs(30), stream.read_u8()).await;
        assert!(end.unwrap().is_err());
    }
    call(&transport(9, CALLER), &url, Channel::Append).await.unwrap();
    assert!(accepted.recv().await.is_some());
}

/// Regression: the answer was read up to the end of the connection, which etcd's peer port often closes only after seconds.
#[tokio::test]
async fn an_etcd_is_recognised_by_its_answer_although_it_keeps_the_connection_open() {
    let client = DiscoveryClient {
        local_address: None,
        pool: &BufferPool::new(0),
        tls: &PeerTls::default(),
        election_timeout: Duration::from_secs(5),
    };
    for (body, is_etcd) in [(r#"{"etcdserver":"3.7.4"}"#, true), (r#"{"other":"1"}"#, false)] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let answering = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                assert!(socket.read_buf(&mut request).await.unwrap() > 0);
            }
            assert!(request.starts_with(b"GET /version HTTP/1.1\r\nhost: 127.0.0.1:"));
            let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            socket.write_all(answer.as_bytes()).await.unwrap();
            is_etcd.then_some(socket)
        };
        let (found, _open_socket) = tokio::join!(client.is_etcd(&url), answering);
        assert_eq!(found, is_etcd, "{body}");
    }
}
