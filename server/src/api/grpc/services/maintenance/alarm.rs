//! The Alarm call: lists, raises and disarms alarms.

use bytes::Bytes;
use kvorum_machine::{Alarm, Reply};
use kvorum_proto::api::etcdserverpb::alarm_request::AlarmAction;
use kvorum_proto::api::etcdserverpb::{AlarmMember, AlarmRequest, AlarmResponse, AlarmType};
use kvorum_proto::entry::CommandKind;
use prost::Message;

use crate::api::errors::CallError;
use crate::api::grpc::call::Call;
use crate::api::grpc::wire::reply::frame;

/// As in etcd, the response lists the alarms of one kind, or all alarms, of any member; a request that raises or
/// disarms an alarm is answered with that alarm, if there was anything to change.
pub(crate) async fn alarm(call: Call<'_>) -> Result<Bytes, CallError> {
    let request: AlarmRequest = call.accept()?;
    let context = call.context;
    let alarms = match AlarmAction::try_from(request.action) {
        Ok(AlarmAction::Activate | AlarmAction::Deactivate) => {
            let encoded = request.encode_to_vec();
            match context
                .propose(&call.permit, None, CommandKind::Alarm, encoded.into())
                .await?
                .reply
            {
                Reply::Alarm(alarms) => alarms,
                _ => return Err(CallError::Internal),
            }
        }
        Ok(AlarmAction::Get) => {
            // etcd answers this after a round through the log; a read barrier gives the same guarantee.
            context.read_barrier().await?;
            let alarms = context.reader().alarms();
            let is_any = request.alarm == AlarmType::None as i32;
            let is_requested = |alarm: &&Alarm| is_any || to_proto(alarm).alarm == request.alarm;
            alarms.iter().filter(is_requested).copied().collect()
        }
        Err(_) => Vec::new(),
    };
    let header = context.current_header();
    frame(&AlarmResponse { header, alarms: alarms.iter().map(to_proto).collect() })
}

fn to_proto(alarm: &Alarm) -> AlarmMember {
    AlarmMember { member_id: alarm.member.0, alarm: alarm.kind.number() }
}

/// An alarm as `Status` shows it: the Go text of the message.
pub(crate) fn describe(alarm: &Alarm) -> String {
    let kind = AlarmType::try_from(alarm.kind.number()).unwrap_or_default();
    format!("memberID:{} alarm:{}", alarm.member.0, kind.as_str_name())
}
