//! Output of the findings about a cluster.

use std::io::Write;

use kvorum_client::admin::{DiagnoseResponse, Finding, Severity};

use super::{Format, Printer, json, protobuf};
use crate::failure::Failure;
use crate::go::json::{Object, array, string};
use crate::go::quote::printable;

impl Printer {
    /// Prints the findings, and a last line with their number.
    pub fn findings(&self, out: &mut dyn Write, answer: &DiagnoseResponse) -> Result<(), Failure> {
        match self.format {
            Format::Simple => write!(out, "{}", lines(answer))?,
            Format::Json => {
                let object = Object::new()
                    .text("status", &status(answer.findings.first()).to_lowercase())
                    .always("findings", &array(answer.findings.iter().map(object)))
                    .number("member_count", answer.member_count);
                json::line(out, object.text("backups", &answer.backups))?;
            }
            Format::Protobuf => protobuf::write(out, answer)?,
            Format::Fields | Format::Table => return Err(self.unsupported()),
        }
        Ok(())
    }
}

fn lines(answer: &DiagnoseResponse) -> String {
    let text = |text: &str| printable(text.as_bytes()).replace('\n', "\\n");
    let findings = answer.findings.iter().map(|finding| {
        let Finding { kind, member, evidence, remedy, .. } = finding;
        let place = if member.is_empty() { String::new() } else { format!(" on {}", text(member)) };
        let severity = status(Some(finding));
        format!("{severity} {}{place}: {}\n  mend: {}\n", text(kind), text(evidence), text(remedy))
    });
    let counted =
        |count: usize, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    format!(
        "{}{}: {}, {}; backups: {}\n",
        findings.collect::<String>(),
        status(answer.findings.first()),
        counted(answer.findings.len(), "finding"),
        counted(answer.member_count as usize, "member"),
        text(&answer.backups),
    )
}

fn object(finding: &Finding) -> String {
    Object::new()
        .text("severity", &status(Some(finding)).to_lowercase())
        .text("kind", &finding.kind)
        .always("member", &string(&finding.member))
        .text("evidence", &finding.evidence)
        .text("remedy", &finding.remedy)
        .finish()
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
        assert_eq!(lines(&answer), expected);
    }
}
