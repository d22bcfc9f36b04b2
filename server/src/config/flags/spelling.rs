//! The flag that an unknown variable or key was probably meant to set.

use super::table::{FLAGS, Flag};

/// A name counts as a mistyped flag if at most one of this many letters is wrong, missing or swapped.
const LETTERS_PER_TYPO: usize = 6;

/// The flags that etcd had before 3.4, and the name that other servers have for one of them, with the present flags.
const FORMER_NAMES: [(&str, &str); 3] = [
    ("ca-file", "trusted-ca-file"),
    ("client-ca-file", "trusted-ca-file"),
    ("peer-ca-file", "peer-trusted-ca-file"),
];

/// The flag that is most like one of `names`, if any is close. Case and separators do not count. Of equally close ones, that of the
/// first name wins.
pub(crate) fn intended_flag(names: &[String]) -> Option<&'static Flag> {
    let spellings = names.iter().flat_map(|name| spellings(name));
    let close = spellings.flat_map(|spelling| {
        FLAGS.iter().filter_map(move |flag| Some((typo_count(&spelling, flag.name)?, flag)))
    });
    close.min_by_key(|(typo_count, _)| *typo_count).map(|(_, flag)| flag)
}

/// The letters of a name: as they are, and without the additions that other programs give to etcd's names.
fn spellings(name: &str) -> Vec<String> {
    let name = letters(name);
    let successor = FORMER_NAMES.iter().find(|(former, _)| letters(former) == name);
    let bare =
        [name.strip_prefix("cfg"), name.strip_prefix("experimental"), name.strip_suffix("file")];
    let mut spellings = vec![name.clone()];
    spellings.extend(successor.map(|(_, present)| letters(present)));
    spellings.extend(bare.into_iter().flatten().map(str::to_owned));
    spellings
}

/// `None` if there are too many typos.
fn typo_count(spelling: &str, flag: &str) -> Option<usize> {
    let flag = letters(flag);
    let count_max = flag.len() / LETTERS_PER_TYPO;
    // The distance takes long for a long name.
    if spelling.len().abs_diff(flag.len()) > count_max {
        return None;
    }
    Some(strsim::damerau_levenshtein(spelling, &flag)).filter(|count| *count <= count_max)
}

fn letters(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}
