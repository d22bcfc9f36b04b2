//! `/etc/default/kvorum`, in the syntax of systemd's `EnvironmentFile`.
//!
//! The command owns one block of the file, between two marker lines. All other lines are the operator's, and stay.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use kvorum_client::secrets::REDACTED;
use kvorum_disk::{RealDisk, write_atomically};
use kvorum_types::decode_text;

use super::Failure;
use super::etcd_settings::config_of_variables;
use super::systemctl::{KVORUM, Unit};
use crate::config::MemberConfig;

pub(super) const PATH: &str = "/etc/default/kvorum";

/// The data directory of the package, for a file that names none.
const DATA_DIR: &str = "/var/lib/kvorum";

/// The bits of a file's mode that give access to all users.
const ACCESS_OF_OTHERS: u32 = 0o007;

const BEGIN: &str =
    "# Begin of etcd's settings, written by `kvorum replace-etcd`. They override the lines above.";
const END: &str = "# End of etcd's settings.";

/// The content of the file.
pub(super) struct SettingsFile(String);

impl SettingsFile {
    /// Fails if `kvorum.service` takes settings from elsewhere too: the command would then act on other directories than the service.
    pub(super) fn read() -> Result<SettingsFile, Failure> {
        if let Some(property) = other_source()? {
            return Err(format!(
                "a drop-in has changed {property} of {KVORUM}, and this command reads only {PATH}: move those settings there"
            )
            .into());
        }
        match fs::read(PATH).and_then(|bytes| Ok(decode_text(&bytes)?)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(SettingsFile(String::new())),
            read => Ok(SettingsFile(read.map_err(|error| format!("{PATH}: {error}"))?)),
        }
    }

    /// The file with these variables as its block, in place of an earlier one.
    pub(super) fn with_block(&self, variables: &BTreeMap<String, String>) -> SettingsFile {
        let (before, rest) = self.0.split_once(BEGIN).unwrap_or((&self.0, ""));
        let after = rest.split_once(END).map_or("", |(_, after)| after.trim_start());
        let own = SettingsFile(format!("{}\n{after}", before.trim_end()));
        let mut variables = variables.clone();
        let sets = |name: &str| own.variables().get(name).is_some_and(|value| !value.is_empty());
        if !sets("KVORUM_DATA_DIR") && !sets("ETCD_DATA_DIR") {
            variables.insert("KVORUM_DATA_DIR".to_owned(), DATA_DIR.to_owned());
        }
        SettingsFile(format!("{}\n\n{BEGIN}\n{}{END}\n", own.0.trim_end(), lines(&variables)))
    }

    pub(super) fn has_block(&self) -> bool {
        self.0.contains(BEGIN)
    }

    /// Refuses a configuration file, because a member that has one ignores all variables, and so etcd's TLS too.
    pub(super) fn refuse_config_file(&self) -> Result<(), Failure> {
        let mut variables = self.variables().into_iter();
        match variables.find(|(name, value)| name.ends_with("_CONFIG_FILE") && !value.is_empty()) {
            Some((name, _)) => Err(format!(
                "with {name} in {PATH}, kvorum would ignore etcd's settings: remove that line"
            )
            .into()),
            None => Ok(()),
        }
    }

    /// The settings with which `kvorum.service` starts.
    pub(super) fn config(&self) -> Result<Box<MemberConfig>, Failure> {
        let config = config_of_variables(self.variables());
        let config = config.map_err(|error| format!("with the settings in {PATH}: {error}"))?;
        // The service has another working directory than this command.
        let dirs =
            [config.storage.data_dir.clone()].into_iter().chain(config.storage.wal_dir.clone());
        match dirs.chain(config.input_files()).find(|path| path.is_relative()) {
            Some(path) => Err(format!("{} must be an absolute path", path.display()).into()),
            None => Ok(config),
        }
    }

    /// Durable on return.
    pub(super) fn save(&self) -> Result<(), Failure> {
        let path = Path::new(PATH).canonicalize().unwrap_or(PATH.into());
        self.save_as(&path).map_err(|error| format!("cannot write {PATH}: {error}").into())
    }

    /// The file may hold credentials, and systemd reads it as root. So it gets mode 0600, unless its mode keeps others out already.
    fn save_as(&self, path: &Path) -> io::Result<()> {
        let before = fs::metadata(path).map(|metadata| metadata.permissions());
        write_atomically(&RealDisk::new(), path, &[self.0.as_bytes()])?;
        match before {
            Ok(private) if private.mode() & ACCESS_OF_OTHERS == 0 => {
                fs::set_permissions(path, private)
            }
            _ => Ok(()),
        }
    }

