//! The cores that this process may use, and its quota of CPU time.

use std::{fs, thread};

pub(crate) fn process_has_spare_cores() -> bool {
    let [status, stat] = ["/proc/self/status", "/proc/stat"].map(fs::read_to_string);
    match (thread::available_parallelism(), status, stat) {
        (Ok(usable_count), Ok(status), Ok(stat)) => {
            has_spare_cores(usable_count.get(), &status, &stat)
        }
        _ => false,
    }
}

/// True if a process has several cores, and no quota that allows it fewer than it may run on. Those are named in its
/// `/proc/self/status`, with cores that are offline, and `/proc/stat` lists the cores that are online.
fn has_spare_cores(usable_count: usize, status: &str, stat: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed:")).unwrap_or("");
    let allowed = mask.chars().filter_map(|digit| digit.to_digit(16)).map(u32::count_ones);
    let online = stat.lines().filter(|line| line.starts_with("cpu") && !line.starts_with("cpu "));
    usable_count > 1 && usable_count == online.count().min(allowed.sum::<u32>() as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_or_a_single_core_leaves_no_time_to_poll() {
        let status =
            |mask| format!("Name:\tkvorum\nCpus_allowed:\t{mask}\nCpus_allowed_list:\t0\n");
        let stat = "cpu  4 0\ncpu0 1 0\ncpu1 1 0\ncpu2 1 0\ncpu3 1 0\nintr 9\n";
        assert!(has_spare_cores(2, &status("3"), stat));
        assert!(has_spare_cores(4, &status("0000000f,ffffffff"), stat), "most are offline");
        assert!(!has_spare_cores(2, &status("f"), stat));
        assert!(!has_spare_cores(1, &status("1"), stat));
        assert!(!has_spare_cores(2, "", stat));
    }
}
