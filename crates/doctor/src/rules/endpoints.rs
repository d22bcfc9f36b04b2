//! Findings about endpoints behind which there is no member of the cluster. Clients that have the same list meet them too.

use kvorum_proto::admin::Severity::{Critical, Warning};
use kvorum_proto::peer::ClusterView;

use super::replication::AWAIT_START;
use crate::answer::{Answer, Reply, owner};
use crate::facts::Facts;
use crate::finding::{Finding, Findings, critical_if};
use crate::member::{Member, State};
use crate::remedy::{Step, Target, manual};

pub(crate) fn check(facts: &Facts, findings: &mut Findings) {
    for answer in facts.answers {
        match &answer.reply {
            Reply::View(view) => check_membership(facts, &answer.endpoint, view, findings),
            Reply::Waiting { name, reason } => waiting(facts, name, reason, findings),
            Reply::Failed(error) => failed(facts, answer, error, findings),
        }
    }
}

fn check_membership(facts: &Facts, endpoint: &str, view: &ClusterView, findings: &mut Findings) {
    let own_state = owner(view).and_then(|own| own.report.as_ref()).map(State::of);
    let fault = match (facts.find(view.member_id), own_state) {
        _ if view.cluster_id != facts.view.cluster_id => {
            format!(
                "belongs to cluster {:x}, and not to {:x}",
                view.cluster_id, facts.view.cluster_id
            )
        }
        (None, Some(State::Serving)) => {
            "takes writes, but is no member: the cluster has split".to_owned()
        }
        (None, _) if facts.commits() => return removed(endpoint, view.member_id, findings),
        (Some(member), Some(State::Waiting(reason))) if member.state == State::Serving => {
            format!("has the id of {}, and waits: {reason}", member.name())
        }
        _ => return,
    };
    let remedy = "give clients the endpoints of one cluster; keep the data of both sides, as each may have writes that the other lacks";
    findings.add((Critical, "endpoint-foreign"), None, format!("{endpoint} {fault}"), remedy);
}

fn removed(endpoint: &str, id: u64, findings: &mut Findings) {
    let evidence = format!("{endpoint} is no member any more, and has not learned of it");
    let connect = Step::Connect(vec![Target { id, name: endpoint.to_owned() }]);
    let remedy = vec![connect, manual("or stop it, and keep its data")];
    findings.add_steps((Critical, "endpoint-foreign"), None, evidence, remedy);
}

fn waiting(facts: &Facts, name: &str, reason: &str, findings: &mut Findings) {
    let is_listed = |it: &Member| it.name() == name && matches!(it.state, State::Waiting(_));
    if !facts.members.iter().any(is_listed) {
        findings.0.push(Finding {
            severity: critical_if(!facts.commits()),
            kind: "member-waiting",
            member: Some(name.to_owned()),
            evidence: reason.to_owned(),
            remedy: vec![manual(AWAIT_START)],
        });
    }
}

fn failed(facts: &Facts, answer: &Answer, error: &str, findings: &mut Findings) {
    let member =
        facts.members.iter().find(|it| it.listed.client_urls.iter().any(|url| answer.is_at(url)));
    if member.is_none_or(|member| member.state != State::Down) {
        let evidence = format!("{} cannot be asked: {error}", answer.endpoint);
        let remedy = "check its client port, or take it out of the endpoints";
        findings.add((Warning, "endpoint-down"), member, evidence, remedy);
    }
}
