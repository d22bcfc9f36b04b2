//! Read-only calls about leases.

use bytes::Bytes;
use kvorum_proto::api::etcdserverpb::{
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use kvorum_types::LeaseId;

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::call::reads::{FEW_KEYS, Size};
use crate::api::grpc::context::Context;
use crate::api::grpc::wire::reply::frame;
use crate::limits::memory::{Account, Use};

/// The TTL that etcd reports for a lease that does not exist.
const NO_LEASE: i64 = -1;

/// The memory of a copied key beside its bytes: its handle, in a list that grows by doubling, and its allocation.
const KEY_OVERHEAD_BYTES: usize = 2 * size_of::<Bytes>() + 16;

/// The memory for each lease in a list: its id and its remaining time. The reservation doubles this, which covers the sort.
const LISTED_LEASE_BYTES: usize = 32;

/// The remaining TTL of a lease, and its keys.
pub(crate) async fn time_to_live(call: Call<'_>) -> Result<Bytes, CallError> {
    let LeaseTimeToLiveRequest { id, keys: wants_keys } = call.accept()?;
    let context = call.context;
    let found = context.member.time_to_live(&call.permit, LeaseId(id)).await?;
    call.permit.confirm(context)?;
    let Some(found) = found else {
        let header = context.current_header();
        return frame(&LeaseTimeToLiveResponse { header, id, ttl: NO_LEASE, ..Default::default() });
    };
    let is_large = wants_keys && found.keys().nth(FEW_KEYS).is_some();
    let permit = call.permit.clone();
    let account = call.account().clone();
    let list = move |context: &Context| {
        let mut keys = Vec::new();
        if wants_keys {
            // Keys may have been attached since the request was checked.
            permit.check_keys(context, |access| {
                found.keys().try_for_each(|key| access.check_read(key, &[]))
            })?;
            keys = copy_keys(|| found.keys(), is_large.then_some(&account))?;
        }
        Ok(LeaseTimeToLiveResponse {
            header: context.current_header(),
            id,
            ttl: found.ttl,
            granted_ttl: found.granted_ttl,
            keys,
        })
    };
    call.reads().answer(Size::of(is_large), list).await
}

/// All leases, sorted by expiry if this member is the leader.
pub(crate) async fn leases(call: Call<'_>) -> Result<Bytes, CallError> {
    let LeaseLeasesRequest {} = call.accept()?;
    let context = call.context;
    call.admit_read(false).await?;
    let size = match context.reader().lease_count() {
        0..=FEW_KEYS => Size::Small,
        count => Size::Large { bytes: count.saturating_mul(LISTED_LEASE_BYTES) },
    };
    let permit = call.permit.clone();
    let list = move |context: &Context| {
        let leases = context.member.leases(&permit);
        let leases = leases.into_iter().map(|id| LeaseStatus { id: id.0 }).collect();
        let header = context.current_header();
        Ok(LeaseLeasesResponse { header, leases })
    };
    call.reads().answer(size, list).await
}

/// Copies the keys of a lease. With an account, their memory is requested first: one lease may have all keys of the store.
fn copy_keys<'a, I: Iterator<Item = &'a [u8]>>(
    keys: impl Fn() -> I,
    account: Option<&Account>,
) -> Result<Vec<Bytes>, CallError> {
    let copy = || keys().map(Bytes::copy_from_slice).collect();
    let Some(account) = account else { return Ok(copy()) };
    let mut charge = account.empty(Use::Reserved);
    charge.grow_now(keys().map(|key| key.len() + KEY_OVERHEAD_BYTES).sum())?;
    let copied = copy();
    charge.settle();
    Ok(copied)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::limits::memory::MemoryLimit;

    #[tokio::test]
    async fn keys_that_exceed_the_memory_are_refused_before_they_are_copied() {
        for (count, passes, copied) in [(2000, 2, Some(2000)), (20_000, 1, None)] {
            let account = Account::new(MemoryLimit::using(90));
            let visited = Cell::new(0);
            let all = std::iter::repeat_n(&[b'k'; 1000][..], count);
            let keys = || all.clone().inspect(|_| visited.set(visited.get() + 1));
            assert_eq!(copy_keys(keys, Some(&account)).ok().as_ref().map(Vec::len), copied);
            assert_eq!(visited.get(), passes * count);
        }
    }
}
