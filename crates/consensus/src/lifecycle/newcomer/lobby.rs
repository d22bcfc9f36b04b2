//! A newcomer's answers to its peers, before it is a member.

use std::collections::BTreeSet;

use kvorum_proto::peer::join_reply::Outcome;
use kvorum_proto::peer::{BootstrapOffer, JoinDeferral, JoinReply, Newcomer};
use kvorum_types::MemberId;
use parking_lot::Mutex;

use crate::autopilot::deferral;

/// The most callers that are kept between two looks.
const CALLERS_MAX: usize = 16;

/// Answers for a newcomer on its peer port.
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
    /// The members with data that have called since the last look.
    callers: BTreeSet<MemberId>,
}

impl Lobby {
    /// Answers another newcomer. The caller has checked its proof.
    pub fn answer(&self, newcomer: &Newcomer) -> JoinReply {
        let mut state = self.state.lock();
        former_id(newcomer).into_iter().for_each(|id| state.note_caller(id));
        let outcome = match (state.offer.clone(), state.former) {
            (Some(offer), _) => Outcome::Offer(offer),
            (None, Some(id)) => Outcome::Deferral(JoinDeferral {
                holder_id: id.0,
                ..deferral("it has data that it cannot use")
            }),
            // It has not looked at its directory yet.
            (None, None) if state.id == MemberId::default() => Outcome::Deferral(deferral("")),
            (None, None) => Outcome::Deferral(JoinDeferral { is_empty: true, ..deferral("") }),
        };
        JoinReply { outcome: Some(outcome) }
    }

    /// Notes that a member has tried to connect to the member `to` here. Unless that is the newcomer's own id, a cluster
    /// exists that had a member at this address.
    pub fn note_call(&self, from: MemberId, to: MemberId) {
        let mut state = self.state.lock();
        if to != state.id {
            state.note_caller(from);
        }
    }

    pub(super) fn take_callers(&self) -> BTreeSet<MemberId> {
        std::mem::take(&mut self.state.lock().callers)
    }

    pub(super) fn set(&self, own: &Newcomer, offer: Option<BootstrapOffer>) {
        let mut state = self.state.lock();
        let offer = offer.filter(|_| state.callers.is_empty());
        (state.id, state.former, state.offer) = (MemberId(own.member_id), former_id(own), offer);
    }
}

impl State {
    fn note_caller(&mut self, id: MemberId) {
        self.offer = None;
        if self.callers.len() < CALLERS_MAX {
            self.callers.insert(id);
        }
    }
}

/// Damaged data may have no readable id.
fn former_id(newcomer: &Newcomer) -> Option<MemberId> {
    newcomer.former.map(|former| MemberId(former.member_id.max(1)))
}
