//! `member compare`: checks that all members hold the same data. Only kvorum's servers support it, not etcd's.

use clap::{ArgMatches, Command};
use kvorum_client::admin::{CompareResponse, MemberData};

use super::output;
use crate::failure::{Failure, Result};
use crate::flags;
use crate::output::heap::{Row, Value};
use crate::session::Session;

pub fn command() -> Command {
    flags::command("compare", "Compares the data of all members, and raises an alarm if it differs")
        .long_about(
            "Compares the data of all members at the newest revision. Members that differ from most others get the \
             alarm CORRUPT. Exits with 0 only if all members answered and hold the same data.",
        )
}

pub async fn run(matches: &ArgMatches) -> Result {
    let session = Session::open(matches).await?;
    let answer = session.client.compare_members().await?;
    session.printer.heap(&mut output(), &rows(&answer), &answer)?;
    check_agreement(&answer.members)
}

fn check_agreement(members: &[MemberData]) -> Result {
    let text = if members.iter().any(|member| member.is_corrupt) {
        "members hold different data"
    } else if members.iter().any(|member| member.is_missing) {
        "not all members could be compared"
    } else {
        return Ok(());
    };
    Err(Failure::error(text))
}

/// Returns a row with the revision, and one for each member with its own rows.
fn rows(answer: &CompareResponse) -> Vec<Row> {
    let revision = ("revision".to_owned(), Value::Number(answer.revision.into()));
    let members = answer.members.iter().map(|member| {
        let state = match (member.is_corrupt, member.is_missing) {
            (true, _) => "corrupt",
            (false, true) => "not compared",
            (false, false) => "same",
        };
        let stats = [
            ("state", Value::Text(state.to_owned())),
            ("hash", Value::Number(member.hash.into())),
            ("compact_revision", Value::Number(member.compact_revision.into())),
        ];
        let stats = stats.map(|(name, value)| (name.to_owned(), value));
        (format!("{:x}", member.member_id), Value::Rows(stats.into()))
    });
    std::iter::once(revision).chain(members).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_succeeds_only_if_all_members_agree() {
        let same = MemberData::default();
        let missing = MemberData { is_missing: true, ..same };
        let corrupt = MemberData { is_corrupt: true, ..same };
        let checked = |members: &[MemberData]| {
            check_agreement(members).map_err(|failure| failure.message().to_owned())
        };
        assert_eq!(checked(&[same, same]), Ok(()));
        assert_eq!(checked(&[same, missing]), Err("not all members could be compared".into()));
        assert_eq!(checked(&[missing, corrupt]), Err("members hold different data".into()));
    }
}
