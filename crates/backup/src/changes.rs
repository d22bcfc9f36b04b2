//! The body of a part with changes: a frame with the [`Preface`], a frame for each block, and an empty frame.

use std::io::{self, Write};
use std::sync::Arc;

use bytes::Bytes;
use kvorum_auth::AuthState;
use kvorum_lease::LeaseView;
use kvorum_machine::Pin;
use kvorum_machine::quota::Quotas;
use kvorum_mvcc::{Export, Read, TimeMark};
use prost::Message;

use crate::part::write_frame;

/// All of a change but its keys.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Preface {
    /// True if `granted` has all leases and `auth` and `quotas` are set. Such a part continues any state within its range.
    #[prost(bool, tag = "1")]
    pub(crate) is_whole: bool,
    #[prost(message, repeated, tag = "2")]
    pub(crate) granted: Vec<Granted>,
    #[prost(sfixed64, repeated, tag = "3")]
    pub(crate) revoked: Vec<i64>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub(crate) auth: Option<Bytes>,
    #[prost(sint64, tag = "5")]
    pub(crate) compact_revision: i64,
    #[prost(bytes = "vec", tag = "6")]
    pub(crate) time_marks: Vec<u8>,
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub(crate) quotas: Option<Bytes>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Granted {
    #[prost(sfixed64, tag = "1")]
    pub(crate) id: i64,
    #[prost(int64, tag = "2")]
    pub(crate) ttl: i64,
}

/// The part of a saved state that the next one is compared with. It keeps no segment.
#[derive(Clone)]
pub(crate) struct Baseline {
    leases: LeaseView,
    auth: Arc<AuthState>,
    quotas: Quotas,
    compact_revision: i64,
}

impl Baseline {
    pub(crate) fn of(pin: &Pin) -> Baseline {
        Baseline {
            leases: pin.leases().clone(),
            auth: pin.auth().clone(),
            quotas: pin.quotas(),
            compact_revision: pin.view().compact_revision(),
        }
    }
}

/// The changes up to a pinned state. It keeps only their segments.
pub(crate) struct Changes {
    preface: Preface,
    export: Export,
    pub(crate) is_empty: bool,
}

impl Changes {
    /// The changes after a revision. Without the baseline of that state, leases, users and quotas are whole.
    pub(crate) fn of(pin: &Pin, revision: i64, baseline: Option<&Baseline>) -> Changes {
        let view = pin.view();
        let auth = pin.auth();
        let no_leases = LeaseView::default();
        let (granted, revoked) =
            lease_changes(baseline.map_or(&no_leases, |it| &it.leases), pin.leases());
        let export = view.export_after(revision);
        let mut marks = export.time_marks();
        if view.revision() > revision
            && marks.first().is_none_or(|first| first.revision > revision + 1)
        {
            marks.insert(0, TimeMark { revision: revision + 1, seconds: 0 });
        }
        let quotas = pin.quotas();
        let preface = Preface {
            quotas: baseline.is_none_or(|it| it.quotas != quotas).then(|| quotas.encode()),
            is_whole: baseline.is_none(),
            granted,
            revoked,
            auth: baseline
                .is_none_or(|it| !Arc::ptr_eq(&it.auth, auth))
                .then(|| auth.without_token_key().encode()),
            compact_revision: view.compact_revision(),
            time_marks: TimeMark::encode_all(&marks),
        };
        let unchanged = baseline
            .map(|it| Preface { compact_revision: it.compact_revision, ..Preface::default() });
        Changes { is_empty: unchanged.as_ref() == Some(&preface), preface, export }
    }

    pub(crate) fn write(mut self, body: &mut dyn Write) -> io::Result<()> {
        write_frame(body, &self.preface.encode_to_vec())?;
        while let Some(block) = self.export.next_block().map_err(io::Error::other)? {
            write_frame(body, &block)?;
        }
        write_frame(body, &[])
    }
}

/// The leases that were granted between two states, and the ids of those that were revoked.
fn lease_changes(older: &LeaseView, newer: &LeaseView) -> (Vec<Granted>, Vec<i64>) {
    let mut granted = Vec::new();
    let mut revoked = Vec::new();
    for (id, old, new) in newer.changes_since(older) {
        match new {
            None => revoked.push(id.0),
            // The time that remains of a lease does not count: a restored one has its whole TTL.
            Some(new) if old.is_some_and(|old| old.ttl == new.ttl) => {}
            Some(new) => granted.push(Granted { id: id.0, ttl: new.ttl }),
        }
    }
    (granted, revoked)
}

#[cfg(test)]
mod tests {
    use kvorum_lease::Table;
    use kvorum_types::LeaseId;

    use super::*;

    #[test]
    fn grants_revokes_and_new_ttls_are_changes_and_checkpoints_are_not() {
        let mut table = Table::new();
        (1..=5).for_each(|id| table.grant(LeaseId(id), 60, 1).unwrap());
        let older = table.view();
        table.checkpoint(LeaseId(1), 1, 30);
        (2..=4).for_each(|id| _ = table.revoke(LeaseId(id)));
        for (id, ttl) in [(3, 60), (4, 90), (6, 10)] {
            table.grant(LeaseId(id), ttl, 2).unwrap();
        }
        let granted = vec![Granted { id: 4, ttl: 90 }, Granted { id: 6, ttl: 10 }];
        assert_eq!(lease_changes(&older, &table.view()), (granted, vec![2]));
    }
}
