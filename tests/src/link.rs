//! A proxy in front of a member, which can cut its connections while the member runs.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::{self, Handshake};
use kvorum_testkit::hooks::Port;
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

/// Length of the magic at the beginning of a peer connection.
const MAGIC_BYTES: usize = 8;

/// Length of a frame's header: the length of its payload, and a checksum.
const HEADER_BYTES: usize = 8;

/// Upper limit of the length of a handshake, and of the message that offers a connection.
const PAYLOAD_BYTES_MAX: u32 = 256;

/// Forwards connections from a port to a member. While it is cut, existing connections end and new ones are refused.
/// Connections that the member opens itself are not affected.
#[derive(Debug)]
pub(crate) struct Link {
    port: Port,
    cut: watch::Sender<Cut>,
    /// The id of the member, as its callers have named it; 0 before the first call.
    callee: Arc<AtomicU64>,
    passing: JoinHandle<()>,
}

/// The callers whose connections are cut.
#[derive(Clone, Debug, Default)]
struct Cut {
    everyone: bool,
    /// Member ids of callers that are cut.
    callers: BTreeSet<u64>,
    /// Member ids of callers whose offered connections are cut. On these the caller gets requests, and sends none.
    offerers: BTreeSet<u64>,
    /// The time for which the member's replies are held up.
    delay: Duration,
}

impl Cut {
    fn stops(&self, caller: u64) -> bool {
        self.everyone || self.callers.contains(&caller)
    }
}

impl Link {
    /// Opens a port that forwards all connections to the port `to`. Must be called within a tokio runtime.
    pub(crate) fn open(to: u16) -> Link {
        let port = Port::reserve();
        let listener = port.listen();
        listener.set_nonblocking(true).expect("a socket can be told not to block");
        let listener = TcpListener::from_std(listener).expect("the listener joins the runtime");
        let (sender, cut) = watch::channel(Cut::default());
        let callee = Arc::<AtomicU64>::default();
        let passing = tokio::spawn(pass_on(listener, (to, callee.clone()), cut));
        Link { port, cut: sender, callee, passing }
    }

    pub(crate) fn port(&self) -> &Port {
        &self.port
    }

    pub(crate) fn set_cut(&self, is_cut: bool) {
        self.cut.send_modify(|cut| cut.everyone = is_cut);
    }

    pub(crate) fn set_delay(&self, delay: Duration) {
        self.cut.send_modify(|cut| cut.delay = delay);
    }

    /// Cuts the connections that the member behind `other` offers to this one, or allows them again.
    pub(crate) fn set_cut_offers(&self, other: &Link, is_cut: bool) {
        let offerer = other.callee.load(Ordering::Relaxed);
        self.cut.send_modify(|cut| {
            if is_cut {
                cut.offerers.insert(offerer);
            } else {
                cut.offerers.remove(&offerer);
            }
        });
    }

    /// Cuts the connections of exactly these calling members.
    pub(crate) fn set_cut_callers(&self, callers: BTreeSet<u64>) {
        self.cut.send_modify(|cut| cut.callers = callers);
    }

    /// Cuts the connections of one calling member, or allows them again.
    pub(crate) fn set_cut_from(&self, caller: u64, is_cut: bool) {
        self.cut.send_modify(|cut| {
            if is_cut {
                cut.callers.insert(caller);
            } else {
                cut.callers.remove(&caller);
            }
        });
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.passing.abort();
    }
}

async fn pass_on(listener: TcpListener, to: (u16, Arc<AtomicU64>), cut: watch::Receiver<Cut>) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        if let Ok((stream, _)) = accepted
            && !cut.borrow().everyone
        {
            connections.spawn(connect(stream, to.clone(), cut.clone()));
        }
    }
}

async fn connect(
    mut from: TcpStream,
    (port, callee): (u16, Arc<AtomicU64>),
    mut cut: watch::Receiver<Cut>,
) {
    let passing = async {
        let mut magic = [0; MAGIC_BYTES];
        from.read_exact(&mut magic).await?;
        let frame = short_frame(&mut from).await?;
        let handshake = Handshake::decode(&frame[HEADER_BYTES..]).map_err(io::Error::other)?;
        callee.fetch_max(handshake.to, Ordering::Relaxed);
        if cut.borrow().stops(handshake.from) {
            return Ok(());
        }
        let mut to = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        // The proxy must not add a delay of its own.
        let _ = (from.set_nodelay(true), to.set_nodelay(true));
        to.write_all(&[&magic[..], &frame].concat()).await?;
        let (from_rx, from_tx) = from.split();
        let (to_rx, to_tx) = to.split();
        let requests = pass_requests((from_rx, to_tx), handshake.from, cut.clone());
        let replies = pass_replies((to_rx, from_tx), cut.clone());
        tokio::select! {
            _ = async { tokio::try_join!(requests, replies) } => {}
            _ = cut.wait_for(|cut| cut.stops(handshake.from)) => {}
        }
        io::Result::Ok(())
    };
    // An error needs no handling: both sides see that the connection has ended.
    let _ = passing.await;
}

async fn pass_replies(
    (mut from, mut to): (ReadHalf<'_>, WriteHalf<'_>),
    cut: watch::Receiver<Cut>,
) -> io::Result<()> {
    let mut buffer = vec![0; 8 << 10];
    loop {
        let bytes = from.read(&mut buffer).await?;
        let delay = cut.borrow().delay;
        if bytes == 0 {
            return to.shutdown().await;
        }
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        to.write_all(&buffer[..bytes]).await?;
    }
}

/// Forwards what a caller sends after its handshake. Fails if that is an offer which is cut.
async fn pass_requests(
    (mut from, mut to): (ReadHalf<'_>, WriteHalf<'_>),
    caller: u64,
    mut cut: watch::Receiver<Cut>,
) -> io::Result<()> {
    let first = short_frame(&mut from).await?;
    let body = peer::Message::decode(&first[HEADER_BYTES..]).ok().and_then(|message| message.body);
    let is_offer = matches!(body, Some(Body::ReverseOffer(_)));
    let passing = async {
        to.write_all(&first).await?;
        copy(&mut from, &mut to).await?;
        to.shutdown().await
    };
    tokio::select! {
        biased;
        _ = cut.wait_for(|cut| is_offer && cut.offerers.contains(&caller)) => {
            Err(io::ErrorKind::ConnectionReset.into())
        }
        passed = passing => passed,
    }
}

/// Reads a frame with its header; of a long one only the beginning.
async fn short_frame(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; HEADER_BYTES];
    from.read_exact(&mut bytes).await?;
    let length = u32::from_le_bytes(bytes[..4].try_into().expect("four bytes"));
    bytes.resize(HEADER_BYTES + length.min(PAYLOAD_BYTES_MAX) as usize, 0);
    from.read_exact(&mut bytes[HEADER_BYTES..]).await?;
    Ok(bytes)
}
