//! The words of the command: its plan, its question, and its refusals.

use std::io::{IsTerminal, stdin};

use kvorum_policy::migration::host::{self, Facts, Refusal, Step};

use super::Failure;
use super::cluster::Answer;

/// The names that differ between the two directions.
pub(super) struct Direction {
    pub(super) from: &'static str,
    pub(super) to: &'static str,
    pub(super) command: &'static str,
    /// The next step on a host whose member does not answer.
    unresponsive_advice: &'static str,
    /// The next step on a host whose data lacks the fence, once the old cluster has lost its quorum.
    pub(super) unfenced_advice: &'static str,
}

pub(super) const FORWARD: Direction = Direction {
    from: "etcd",
    to: "kvorum",
    command: "kvorum replace-etcd",
    unresponsive_advice: "If it runs kvorum already, the fence was lifted since and its data is outdated: run `kvorum replace-etcd \
                          back` there",
    unfenced_advice: "run this command with --join. If this host has gone back and others have not, finish `kvorum replace-etcd \
                      back` on all hosts first",
};

pub(super) const BACK: Direction = Direction {
    from: "kvorum",
    to: "etcd",
    command: "kvorum replace-etcd back",
    unresponsive_advice: "If it still runs etcd, finish the replacement there first, with `kvorum replace-etcd`",
    unfenced_advice: "replace this member in etcd: see A member that has missed the fence in docs/start/replace-etcd.md",
};

/// The steps that a command will take.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<String>,
    pub(super) notes: Vec<String>,
}

impl Plan {
    /// Adds the fence if it is due, and the order of the hosts. True if the fence is due.
    pub(super) fn add_cluster(
        &mut self,
        answer: &Answer,
        direction: &Direction,
    ) -> Result<bool, Failure> {
        let Direction { from, to, command, .. } = direction;
        let cluster = match answer {
            Answer::Quorum(cluster) => cluster,
            Answer::None(reason) => {
                self.notes.push(format!(
                    "{from} does not answer with a quorum ({reason}), as is normal on the last hosts of a cluster. Its data is \
                     converted only if it has the fence, or if it is the only member. Otherwise {from} is started again."
                ));
                return Ok(false);
            }
        };
        let needs_fence = direction.decide(&cluster.facts)? == Step::Fence;
        if needs_fence {
            self.steps.push(format!(
                "fence the {from} cluster with an alarm CORRUPT: ALL WRITES FAIL from then on"
            ));
        }
        if cluster.members.len() > 1 {
            self.notes.push(format!(
                "The cluster has the members {}. Run `{command}` on each other host right after this one, in any order. {to} \
                 accepts writes once {} hosts are done. Meanwhile, do not disarm the alarm, and do not change users or roles.",
                cluster.member_names(),
                cluster.members.len() / 2 + 1
            ));
        }
        Ok(needs_fence)
    }

    /// Prints the plan, and fails unless the operator agrees.
    pub(super) fn confirm(&self, is_confirmed: bool) -> Result<(), Failure> {
        outln!("The plan:");
        for (number, step) in (1..).zip(&self.steps) {
            outln!("  {number}. {}", step.trim_end().replace('\n', "\n       "));
        }
        self.notes.iter().for_each(|note| outln!("\n{note}"));
        outln!("");
        if is_confirmed {
            return Ok(());
        }
        if !stdin().is_terminal() {
            return Err("nothing was changed: add --yes to carry this plan out".into());
        }
        outln!("Type yes to carry it out:");
        let mut line = String::new();
        stdin().read_line(&mut line)?;
        if line.trim().eq_ignore_ascii_case("yes") {
            Ok(())
        } else {
            Err("nothing was changed".into())
        }
    }
}

impl Direction {
    /// The decision about this host, with a refusal in words.
    pub(super) fn decide(&self, facts: &Facts) -> Result<Step, Failure> {
        let Direction { from, to, unresponsive_advice, unfenced_advice, .. } = self;
        host::decide(facts).map_err(|refusal| {
            Failure::from(match refusal {
                Refusal::OtherAlarm(id) => format!(
                    "{from} has an alarm CORRUPT for member {id:x}: its data is corrupt, or it takes part in a live migration. \
                     Resolve that first"
                ),
                Refusal::Learners(names) => format!(
                    "a new cluster cannot begin with a learner: promote or remove {} first",
                    names.join(", ")
                ),
                Refusal::Unresponsive(names) => format!(
                    "no answer from {}, which would miss the last writes. Start {from} there, or remove the member. If it cannot be \
                     reached at the URL that it advertises, name another in --endpoints. {unresponsive_advice}",
                    names.join(", ")
                ),
                Refusal::NotFenced => format!(
                    "this member's data lacks the fence, so other members may have writes that it lacks. Let {from} run on all \
                     hosts, and run this command again. If a majority of the hosts runs {to} already, {unfenced_advice}"
                ),
            })
        })
    }

    /// Reports the end of the command.
    pub(super) fn report(&self, is_serving: bool, member_count: usize) {
        let Direction { to, command, .. } = self;
        match is_serving {
            true if member_count == 1 => outln!("Done: {to} serves clients."),
            true => outln!("Done: {to} serves clients. Run `{command}` on any host that remains."),
            false => outln!(
                "Done on this host. {to} serves clients once it has a quorum: run `{command}` on the other hosts now."
            ),
        }
    }
}
