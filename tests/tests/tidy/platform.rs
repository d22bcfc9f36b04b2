//! A rule for portability: only the module `platform` of a crate names an operating system, or a call or a file of Linux.
//!
//! Tests and examples are exempt. `make check-macos` finds the calls that are not listed here.

use crate::Finding;
use crate::source::Source;

/// Conditions on the system, and calls that only some systems have.
const NAMES: [&[&str]; 14] = [
    &["target_os"],
    &["target_vendor"],
    &["os", "::", "linux"],
    &["libc", "::"],
    &["Boottime"],
    &["ReadWriteFlags"],
    &["fadvise"],
    &["fallocate"],
    &["fcntl_fullfsync"],
    &["mlockall"],
    &["preadv2"],
    &["renameat_with"],
    &["sched_getaffinity"],
    &["set_tcp_user_timeout"],
];

/// The starts of strings that name a file of Linux's kernel, and the feature that selects a twin.
const STRINGS: [&str; 7] =
    ["\"/proc/", "\"/proc\"", "\"proc/", "\"/sys/", "\"/sys\"", "\"sys/", "feature = \"portable\""];

/// Checks the rule of this module.
pub fn check(source: &Source) -> Vec<Finding> {
    let is_product = !source.is_test && source.path.contains("/src/");
    if !is_product || source.path.contains("/src/platform/") {
        return Vec::new();
    }
    let names = NAMES.iter().flat_map(|name| source.find(name)).map(|at| source.tokens[at].line);
    let strings = (1..).zip(source.text.lines()).filter(|(number, line)| {
        STRINGS.iter().any(|string| line.contains(string))
            && !line.trim_start().starts_with("//")
            && !source.test_lines.iter().any(|lines| lines.contains(number))
    });
    let what = "this depends on the system: move it to the crate's src/platform, with a twin in portable.rs";
    let lines = names.chain(strings.map(|(number, _)| number));
    lines.map(|line| Finding::new(&source.path, line, what)).collect()
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::source::sample;

    const BAD: &str = "#[cfg(target_os = \"linux\")]\nfn a() {\n rustix::fs::fallocate(f);\n read(\"/proc/stat\");\n \
                       root.join(\"sys/fs/cgroup\");\n cfg!(feature = \"portable\");\n}\n";

    fn lines(path: &str, text: &str) -> Vec<usize> {
        check(&sample(path, text)).iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn a_call_a_file_or_a_condition_outside_platform_is_found() {
        assert_eq!(lines("server/src/a.rs", BAD), [1, 3, 4, 5, 6]);
    }

    #[test]
    fn platform_modules_tests_and_comments_may_name_them() {
        assert!(lines("server/src/platform/linux/a.rs", BAD).is_empty());
        assert!(lines("server/tests/a.rs", BAD).is_empty());
        let tested = format!("#[cfg(test)]\nmod tests {{\n{BAD}}}\n");
        assert!(lines("server/src/a.rs", &tested).is_empty());
        assert!(lines("server/src/a.rs", "// Like \"/proc/stat\" and fallocate.\n").is_empty());
    }
}
