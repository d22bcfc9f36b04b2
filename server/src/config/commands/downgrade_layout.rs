//! The arguments of `kvorum downgrade-layout`.

use std::path::PathBuf;

use crate::config::error::ConfigError;

pub(super) const USAGE: &str = "\
usage: kvorum downgrade-layout DATA_DIR [--wal-dir DIR]

Rewrites the data directory of a stopped member in the layout of kvorum 0.1.0 and 0.2.0, so that these versions start on
it. It needs free space for one backup, and can be repeated after an interruption. The next start of this version
converts the directory again.";

/// Arguments of `kvorum downgrade-layout`.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct DowngradeLayoutSettings {
    /// The data directory of a stopped member.
    pub data_dir: PathBuf,
    /// The directory of its log, if that is not in the data directory.
    pub wal_dir: Option<PathBuf>,
}

pub(super) fn parse(arguments: &[String]) -> Result<DowngradeLayoutSettings, ConfigError> {
    let mut data_dir = None;
    let mut wal_dir = None;
    let mut arguments = arguments.iter().skip(1).map(String::as_str);
    while let Some(argument) = arguments.next() {
        let (slot, value) = match argument.strip_prefix("--wal-dir=") {
            Some(value) => (&mut wal_dir, Some(value)),
            None if argument == "--wal-dir" => (&mut wal_dir, arguments.next()),
            None => (&mut data_dir, Some(argument)),
        };
        let path = value.filter(|path| !path.is_empty() && !path.starts_with('-'));
        if slot.replace(PathBuf::from(path.ok_or(ConfigError::Usage(USAGE))?)).is_some() {
            return Err(ConfigError::Usage(USAGE));
        }
    }
    Ok(DowngradeLayoutSettings { data_dir: data_dir.ok_or(ConfigError::Usage(USAGE))?, wal_dir })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_line(line: &str) -> Option<DowngradeLayoutSettings> {
        let words = ["downgrade-layout"].into_iter().chain(line.split_whitespace());
        parse(&words.map(str::to_owned).collect::<Vec<_>>()).ok()
    }

    #[test]
    fn one_data_directory_and_at_most_one_log_directory_are_accepted() {
        let settings = |wal_dir: Option<&str>| {
            Some(DowngradeLayoutSettings { data_dir: "d".into(), wal_dir: wal_dir.map(Into::into) })
        };
        assert_eq!(parse_line("d"), settings(None));
        for line in ["d --wal-dir w", "--wal-dir w d", "--wal-dir=w d"] {
            assert_eq!(parse_line(line), settings(Some("w")), "{line}");
        }
        let twice = "d --wal-dir w --wal-dir v";
        for line in ["", "d e", "d --wal-dir", "d --wal-dir=", "--wal-dir w", "--force", twice] {
            assert_eq!(parse_line(line), None, "{line}");
        }
    }
}
