//! Settings of the log's outputs, of their rotation, and of the process's memory.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Map, Value};

use super::error::{BadValue, ConfigError};
use super::flags::{Kind, MEMORY_LOCK};
use super::settings::Settings;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Default size of a log file, as in etcd.
const FILE_MEGABYTES: u64 = 100;

pub(super) const ROTATION: &str = "log-rotation-config-json";
pub(super) const ROTATION_OPTIONS: [&str; 6] =
    ["maxsize", "maxage", "maxbackups", "localtime", "compress", "filename"];
const OUTPUTS: [&str; 2] = ["log-outputs", "log-output"];

/// Settings of the process that runs a member.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[non_exhaustive]
pub struct ProcessOptions {
    /// The outputs of the log. Empty: standard error.
    pub log_outputs: Vec<LogOutput>,
    /// Rotation of the only file among the outputs.
    pub log_rotation: Option<Rotation>,
    /// Writes lines with exactly the fields of etcd's, if the format is JSON.
    pub logs_as_etcd: bool,
    /// Keeps the memory of the process out of swap.
    pub lock_memory: bool,
}

/// An output of the log.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum LogOutput {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// The journal of systemd.
    Journal,
    /// A file, which is appended to.
    File(PathBuf),
}

/// Rotation of a log file.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Rotation {
    /// Size from which on a new file is begun.
    pub bytes_max: u64,
    /// Age at which old files are deleted. `None`: no limit.
    pub age_max: Option<Duration>,
    /// Number of old files that are kept. `None`: no limit.
    pub backups_max: Option<usize>,
    /// Names old files by the local time instead of UTC.
    pub local_time: bool,
    /// Compresses old files.
    pub compress: bool,
}

impl Default for Rotation {
    /// etcd's defaults.
    fn default() -> Rotation {
        Rotation {
            bytes_max: FILE_MEGABYTES << 20,
            age_max: None,
            backups_max: None,
            local_time: false,
            compress: false,
        }
    }
}

/// An error in the settings of the log.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// An invalid value.
    #[error(transparent)]
    Value(#[from] ConfigError),
    /// Rotation needs one file.
    #[error(
        "--log-outputs requires a single file path when --enable-log-rotation is set, and has {files}"
    )]
    NotOneFile {
        /// Number of files among the outputs.
        files: usize,
    },
    /// The settings of the rotation are no JSON.
    #[error("improperly formatted log rotation config: {0}")]
    NoJson(String),
    /// A setting of the rotation does not exist, or has a value of the wrong type.
    #[error(
        "invalid log rotation config: {0}; it may have maxsize, maxage and maxbackups, which are whole numbers, and \
         localtime and compress, which are true or false"
    )]
    BadRotation(String),
    /// Wrong settings for the rotation of the audit log.
    #[error("--audit-log-rotation-config-json: {0}")]
    AuditRotation(Box<LogError>),
    /// A setting of the audit log, but no file for it.
    #[error("--{0} needs --audit-log with the path of a file")]
    NoAuditFile(&'static str),
}

pub(super) fn process(settings: &Settings) -> Result<ProcessOptions, LogError> {
    let logs_as_etcd = settings.read("logger", |text| match text {
        "zap" => Ok(true),
        // The logger of etcd 3.4, whose lines nothing reads any more.
        "" | "capnslog" => Ok(false),
        _ => Err(BadValue::Choice("zap")),
    })?;
    let log_outputs = settings.text_of(Kind::Text, OUTPUTS)?.map(outputs).unwrap_or_default();
    Ok(ProcessOptions {
        log_rotation: rotation(settings, &log_outputs)?,
        log_outputs,
        logs_as_etcd: logs_as_etcd.unwrap_or(false),
        lock_memory: settings.switch_of(MEMORY_LOCK)?,
    })
}

fn outputs(text: &str) -> Vec<LogOutput> {
    let mut outputs = Vec::new();
    for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        let output = match name {
            "default" | "stderr" => LogOutput::Stderr,
            "stdout" => LogOutput::Stdout,
            "systemd/journal" => LogOutput::Journal,
            path => LogOutput::File(PathBuf::from(path)),
        };
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    outputs
}

fn rotation(settings: &Settings, outputs: &[LogOutput]) -> Result<Option<Rotation>, LogError> {
    if !settings.switch("enable-log-rotation")? {
        return Ok(None);
    }
    let files = outputs.iter().filter(|output| matches!(output, LogOutput::File(_))).count();
    if files != 1 {
        return Err(LogError::NotOneFile { files });
    }
    parse_rotation(settings.text(ROTATION).unwrap_or("{}"), Rotation::default()).map(Some)
}

/// Reads settings of a rotation as JSON. Those that are missing stay as in `rotation`.
pub(super) fn parse_rotation(text: &str, mut rotation: Rotation) -> Result<Rotation, LogError> {
    let given: Map<String, Value> =
        serde_json::from_str(text).map_err(|error| LogError::NoJson(error.to_string()))?;
    for (name, value) in &given {
        rotation
            .set(name, value)
            .ok_or_else(|| LogError::BadRotation(format!("{name}={value}")))?;
    }
    Ok(rotation)
}

impl Rotation {
    /// Changes one setting. As in etcd, its name may be in capitals, and zero means the default or no limit.
    fn set(&mut self, name: &str, value: &Value) -> Option<()> {
        let number = || value.as_u64();
        match name.to_ascii_lowercase().as_str() {
            "maxsize" => {
                let megabytes = Some(number()?).filter(|size| *size > 0).unwrap_or(FILE_MEGABYTES);
                self.bytes_max = megabytes.checked_mul(1 << 20)?;
            }
            "maxage" => {
                let days = u32::try_from(number()?).ok()?;
                self.age_max = (days > 0).then(|| DAY * days);
            }
            "maxbackups" => {
                let count = usize::try_from(number()?).ok()?;
                self.backups_max = (count > 0).then_some(count);
            }
            "localtime" => self.local_time = value.as_bool()?,
            "compress" => self.compress = value.as_bool()?,
            // The path stands in --log-outputs.
            "filename" => {}
            _ => return None,
        }
        Some(())
    }
}
