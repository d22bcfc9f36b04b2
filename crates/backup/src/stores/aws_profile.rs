//! A profile in the `credentials` and `config` files of AWS' tools.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::access::{Access, Purpose};
use super::inputs::Inputs;

/// The settings that mark a kind of profile which cannot be used, and the name of that kind.
const UNSUPPORTED: [(&str, &str); 5] = [
    ("role_arn", "a role to assume (role_arn)"),
    ("sso_session", "SSO"),
    ("sso_start_url", "SSO"),
    ("login_session", "a console login (login_session)"),
    ("credential_process", "credential_process"),
];

/// The settings of one profile, by their names in lower case.
#[derive(Default)]
pub(super) struct Profile(BTreeMap<String, String>);

impl Profile {
    /// Reads the profile that the variables choose. None if they name none, or the instance has to stand in for it.
    pub(super) fn read(access: &Access, inputs: &mut Inputs) -> Result<Option<Profile>, String> {
        let chosen = access.get("AWS_PROFILE");
        if chosen.is_none() && access.get("AWS_SHARED_CREDENTIALS_FILE").is_none() {
            return Ok(None);
        }
        let name = chosen.unwrap_or("default");
        let config = read_file(access, inputs, "AWS_CONFIG_FILE", "config")?;
        let credentials = read_file(access, inputs, "AWS_SHARED_CREDENTIALS_FILE", "credentials")?;
        let mut profile = Profile::default();
        if name == "default" {
            profile.add_section(&config, name);
        }
        profile.add_section(&config, &format!("profile {name}"));
        profile.add_section(&credentials, name);
        match profile.check(name, access.purpose) {
            Ok(()) => Ok(Some(profile)),
            // It may be meant for other programs.
            Err(_) if access.uses_instance => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Adds the settings of a section of an INI file, in place of earlier ones.
    fn add_section(&mut self, text: &str, section: &str) {
        let mut is_in_section = false;
        // The indentation of the last setting. Deeper lines are nested in it, as those after `s3 =` are.
        let mut outer_indent = usize::MAX;
        for line in text.lines() {
            let indent = line.len() - line.trim_start().len();
            let line = line.trim();
            if line.starts_with(['#', ';']) {
                continue;
            }
            if let Some((header, _)) = line.strip_prefix('[').and_then(|it| it.split_once(']')) {
                is_in_section = header.split_whitespace().eq(section.split_whitespace());
                outer_indent = usize::MAX;
            } else if let Some((name, value)) = line.split_once('=')
                && is_in_section
                && indent <= outer_indent
            {
                outer_indent = indent;
                if !value.trim().is_empty() {
                    self.0.insert(name.trim().to_ascii_lowercase(), value.trim().to_owned());
                }
            }
        }
    }

    fn check(&self, name: &str, purpose: Purpose) -> Result<(), String> {
        let is_garbled = |value: &String| value.contains(char::REPLACEMENT_CHARACTER);
        let mut keys = self.0.iter().filter(|(setting, _)| setting.starts_with("aws_"));
        if let Some((setting, _)) = keys.find(|(_, value)| is_garbled(value)) {
            return Err(format!("{setting} of the AWS profile {name} is not in UTF-8"));
        }
        let has_keys =
            self.get("aws_access_key_id").is_some() && self.get("aws_secret_access_key").is_some();
        // Keys in an SSO profile are its exported credentials. Those beside a role only serve to assume it.
        if has_keys && self.get("role_arn").is_none() {
            return Ok(());
        }
        match UNSUPPORTED.iter().find(|(setting, _)| self.get(setting).is_some()) {
            Some((_, kind)) => Err(format!(
                "the AWS profile {name} uses {kind}, which is not supported: use a profile with aws_access_key_id and \
                 aws_secret_access_key"
            )),
            None => Err(format!(
                "the {purpose} needs credentials: there is no AWS profile {name} with aws_access_key_id and \
                 aws_secret_access_key"
            )),
        }
    }
}

/// Reads the file that a variable names, which must exist, or else the one in `~/.aws`, which need not.
fn read_file(
    access: &Access,
    inputs: &mut Inputs,
    variable: &str,
    usual_name: &str,
) -> Result<String, String> {
    if let Some(path) = access.get(variable) {
        return inputs.read(variable, Path::new(path));
    }
    let Some(home) = access.get("HOME") else { return Ok(String::new()) };
    inputs.read_optional("the AWS file", &PathBuf::from_iter([home, ".aws", usual_name]))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn read(name: &str, config: &str, credentials: impl AsRef<[u8]>) -> Result<Profile, String> {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join(".aws")).unwrap();
        fs::write(home.path().join(".aws/config"), config).unwrap();
        fs::write(home.path().join(".aws/credentials"), credentials).unwrap();
        let access = Access::of(&[("HOME", home.path().to_str().unwrap()), ("AWS_PROFILE", name)]);
        Ok(Profile::read(&access, &mut Inputs::of(&access))?.unwrap())
    }

    #[test]
    fn a_profile_is_merged_from_both_files_with_any_line_ends() {
        let config =
            "[profile  kv]\nregion = north\ns3 =\n  region = nested\n[default]\nregion = south\n";
        let credentials = "\u{feff}[kv] # backups\r\n; aws_session_token = old\r\n  AWS_ACCESS_KEY_ID = id\r\n  \
                           aws_secret_access_key=a=b\r\n\r\n[other]\r\naws_access_key_id = other\r\n";
        let profile = read("kv", config, credentials).unwrap();
        assert_eq!(profile.get("region"), Some("north"));
        assert_eq!(profile.get("aws_access_key_id"), Some("id"));
        assert_eq!(profile.get("aws_secret_access_key"), Some("a=b"));
        assert_eq!(profile.0.len(), 3);
    }

    #[test]
    fn latin_1_is_accepted_in_a_comment_and_refused_in_a_key() {
        let start: &[u8] =
            b"# Schl\xfcssel\n[kv]\naws_access_key_id = id\naws_secret_access_key = ";
        let with_key = |key: &[u8]| read("kv", "", [start, key].concat());
        assert_eq!(with_key(b"key").unwrap().get("aws_secret_access_key"), Some("key"));
        let error = with_key(b"k\xe4y").err().unwrap();
        assert_eq!(error, "aws_secret_access_key of the AWS profile kv is not in UTF-8");
    }

    #[test]
    fn a_kind_of_profile_that_cannot_be_used_is_named() {
        for (setting, expected) in [
            ("sso_session = work", "uses SSO"),
            ("credential_process = helper", "uses credential_process"),
            ("role_arn = arn", "uses a role to assume"),
            ("region = north", "there is no AWS profile kv with"),
        ] {
            let error = read("kv", &format!("[profile kv]\n{setting}\n"), "").err().unwrap();
            assert!(error.contains(expected), "{error}");
        }
    }
}
