//! Parser of the command line: from arguments to a [`Request`].

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use super::arguments::{Asked, collect_flags, read_flags};
use super::error::ConfigError;
use super::etcd_only::check_etcd_only;
use super::flags::{Flag, find};
use super::follow::{Migration, SourceSettings};
use super::invocation::{Invocation, Parsed};
use super::model::{DevOptions, LogFormat, LogLevel, LogOptions, WalAction, WalCommand};
use super::program::Program;
use super::request::{Command, DevCommand, FollowSettings, MemberOptions, Request};
use super::request_error::RequestError;
use super::settings::{Diagnostics, EtcdOnlySetting, Settings};
use super::snapshot::SnapshotRequest;
use super::word_order::command_first;
use super::{
    audit, auth, file, follow, gates, gateway, help, logs, migrate, no_effect, operations, profile,
    security, snapshot, traces, validate,
};

/// Maximum number of members of `kvorum dev`, which share one machine.
const DEV_MEMBERS_MAX: u64 = 9;
const DEV_USAGE: &str = "usage: kvorum dev [--members N] [--tls] [--log-level LEVEL] [--log-format FORMAT], N from 1 to 9";
const WAL_USAGE: &str = "usage: kvorum wal dump DIR | kvorum wal verify DIR";

/// Parses the arguments (without the program's name) and the environment.
pub fn read(
    arguments: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Request, RequestError> {
    let arguments = arguments
        .into_iter()
        .map(|argument| argument.into_string().map_err(not_unicode))
        .collect::<Result<Vec<_>, _>>()?;
    let arguments = match command_first(arguments.clone()) {
        ordered if ordered.first().is_some_and(|word| word == "snapshot") => ordered,
        _ => arguments,
    };
    if let Some(usage) = requested_usage(&arguments) {
        let command = Command::Print(format!("{usage}\n"));
        return Ok(Request::new(command, Diagnostics::default()));
    }
    let command = match arguments.first().map(String::as_str) {
        Some("dev") => parse_dev(arguments)?,
        Some("snapshot") => match snapshot::parse(arguments)? {
            SnapshotRequest::Command(command) => Command::Snapshot(command),
            SnapshotRequest::Chain(chain) => Command::SnapshotChain(chain),
            SnapshotRequest::Drill(settings) => Command::Drill(settings),
            SnapshotRequest::Salvage(settings) => Command::Salvage(settings),
        },
        Some("migrate") => match follow::parse(arguments)? {
            Migration::Convert(settings) => Command::Migrate(settings),
            Migration::Request(request) => Command::Follower(request),
            Migration::Back(settings) => Command::MigrateBack(settings),
            Migration::Follow(source, flags) => {
                return Ok(following(source, parse_serve(flags, environment)?));
            }
        },
        Some("wal") => parse_wal(&arguments)?,
        Some("version") if arguments.len() == 1 => Command::Print(Program::of_process().version()),
        Some(command @ ("gateway" | "grpc-proxy")) => {
            return Err(ConfigError::UnsupportedCommand(command.to_owned()).into());
        }
        _ => return parse_serve(arguments, environment),
    };
    Ok(Request::new(command, Diagnostics::default()))
}

/// The usage of a subcommand, if its help is requested.
fn requested_usage(arguments: &[String]) -> Option<&'static str> {
    let (command, rest) = arguments.split_first()?;
    let usage = match command.as_str() {
        "dev" => DEV_USAGE,
        "snapshot" => snapshot::USAGE,
        "migrate" => migrate::USAGE,
        "wal" => WAL_USAGE,
        _ => return None,
    };
    let is_help = |argument: &String| matches!(argument.as_str(), "--help" | "-help" | "-h");
    rest.iter().any(is_help).then_some(usage)
}

