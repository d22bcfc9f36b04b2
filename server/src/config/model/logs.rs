//! Settings of the log: level, format, outputs and their rotation.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Map, Value};
use tracing::level_filters::LevelFilter;

use crate::config::error::{BadValue, ConfigError};
use crate::config::flags::settings::Settings;
use crate::config::flags::table::Kind;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Default size of a log file, as in etcd.
const FILE_MEGABYTES: u64 = 100;

pub(crate) const ROTATION: &str = "log-rotation-config-json";
pub(crate) const ROTATION_OPTIONS: [&str; 6] =
    ["maxsize", "maxage", "maxbackups", "localtime", "compress", "filename"];
const OUTPUTS: [&str; 2] = ["log-outputs", "log-output"];

/// Settings of the log of the process.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct LogConfig {
    pub(crate) options: LogOptions,
    /// Empty: standard error.
    pub(crate) outputs: Vec<LogOutput>,
    /// Rotation of the only file among the outputs.
    pub(crate) rotation: Option<Rotation>,
    /// Writes lines with exactly the fields of etcd's, if the format is JSON.
    pub(crate) is_as_etcd: bool,
    /// Names the thread in each line of text. That tells the members apart if several share the process.
    pub(crate) names_threads: bool,
}

impl LogConfig {
    /// A log on standard error.
    pub(crate) fn of(options: LogOptions) -> LogConfig {
        LogConfig {
            options,
            outputs: Vec::new(),
            rotation: None,
            is_as_etcd: false,
            names_threads: false,
        }
    }
}

impl Default for LogConfig {
    fn default() -> LogConfig {
        LogConfig::of(LogOptions { level: LogLevel::Info, format: LogFormat::Json })
    }
}

/// Log level and format.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LogOptions {
    /// Messages below this level are dropped.
    pub level: LogLevel,
    /// The format of a line.
    pub format: LogFormat,
}

/// Log levels, as in etcd.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LogLevel {
    /// All messages.
    Debug,
    /// State changes and above.
    Info,
    /// Unexpected events and above.
    Warn,
    /// Events that need an operator.
    Error,
    /// Same as `Error`: kvorum does not log at `panic` or `fatal`.
    Panic,
    /// Same as `Error`: kvorum does not log at `panic` or `fatal`.
    Fatal,
}

impl LogLevel {
    /// The filter for the logging library.
    pub fn filter(self) -> LevelFilter {
        match self {
            LogLevel::Debug => LevelFilter::DEBUG,
            LogLevel::Info => LevelFilter::INFO,
            LogLevel::Warn => LevelFilter::WARN,
            LogLevel::Error | LogLevel::Panic | LogLevel::Fatal => LevelFilter::ERROR,
        }
    }
}

/// Format of log lines.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LogFormat {
    /// One JSON object a line.
    Json,
    /// Human-readable text.
    Console,
}

/// An output of the log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum LogOutput {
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

pub(crate) fn options(settings: &Settings, unset: LogOptions) -> Result<LogOptions, ConfigError> {
    let level = settings.read("log-level", |text| match text.to_ascii_lowercase().as_str() {
        "debug" => Ok(LogLevel::Debug),
        "info" => Ok(LogLevel::Info),
        "warn" | "warning" => Ok(LogLevel::Warn),
        "error" => Ok(LogLevel::Error),
        "panic" | "dpanic" => Ok(LogLevel::Panic),
        "fatal" => Ok(LogLevel::Fatal),
        _ => Err(BadValue::Choice("debug, info, warn, error, panic, fatal")),
    })?;
    let format = settings.read("log-format", |text| match text {
        "json" => Ok(LogFormat::Json),
        "console" => Ok(LogFormat::Console),
        _ => Err(BadValue::Choice("json, console")),
    })?;
    let level = level.or(settings.switch("debug")?.then_some(LogLevel::Debug));
    Ok(LogOptions { level: level.unwrap_or(unset.level), format: format.unwrap_or(unset.format) })
}

/// Reads the outputs of a log with these options.
pub(crate) fn with_outputs(
    settings: &Settings,
    options: LogOptions,
) -> Result<LogConfig, LogError> {
    let logs_as_etcd = settings.read("logger", |text| match text {
        "zap" => Ok(true),
        // The logger of etcd 3.4, whose lines nothing reads any more.
        "" | "capnslog" => Ok(false),
        _ => Err(BadValue::Choice("zap")),
    })?;
    let log_outputs = settings.text_of(Kind::Text, OUTPUTS)?.map(outputs).unwrap_or_default();
    Ok(LogConfig {
        options,
        rotation: rotation(settings, &log_outputs)?,
        outputs: log_outputs,
        is_as_etcd: logs_as_etcd.unwrap_or(false),
        names_threads: false,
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
pub(crate) fn parse_rotation(text: &str, mut rotation: Rotation) -> Result<Rotation, LogError> {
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
