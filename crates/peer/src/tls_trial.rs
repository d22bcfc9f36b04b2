//! A trial connection with TLS, which finds a wrong certificate while the members still call each other without.

use std::net::IpAddr;

use kvorum_pool::BufferPool;
use kvorum_tls::{Refusal, Tls};

use crate::dial::dial_plain;
use crate::step_limits::StepLimits;
use crate::url::ServerUrl;
use crate::{handshake, pipe};

/// See [`kvorum_consensus::Transport::find_tls_fault`]. The caller limits the time.
pub(super) async fn find_fault(
    from: Option<IpAddr>,
    url: &ServerUrl,
    tls: &Tls,
    pool: &BufferPool,
    is_own: bool,
    limits: StepLimits,
) -> Option<String> {
    let socket = dial_plain(from, url, limits).await.ok()?;
    let socket = match socket.connect_tls(tls, url.host()).await.map_err(|it| Refusal::of(&it)) {
        Ok(_) if is_own => return None,
        Ok(socket) => socket,
        Err(Refusal::Plain | Refusal::PlainServer | Refusal::Lost(_)) => return None,
        Err(refusal) => return Some(refusal.to_string()),
    };
    // In TLS 1.3 a caller learns that its certificate is refused only when it reads.
    let (mut tx, mut rx) = pipe::pipe(socket, pool.clone());
    let error = handshake::call_as_newcomer(&mut rx.frames, &mut tx.frames).await.err()?;
    Some(format!("it does not admit this member's certificate, and its log says why ({error})"))
}
