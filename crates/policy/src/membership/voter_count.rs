//! The number of voters up to which learners are promoted.
//!
//! Each member has a number of its own, by default the length of its `--initial-cluster`. In a cluster that has grown, the
//! oldest members have the shortest lists. So the members report their numbers in probes, and the highest counts, whoever
//! leads.

/// The highest of the numbers of the voters and the learners. An even one counts only if all voters want as many: the last
/// vote tolerates no further fault, and a spare often lists itself beside the voters.
pub fn combine(of_voters: &[usize], of_learners: &[usize]) -> usize {
    let highest = of_voters.iter().chain(of_learners).copied().max().unwrap_or(0);
    let odd = highest.saturating_sub(usize::from(highest.is_multiple_of(2)));
    odd.max(of_voters.iter().copied().min().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_number_counts_and_an_even_one_needs_all_voters() {
        let cases: [(&str, &[usize], &[usize], usize); 7] = [
            ("all agree", &[3, 3, 3], &[3], 3),
            ("all agree on an even number", &[4, 4, 4], &[], 4),
            ("the cluster has grown from one", &[1, 3], &[2], 3),
            ("its newest member joins again", &[1, 2], &[3], 3),
            ("a spare lists itself", &[3, 3, 3], &[4], 3),
            ("such a spare has become a voter", &[3, 3, 4], &[4], 3),
            ("the first member is restarted to grow", &[5, 3, 3], &[], 5),
        ];
        for (name, of_voters, of_learners, expected) in cases {
            assert_eq!(combine(of_voters, of_learners), expected, "{name}");
        }
    }
}
