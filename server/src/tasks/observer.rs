//! Turns this member from a learner into an observer, through the log.

use std::time::Duration;

use kvorum_consensus::ProposeError;
use kvorum_machine::CommandError;
use kvorum_peer::{CoreMember, clock};
use kvorum_proto::entry::{CommandKind, MemberObserve};
use prost::Message;
use tokio::time::sleep;
use tracing::{info, warn};

/// Pause between a failed attempt and the next one.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Retries until this member is an observer, cannot become one, or stops.
pub(crate) async fn declare(member: &CoreMember) {
    let id = member.status().id;
    let warnings = clock::repeat_limit();
    while !member.is_stopped() {
        // The list is current after this.
        if member.read_barrier().await.is_ok() {
            let members = member.reader().members();
            let own = members.iter().find(|known| known.id == id);
            let declared = match own {
                Some(own) if own.is_observer => return,
                // A voter must not raise the cluster version in vain.
                Some(own) if !own.is_learner => Err(CommandError::MemberNotLearner.into()),
                _ => {
                    let request = MemberObserve { member_id: id.0 }.encode_to_vec().into();
                    member.propose(CommandKind::MemberObserve, request).await
                }
            };
            match declared {
                Ok(_) => return info!("this member is an observer now"),
                Err(ProposeError::Command(CommandError::MemberNotLearner)) => {
                    return warn!(
                        member = %id,
                        "--observer is ignored: this member is a voter; remove it from the cluster, and let it join again"
                    );
                }
                Err(error) => {
                    if let Some(suppressed) = warnings.pass(&error.to_string()) {
                        warn!(member = %id, %error, suppressed, "cannot become an observer yet, retrying; see the error");
                    }
                }
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
}
