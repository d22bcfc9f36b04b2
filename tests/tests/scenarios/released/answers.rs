//! Prints a member's whole content as text, in a form that every version gives.

use std::fmt::Write;

use kvorum_proto::api::etcdserverpb as pb;
use kvorum_tests::Endpoint;
use tonic::Status;

/// Keys are listed at revisions that are multiples of this, and at the first and the last one.
const LISTED_EVERY: i64 = 16;

/// The keys at these revisions, the hash of the history at every revision that is not compacted, and the leases.
pub async fn data(endpoint: &Endpoint) -> Result<String, Status> {
    let mut text = String::new();
    let newest = endpoint.hash_kv(0).await?;
    let (first, last) = (newest.compact_revision.max(1), newest.hash_revision);
    writeln!(text, "revision {last}, compacted {first}").expect("a string takes it");
    for revision in first..=last {
        let hash = endpoint.hash_kv(revision).await?.hash;
        writeln!(text, "{revision}: hash {hash:08x}").expect("a string takes it");
        if revision == first || revision == last || revision % LISTED_EVERY == 0 {
            list_keys(endpoint, revision, &mut text).await?;
        }
    }
    let mut leases = endpoint.leases().await?;
    leases.sort_unstable();
    for id in leases {
        let lease = endpoint.time_to_live(id).await?;
        let keys: Vec<_> = lease.keys.iter().map(|key| String::from_utf8_lossy(key)).collect();
        writeln!(text, "lease {id:x}: ttl {}, keys {keys:?}", lease.granted_ttl)
            .expect("a string takes it");
    }
    Ok(text)
}

async fn list_keys(endpoint: &Endpoint, revision: i64, text: &mut String) -> Result<(), Status> {
    let everything = vec![0].into();
    let request = pb::RangeRequest {
        key: vec![0].into(),
        range_end: everything,
        revision,
        ..Default::default()
    };
    for kv in endpoint.range(request).await?.kvs {
        let (key, value) = (String::from_utf8_lossy(&kv.key), String::from_utf8_lossy(&kv.value));
        let (created, modified) = (kv.create_revision, kv.mod_revision);
        let (version, lease) = (kv.version, kv.lease);
        writeln!(text, "  {key} = {value}: created {created}, modified {modified}, version {version}, lease {lease:x}")
            .expect("a string takes it");
    }
    Ok(())
}

/// The members, alarms, and the pending downgrade. Client URLs change at a restart and are left out.
pub async fn cluster(endpoint: &Endpoint) -> Result<String, Status> {
    let mut text = String::new();
    for member in endpoint.member_list().await? {
        let (id, name, urls) = (member.id, member.name, member.peer_ur_ls);
        writeln!(text, "member {id:x}: {name}, peers {urls:?}, learner {}", member.is_learner)
            .expect("a string takes it");
    }
    let request = pb::AlarmRequest::default();
    for alarm in endpoint.maintenance().alarm(request).await?.into_inner().alarms {
        let (member, kind) = (alarm.member_id, alarm.alarm().as_str_name());
        writeln!(text, "alarm of {member:x}: {kind}").expect("a string takes it");
    }
    let downgrade = endpoint.status().await?.downgrade_info.unwrap_or_default();
    writeln!(text, "downgrade {}: {:?}", downgrade.enabled, downgrade.target_version)
        .expect("a string takes it");
    Ok(text)
}
