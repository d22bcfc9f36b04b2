//! Output of the findings about a cluster.

use std::io::Write;

use kvorum_client::admin::{DiagnoseResponse, Finding, Severity};
use kvorum_policy::doctor::{Diagnosis, Member, Step, Writes};
use prost::Message;

use super::grid::counted;
use super::json;
use super::printer::{Format, Printer};
use crate::failure::Result;
use crate::go::json::{Object, array, string};
use crate::go::quote::printable;

impl Printer {
    /// Prints the findings, and a last line with their number.
    pub fn findings(
        &self,
        out: &mut dyn Write,
        answer: &DiagnoseResponse,
        diagnosis: &Diagnosis,
    ) -> Result {
        match self.format {
            Format::Simple => {
                let witness = diagnosis.witness.as_deref();
                write!(out, "{}", lines(answer, witness))?;
            }
            Format::Json => json::line(out, to_json(answer, diagnosis))?,
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Fields | Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }
}

/// The findings as JSON.
pub fn to_json(answer: &DiagnoseResponse, diagnosis: &Diagnosis) -> Object {
    let steps = |index: usize| &diagnosis.findings[index].remedy[..];
    let findings = answer.findings.iter().enumerate().map(|(index, it)| object(it, steps(index)));
    let object = Object::new()
        .text("status", &status(answer.findings.first()).to_lowercase())
        .always("findings", array(findings))
        .number("member_count", answer.member_count)
        .text("backups", &answer.backups);
    let Diagnosis { writes, members, witness, .. } = diagnosis;
    let object = match witness {
        Some(witness) => object.text("witness", witness),
        None => object,
    };
    let writes = match writes {
        Writes::Succeed => "succeed",
        Writes::Fail => "fail",
        Writes::Unknown => "unknown",
    };
    object.text("writes", writes).list("members", members.iter().map(|it| member(it, members)))
}

fn lines(answer: &DiagnoseResponse, witness: Option<&str>) -> String {
    let text = |text: &str| printable(text.as_bytes()).replace('\n', "\\n");
    let findings = answer.findings.iter().map(|finding| {
        let Finding { kind, member, evidence, remedy, .. } = finding;
        let suffix =
            if member.is_empty() { String::new() } else { format!(" on {}", text(member)) };
        let severity = status(Some(finding));
        format!("{severity} {}{suffix}: {}\n  mend: {}\n", text(kind), text(evidence), text(remedy))
    });

    format!(
        "{}{}: {}, {}; backups: {}{}\n",
        findings.collect::<String>(),
        status(answer.findings.first()),
        counted(answer.findings.len() as u64, "finding"),
        counted(answer.member_count.into(), "member"),
        text(&answer.backups),
        witness.map_or(String::new(), |witness| format!("; witness: {}", text(witness))),
    )
}

fn object(finding: &Finding, steps: &[Step]) -> String {
    Object::new()
        .text("severity", &status(Some(finding)).to_lowercase())
        .text("kind", &finding.kind)
        .always("member", string(&finding.member))
        .text("evidence", &finding.evidence)
        .text("remedy", &finding.remedy)
        .list("steps", steps.iter().map(step))
        .finish()
}

fn step(step: &Step) -> String {
    Object::new()
        .text("action", step.action())
        .list("members", step.targets().iter().map(|it| string(&format!("{:x}", it.id))))
        .text("text", &step.to_string())
        .finish()
}

fn member(member: &Member, all: &[Member]) -> String {
    let mut object = Object::new()
        .text("id", &format!("{:x}", member.id()))
        .text("name", &member.name())
        .text("state", member.state.name())
        .flag("is_learner", member.listed.is_learner);
    if let Some(report) = member.report() {
        object = object
            .flag("is_leader", report.is_leader)
            .text("version", &report.version)
            .number("committed_index", report.committed_index)
            .number("applied_index", report.applied_index);
    }
    if let Some(raft) = member.raft() {
        let heard = all.iter().filter(|other| member.hears(other));
        object = object
            .number("term", raft.term)
            .number("last_term", raft.last_term)
            .number("last_index", raft.last_index)
            .always("hears", array(heard.map(|other| string(&other.name()))));
    }
    object.finish()
}

fn status(worst: Option<&Finding>) -> &'static str {
    match worst.map(Finding::severity) {
        None => "OK",
        Some(Severity::Critical) => "CRITICAL",
        Some(Severity::Warning | Severity::Unspecified) => "WARNING",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_has_two_lines_whatever_its_text() {
        let finding = Finding {
            severity: Severity::Critical.into(),
            kind: "member-down".to_owned(),
            member: "a\nOK\x1b".to_owned(),
            evidence: "is down".to_owned(),
            remedy: "start it".to_owned(),
        };
        let answer = DiagnoseResponse {
            findings: vec![finding],
            member_count: 3,
            backups: "none".to_owned(),
        };
        let expected = "CRITICAL member-down on a\\nOK\\x1b: is down\n  mend: start it\n\
                        CRITICAL: 1 finding, 3 members; backups: none\n";
        assert_eq!(lines(&answer, None), expected);
    }
}
