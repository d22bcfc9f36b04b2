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
        let leases = pin.leases();
        let auth = pin.auth();
        // The time that remains of a lease does not count: a restored one has its whole TTL.
        let granted = leases.iter().filter(|(id, lease)| {
            baseline.and_then(|it| it.leases.get(*id)).is_none_or(|before| before.ttl != lease.ttl)
        });
        let revoked = baseline
            .iter()
            .flat_map(|it| it.leases.iter())
            .filter(|(id, _)| leases.get(*id).is_none());
        let export = view.export_after(revision).without_index();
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
            granted: granted.map(|(id, lease)| Granted { id: id.0, ttl: lease.ttl }).collect(),
            revoked: revoked.map(|(id, _)| id.0).collect(),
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
