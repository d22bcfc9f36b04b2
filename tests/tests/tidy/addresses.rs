//! No file names an account or a domain that is called like the project, because the project owns none.
//!
//! Users would install a stranger's code from such an address, trust the stranger's signatures, and report vulnerabilities there.
//! Commands work from a clone, or take the address from the variable `REPOSITORY_URL`. Examples use a name that is reserved for
//! examples, such as `registry.example.org`.

use crate::Finding;

const NAME: &str = "kvorum";

/// The top-level domains by which a host is told from a file or a setting with a dot, such as `kvorum.service`.
const TOP_LEVEL_DOMAINS: [&str; 10] =
    ["ai", "app", "cloud", "co", "com", "dev", "eu", "io", "net", "org"];

/// The last labels of hosts that nobody can register (RFC 2606), and of the services in a Kubernetes cluster.
const RESERVED_DOMAINS: [&str; 9] = [
    "example",
    "example.com",
    "example.net",
    "example.org",
    "invalid",
    "local",
    "localhost",
    "svc",
    "test",
];

pub fn check(path: &str, content: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (number, line) in (1..).zip(content.lines()) {
        if !line.to_ascii_lowercase().contains(NAME) {
            continue;
        }
        let words = line.split(|c: char| !c.is_ascii_alphanumeric() && !"-_.:/@".contains(c));
        for word in words.filter(|word| is_foreign(&word.to_ascii_lowercase())) {
            let what = format!(
                "{word} is not the project's address: work from a clone, or take the address from REPOSITORY_URL"
            );
            findings.push(Finding::new(path, number, what));
        }
    }
    findings
}

/// True if `word` has a public host that is called like the project, or an account of that name at a public host.
fn is_foreign(word: &str) -> bool {
    let (is_url, address) = word.split_once("://").map_or((false, word), |(_, rest)| (true, rest));
    // A colon precedes the account in an address for SSH, and an `@` precedes the host there and in a mail address.
    let parts: Vec<&str> =
        address.split(['/', ':', '@']).map(|part| part.trim_matches('.')).collect();
    // Without a host, container engines and `gh` take the first part for an account.
    if !is_url && address.starts_with(&format!("{NAME}/")) && parts.get(1) == Some(&NAME) {
        return true;
    }
    parts.iter().enumerate().any(|(index, host)| {
        let is_named = host.split('.').any(|label| label == NAME);
        let has_account = parts.get(index + 1) == Some(&NAME);
        (is_named || has_account) && is_public_host(host, is_url && index == 0)
    })
}

/// True if anybody could own `part` as a host. If it follows the scheme of a URL, any top-level domain counts.
fn is_public_host(part: &str, follows_scheme: bool) -> bool {
    let Some((_, last_label)) = part.rsplit_once('.') else { return false };
    let is_reserved = |domain: &&str| format!(".{part}").ends_with(&format!(".{domain}"));
    let is_domain = TOP_LEVEL_DOMAINS.contains(&last_label)
        || follows_scheme && last_label.chars().all(|c| c.is_ascii_alphabetic());
    is_domain && !RESERVED_DOMAINS.iter().any(is_reserved)
}

/// The findings for a line in which `NAME` stands for the project's name, so that this file passes its own rule.
fn finding_count(line: &str) -> usize {
    check("README.md", &line.replace("NAME", NAME)).len()
}

#[test]
fn an_account_or_a_domain_with_the_name_of_the_project_is_found() {
    for line in [
        "repository = \"https://forge.com/NAME/NAME\"",
        "[the tab](https://Forge.com/NAME).",
        "git clone git@forge.com:NAME/store.git",
        "module forge.com/NAME/NAME/tests",
        "version=1 registry=images.io/NAME",
        "helm pull oci://images.io/NAME/charts/NAME",
        "docker pull NAME/NAME:1",
        "See https://NAME.rs/install",
        "See docs.NAME.dev.",
        "https://NAME.pages.io",
        "NAME.io/zone: a",
        "Write to <security@NAME.org>",
    ] {
        assert_eq!(finding_count(line), 1, "{line}");
    }
}

#[test]
fn examples_files_and_other_accounts_are_accepted() {
    for line in [
        "registry.example.org/NAME:1 localhost/NAME https://NAME.example.com",
        "https://forge.com/OWNER/NAME images.io/$owner/NAME",
        "s3://bucket/NAME http://127.0.0.1/NAME <authors@NAME.invalid>",
        "http://NAME-0.NAME.default.svc:2380 http://NAME.default.svc.cluster.local",
        "chown NAME:NAME NAME/zone",
        "NAME.service NAME.rs NAME.components NAME.peer.v1 /var/lib/NAME/NAME.old",
    ] {
        assert_eq!(finding_count(line), 0, "{line}");
    }
}
