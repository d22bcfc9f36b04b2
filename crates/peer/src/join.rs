//! Joins: a member with autopilot proves that it may join, and asks for an id.
//!
//! ```text
//! joining member                 member, or another joining member
//!   |== handshake for discovery ===========|
//!   |-- JoinChallenge --------------------->|
//!   |<---------------- JoinChallenge: nonce |
//!   |-- JoinRequest: with the proof ------->|
//!   |<-------------------------- JoinReply -|
//! ```
//!
//! The proof is a verified peer certificate, or an HMAC of the nonce and the request. The secret itself is never sent.

use std::io;

use aws_lc_rs::{hmac, rand};
use bytes::Bytes;
use kvorum_consensus::{PipeRx, PipeTx};
use kvorum_proto::peer::join_reply::Outcome;
use kvorum_proto::peer::message::Body;
use kvorum_proto::peer::{JoinChallenge, JoinDeferral, JoinReply, JoinRequest, JoiningMember};
use prost::Message as _;

use crate::pipe::{self, invalid, send};

const NONCE_BYTES: usize = 32;

/// The largest request that is read: a name and some URLs.
const JOINING_MEMBER_BYTES_MAX: usize = 16 << 10;

/// The token and the secret that the members of a cluster with autopilot share.
pub struct JoinCredentials {
    token: String,
    secret: Option<hmac::Key>,
}

impl JoinCredentials {
    /// Without a secret, only a peer certificate is proof.
    pub fn new(token: String, secret: Option<&[u8]>) -> JoinCredentials {
        JoinCredentials { token, secret: secret.map(|it| hmac::Key::new(hmac::HMAC_SHA256, it)) }
    }

    fn request(&self, nonce: &[u8], joining_member: &JoiningMember) -> JoinRequest {
        let encoded = Bytes::from(joining_member.encode_to_vec());
        let sign =
            |key| Bytes::copy_from_slice(hmac::sign(key, &[nonce, &encoded].concat()).as_ref());
        let proof = self.secret.as_ref().map(sign).unwrap_or_default();
        JoinRequest { joining_member: encoded, proof, token: self.token.clone() }
    }

    /// Returns the joining member, or the reason for its refusal.
    fn check(
        &self,
        nonce: &[u8],
        request: &JoinRequest,
        has_certificate: bool,
    ) -> Result<JoiningMember, &'static str> {
        let signed = [nonce, &request.joining_member].concat();
        let is_signed = |key| hmac::verify(key, &signed, &request.proof).is_ok();
        if !has_certificate && !self.secret.as_ref().is_some_and(is_signed) {
            return Err("it has another --autopilot-secret-file, or asks for a peer certificate");
        }
        if request.token != self.token {
            return Err("it has another --initial-cluster-token");
        }
        let encoded =
            Some(request.joining_member.clone()).filter(|it| it.len() <= JOINING_MEMBER_BYTES_MAX);
        encoded.and_then(|it| JoiningMember::decode(it).ok()).ok_or("it cannot read the request")
    }
}

/// The joining member's side, on a connection after its handshake.
pub(crate) async fn ask(
    tx: &mut impl PipeTx,
    rx: &mut impl PipeRx,
    credentials: &JoinCredentials,
    joining_member: &JoiningMember,
) -> io::Result<JoinReply> {
    send(tx, 1, Body::JoinChallenge(JoinChallenge::default())).await?;
    let Body::JoinChallenge(challenge) = receive(rx).await? else {
        return Err(unexpected());
    };
    send(tx, 1, Body::JoinRequest(credentials.request(&challenge.nonce, joining_member))).await?;
    let Body::JoinReply(reply) = receive(rx).await? else { return Err(unexpected()) };
    Ok(reply)
}

/// The other side, after the joining member's challenge. Without `credentials` every joining member is refused.
pub(crate) async fn answer<F: Future<Output = JoinReply>>(
    tx: &mut impl PipeTx,
    rx: &mut impl PipeRx,
    credentials: Option<&JoinCredentials>,
    has_certificate: bool,
    decide: impl FnOnce(JoiningMember) -> F,
) -> io::Result<()> {
    let mut nonce = [0; NONCE_BYTES];
    rand::fill(&mut nonce).map_err(|_| io::Error::other("no random numbers"))?;
    send(tx, 1, Body::JoinChallenge(JoinChallenge { nonce: Bytes::copy_from_slice(&nonce) }))
        .await?;
    let Body::JoinRequest(request) = receive(rx).await? else { return Err(unexpected()) };
    let credentials = credentials.ok_or("it runs without --autopilot");
    let reply = match credentials.and_then(|it| it.check(&nonce, &request, has_certificate)) {
        Ok(joining_member) => decide(joining_member).await,
        Err(reason) => {
            let deferral = JoinDeferral { reason: reason.to_owned(), ..JoinDeferral::default() };
            JoinReply { outcome: Some(Outcome::Deferral(deferral)) }
        }
    };
    send(tx, 1, Body::JoinReply(reply)).await
}

pub(crate) async fn receive(rx: &mut impl PipeRx) -> io::Result<Body> {
    pipe::receive(rx).await?.body.ok_or_else(unexpected)
}

fn unexpected() -> io::Error {
    invalid("unexpected message during a join")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credentials(token: &str, secret: Option<&str>) -> JoinCredentials {
        JoinCredentials::new(token.to_owned(), secret.map(str::as_bytes))
    }

    #[test]
    fn a_joining_member_needs_the_token_and_a_certificate_or_the_secret() {
        let (own, joining_member) = (
            credentials("t", Some("s")),
            JoiningMember { member_id: 7, ..JoiningMember::default() },
        );
        let passes = |theirs: JoinCredentials, has_certificate| {
            own.check(b"nonce", &theirs.request(b"nonce", &joining_member), has_certificate).is_ok()
        };
        assert!(passes(credentials("t", Some("s")), false));
        assert!(passes(credentials("t", None), true));
        assert!(!passes(credentials("t", None), false));
        assert!(!passes(credentials("t", Some("other")), false));
        assert!(!passes(credentials("other", Some("s")), true));
        let without = credentials("t", None);
        assert!(
            without.check(b"nonce", &without.request(b"nonce", &joining_member), false).is_err()
        );
    }

    #[test]
    fn a_proof_holds_for_one_nonce_and_one_request() {
        let (own, joining_member) = (
            credentials("t", Some("s")),
            JoiningMember { member_id: 7, ..JoiningMember::default() },
        );
        let request = own.request(b"nonce", &joining_member);
        assert!(own.check(b"another", &request, false).is_err());
        let encoded = JoiningMember { member_id: 8, ..joining_member }.encode_to_vec().into();
        assert!(
            own.check(b"nonce", &JoinRequest { joining_member: encoded, ..request }, false)
                .is_err()
        );
    }
}