    fn variables(&self) -> BTreeMap<String, String> {
        let mut lines = self.0.lines().map(str::trim);
        let mut variables = BTreeMap::new();
        while let Some(line) = lines.next() {
            let Some((name, value)) =
                line.split_once('=').filter(|_| !line.starts_with(['#', ';']))
            else {
                continue;
            };
            let mut value = value.trim().to_owned();
            while value.ends_with('\\')
                && let Some(next) = lines.next()
            {
                value.pop();
                value += next;
            }
            variables.insert(name.trim().to_owned(), unquote(&value));
        }
        variables
    }
}

/// The property of `kvorum.service` by which it gets other settings than those of the file.
fn other_source() -> Result<Option<&'static str>, Failure> {
    let unit = Unit::named(KVORUM);
    // systemd prints `{ path=PROGRAM ; argv[]=PROGRAM ARGUMENTS ; ... }`.
    let start = unit.property("ExecStart")?;
    let words = start.split(" ; ").find_map(|field| field.strip_prefix("argv[]="));
    let is_setting = |variable: &str| {
        let variable = variable.trim_start_matches('"');
        (variable.starts_with("KVORUM_") || variable.starts_with("ETCD_"))
            && !variable.starts_with("KVORUM_PACKAGING=")
    };
    let files = unit.property("EnvironmentFiles")?;
    let changed = [
        ("ExecStart", words.is_some_and(|words| words.contains(' '))),
        ("Environment", unit.property("Environment")?.split(' ').any(is_setting)),
        ("EnvironmentFile", !files.lines().map(|line| line.split(' ').next()).eq([Some(PATH)])),
    ];
    Ok(changed.into_iter().find_map(|(property, is_changed)| is_changed.then_some(property)))
}

/// A line for each variable, for the plan.
pub(super) fn lines_without_secrets(variables: &BTreeMap<String, String>) -> String {
    let mut variables = variables.clone();
    if let Some(token) = variables.get_mut("KVORUM_INITIAL_CLUSTER_TOKEN") {
        *token = REDACTED.to_owned();
    }
    lines(&variables)
}

/// A line for each variable.
fn lines(variables: &BTreeMap<String, String>) -> String {
    variables.iter().map(|(name, value)| format!("{name}={}\n", quote(value))).collect()
}

fn quote(value: &str) -> String {
    if value.chars().all(|c| c.is_ascii_alphanumeric() || "/:,.=_-@+".contains(c)) {
        return value.to_owned();
    }
    let escape = |text: String, c: char| text.replace(c, &format!("\\{c}"));
    // No setting needs a line break, but JSON in a configuration file may have some.
    format!("\"{}\"", ['\\', '"', '$', '`'].into_iter().fold(value.replace('\n', " "), escape))
}

fn unquote(value: &str) -> String {
    let within = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    if let Some(literal) = within('\'') {
        return literal.to_owned();
    }
    let mut chars = within('"').unwrap_or(value).chars();
    let mut text = String::new();
    while let Some(c) = chars.next() {
        text.extend(if c == '\\' { chars.next() } else { Some(c) });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn a_second_block_replaces_the_first_and_the_operators_lines_stay() {
        let own = SettingsFile("# Mine.\r\nKVORUM_DATA_DIR = '/a b'\r\n;KVORUM_ZONE=c".to_owned());
        let first = own.with_block(&variables(&[("KVORUM_NAME", "a"), ("KVORUM_CORS", "*")]));
        let edited = SettingsFile(first.0 + "KVORUM_NODE=d\\\ne\n");
        let json = r#"{"a": "$b\\`"}"#;
        let second = edited.with_block(&variables(&[("KVORUM_NAME", json)]));
        assert_eq!(
            second.variables(),
            variables(&[("KVORUM_DATA_DIR", "/a b"), ("KVORUM_NAME", json), ("KVORUM_NODE", "de")])
        );
        assert!(second.0.starts_with("# Mine.") && second.0.matches(BEGIN).count() == 1);
    }

    #[test]
    fn a_saved_file_is_closed_to_other_users() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("kvorum");
        for (before, expected) in [(None, 0o600), (Some(0o644), 0o600), (Some(0o640), 0o640)] {
            if let Some(mode) = before {
                fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            }
            SettingsFile(String::new()).save_as(&path).unwrap();
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, expected);
        }
    }

    #[test]
    fn the_plan_does_not_show_the_cluster_token() {
        let variables = variables(&[("KVORUM_INITIAL_CLUSTER_TOKEN", "sesame")]);
        assert!(!lines_without_secrets(&variables).contains("sesame"));
    }

    #[test]
    fn a_file_without_a_data_directory_gets_that_of_the_package() {
        let file = SettingsFile(String::new()).with_block(&BTreeMap::new());
        assert_eq!(file.config().unwrap().storage.data_dir, Path::new(DATA_DIR));
    }
}