/// Parses the arguments and the environment into the settings of 0.1.0. A command line that needs a newer setting is
/// refused.
#[deprecated(note = "use `read`, which knows all settings")]
pub fn parse(
    arguments: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Parsed, ConfigError> {
    let unsupported = |what: &str| ConfigError::Unsupported(vec![what.to_owned()]);
    let Request { command, warnings, .. } =
        read(arguments, environment).map_err(|error| match error {
            RequestError::Config(error) => error,
            newer => unsupported(&newer.to_string()),
        })?;
    let invocation = match command {
        Command::Serve(options) if *options == MemberOptions::from(options.config.clone()) => {
            Invocation::Serve(Box::new(options.config))
        }
        Command::Dev(DevCommand { options, tls: false }) => Invocation::Dev(options),
        Command::Wal(command) => Invocation::Wal(command),
        Command::Snapshot(command) => Invocation::Snapshot(command),
        Command::Print(text) => Invocation::Print(text),
        _ => return Err(unsupported("settings that only `config::read` returns")),
    };
    Ok(Parsed { invocation, warnings })
}

/// The request to start a member that follows an etcd first.
fn following(source: SourceSettings, request: Request) -> Request {
    let command = match request.command {
        Command::Serve(member) => Command::Follow(FollowSettings { source, member }),
        other => other,
    };
    Request { command, ..request }
}

fn parse_serve(
    arguments: Vec<String>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Request, RequestError> {
    let (mut given, mut etcd_only) = (Settings::default(), Vec::new());
    let printed = |text| Request::new(Command::Print(text), Diagnostics::default());
    match collect_flags(arguments, &mut given, |_| true, &mut etcd_only)? {
        Asked::Help => return Ok(printed(help::serve_text())),
        Asked::Nothing => {}
    }
    if given.switch("version")? {
        return Ok(printed(Program::of_process().version()));
    }
    let variables: Vec<_> = environment.into_iter().collect();
    let environment = unicode_environment(variables.iter().cloned())?;
    find("config-file").map_or(Ok(()), |flag| given.add_variables(flag, &environment))?;
    if let Some(path) = given.text("config-file").map(str::to_owned) {
        let request = from_file(&path, given, etcd_only, &environment)?;
        return Ok(with_trace_variables(request, &variables));
    }
    let mut diagnostics = Diagnostics::default();
    etcd_only.extend(given.set_from_environment(&environment, &mut diagnostics)?);
    check_etcd_only(etcd_only, &given, &mut diagnostics)?;
    no_effect::set_aside(&mut given, &mut diagnostics);
    Ok(with_trace_variables(serve(&given, diagnostics)?, &variables))
}

/// Adds the variables of OpenTelemetry, which count beside a configuration file too.
fn with_trace_variables(mut request: Request, variables: &[(OsString, OsString)]) -> Request {
    if let Command::Serve(options) = &mut request.command
        && let Some(options) = &mut options.operations.traces
    {
        traces::add_variables(options, variables, &mut request.warnings);
    }
    request
}

/// Takes the settings from a configuration file. As in etcd, flags and variables do not count then, except for those
/// that etcd does not have.
fn from_file(
    path: &str,
    given: Settings,
    etcd_only: Vec<EtcdOnlySetting>,
    environment: &BTreeMap<String, String>,
) -> Result<Request, RequestError> {
    let (mut settings, mut diagnostics) = file::read(path)?;
    let mut ignored = settings.add_own(given, environment)?;
    ignored.extend(etcd_only.into_iter().map(|flag| flag.source));
    diagnostics.notes.push(format!("settings come from the configuration file {path}"));
    if !ignored.is_empty() {
        let ignored = ignored.join(", ");
        diagnostics
            .warnings
            .push(format!("ignored beside a configuration file, as in etcd: {ignored}"));
    }
    no_effect::set_aside(&mut settings, &mut diagnostics);
    serve(&settings, diagnostics).map_err(|error| error.in_file(path, &settings))
}

/// The request to start a member with these settings.
fn serve(settings: &Settings, mut diagnostics: Diagnostics) -> Result<Request, RequestError> {
    let (profile, mut config) = (profile::read(settings)?, validate::build(settings)?);
    config.memory = profile.memory().overlaid(&config.memory);
    let security = security::security(settings)?;
    security::check_security(&config, &security)?;
    diagnostics.warnings.extend(validate::warnings(settings)?);
    diagnostics.warnings.extend(security::warnings(&config, &security));
    let gateway = gateway::gateway(settings)?;
    security::check_urls("listen-client-http-urls", &gateway.listen_http_urls, &security.clients)?;
    diagnostics.warnings.extend(gateway::warnings(&gateway, &config.listen_client_urls));
    let gates = gates::read(settings)?;
    let mut operations = operations::read(settings)?;
    operations.peer_local_address =
        gates.local_address(&config.initial_advertise_peer_urls, &mut diagnostics);
    gates.add_diagnostics(&mut diagnostics);
    let (auth, auth_warnings) = auth::auth(settings)?;
    diagnostics.warnings.extend(auth_warnings);
    if settings.text("discovery-srv").is_some() && settings.text("initial-cluster").is_some() {
        return Err(RequestError::ManyBootstraps);
    }
    let options = MemberOptions {
        profile,
        security,
        import_etcd_data: settings.switch("import-etcd-data")?,
        auth,
        gateway,
        process: logs::process(settings)?,
        audit: audit::audit(settings)?,
        operations,
        config,
    };
    Ok(Request::new(Command::Serve(Box::new(options)), diagnostics))
}

fn parse_dev(arguments: Vec<String>) -> Result<Command, ConfigError> {
    // `--members` and `--tls` belong to this subcommand, so they are removed before the common flags are read.
    let mut rest = Vec::new();
    let (mut member_count, mut tls) = (1, false);
    let mut arguments = arguments.into_iter().skip(1);
    while let Some(argument) = arguments.next() {
        let name = argument.trim_start_matches('-');
        let value = match name.split_once('=') {
            Some(("members", value)) => Some(value.to_owned()),
            None if name == "members" => arguments.next(),
            None if name == "tls" => {
                tls = true;
                continue;
            }
            _ => {
                rest.push(argument);
                continue;
            }
        };
        member_count = value
            .and_then(|value| value.parse::<u64>().ok())
            .filter(|count| (1..=DEV_MEMBERS_MAX).contains(count))
            .ok_or(ConfigError::Usage(DEV_USAGE))?;
    }
    let mut settings = Settings::default();
    let taken = |flag: &Flag| matches!(flag.name, "log-level" | "log-format");
    match read_flags(rest, &mut settings, taken) {
        Ok(Asked::Help) => return Ok(Command::Print(format!("{DEV_USAGE}\n"))),
        Ok(Asked::Nothing) => {}
        Err(ConfigError::UnknownFlag { .. }) => return Err(ConfigError::Usage(DEV_USAGE)),
        Err(error) => return Err(error),
    }
    let quiet = LogOptions { level: LogLevel::Warn, format: LogFormat::Console };
    let member_count = usize::try_from(member_count).map_err(|_| ConfigError::Usage(DEV_USAGE))?;
    let log = validate::log_options(&settings, quiet)?;
    Ok(Command::Dev(DevCommand { options: DevOptions { member_count, log }, tls }))
}

fn parse_wal(arguments: &[String]) -> Result<Command, ConfigError> {
    let [_, action, dir] = arguments else { return Err(ConfigError::Usage(WAL_USAGE)) };
    let action = match action.as_str() {
        "dump" => WalAction::Dump,
        "verify" => WalAction::Verify,
        _ => return Err(ConfigError::Usage(WAL_USAGE)),
    };
    Ok(Command::Wal(WalCommand { action, dir: PathBuf::from(dir) }))
}

/// Keeps the variables that could set a flag; others need not be UTF-8.
fn unicode_environment(
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut kept = BTreeMap::new();
    for (variable, value) in environment {
        let Ok(variable) = variable.into_string() else { continue };
        if variable.starts_with("KVORUM_") || variable.starts_with("ETCD_") {
            let value = value
                .into_string()
                .map_err(|_| ConfigError::NotUnicode(format!("the value of {variable}")))?;
            kept.insert(variable, value);
        }
    }
    Ok(kept)
}

fn not_unicode(argument: OsString) -> ConfigError {
    ConfigError::NotUnicode(format!("argument {:?}", argument.to_string_lossy()))
}
