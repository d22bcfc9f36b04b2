//! The answers that a member with autopilot gives its peers while it searches for its cluster.

use std::collections::BTreeMap;

use kvorum_policy::membership::joins::Deferral;
use kvorum_proto::peer::join_reply::Outcome;
use kvorum_proto::peer::{BootstrapOffer, JoinReply, JoiningMember};
use kvorum_types::MemberId;
use parking_lot::Mutex;

/// The most callers that are queued until the search takes them. Further ones are dropped, and call again.
const CALLERS_MAX: usize = 16;

/// Members with data that have called, each with its peer URL if it has named one.
pub(super) type Callers = BTreeMap<MemberId, Option<String>>;

/// Answers on the peer port of a member that has not opened its log yet.
#[derive(Debug, Default)]
pub struct Lobby {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    id: MemberId,
    /// The id in its data, if it has any.
    former: Option<MemberId>,
    offer: Option<BootstrapOffer>,
    /// The reason that other searching members get if this one will never make an offer.
    refusal: Option<&'static str>,
    /// The callers that the search has not taken yet.
    callers: Callers,
}

impl Lobby {
    /// Answers another searching member, or the announcement of a running one. The caller has checked its proof.
    pub fn answer(&self, joining_member: &JoiningMember) -> JoinReply {
        let mut state = self.state.lock();
        if let Some(id) = former_id(joining_member) {
            state.record_caller(id, joining_member.peer_urls.first());
        }
        if let Some(offer) = state.offer.clone() {
            return JoinReply { outcome: Some(Outcome::Offer(offer)) };
        }
        // Before its search has begun, this member has no id and claims nothing.
        let mut deferral = Deferral::RetrySoon.into_wire();
        if let Some(id) = state.former {
            deferral.holder_id = id.0;
            deferral.is_unusable = true;
            deferral.reason = "it has data that it cannot use".to_owned();
        } else if state.id != MemberId::default() {
            deferral.is_empty = true;
            deferral.reason.extend(state.refusal);
        }
        JoinReply { outcome: Some(Outcome::Deferral(deferral)) }
    }

    /// Records that a member has tried to connect to the member `to` here. Unless that is the searching member's own id, a cluster
    /// exists that had a member at this address.
    pub fn record_call(&self, from: MemberId, to: MemberId) {
        let mut state = self.state.lock();
        if to != state.id {
            state.record_caller(from, None);
        }
    }

    pub(super) fn take_callers(&self) -> Callers {
        std::mem::take(&mut self.state.lock().callers)
    }

    pub(super) fn refuse_bootstrap(&self, reason: &'static str) {
        self.state.lock().refusal = Some(reason);
    }

    pub(super) fn set(&self, own: &JoiningMember, offer: Option<BootstrapOffer>) {
        let mut state = self.state.lock();
        state.offer = offer.filter(|_| state.callers.is_empty());
        state.id = MemberId(own.member_id);
        state.former = former_id(own);
    }
}

impl State {
    fn record_caller(&mut self, id: MemberId, url: Option<&String>) {
        self.offer = None;
        if self.callers.len() < CALLERS_MAX || self.callers.contains_key(&id) {
            let known = self.callers.entry(id).or_default();
            *known = url.cloned().or(known.take());
        }
    }
}

/// Corrupt data may have no readable id.
fn former_id(joining_member: &JoiningMember) -> Option<MemberId> {
    joining_member.former.map(|former| MemberId(former.member_id.max(1)))
}
