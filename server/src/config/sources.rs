//! The settings of a member, from its flags, its environment or its configuration file.

use std::collections::BTreeMap;
use std::ffi::OsString;

use crate::config::error::ConfigError;
use crate::config::etcd_only::check_etcd_only;
use crate::config::fail_closed;
use crate::config::file::keys;
use crate::config::flags::arguments::{Asked, collect_flags};
use crate::config::flags::help;
use crate::config::flags::settings::{
    Diagnostics, EtcdOnlySetting, Settings, has_prefix, unknown_variables,
};
use crate::config::flags::table::find;
use crate::config::model::admission::GivenPorts;
use crate::config::model::{
    MemberConfig, audit, auth, autopilot, backup, clients, external, feature_gates, gateway, logs,
    maintenance, raft, resources, security, telemetry, traces,
};
use crate::config::no_effect;
use crate::config::packaging::Packaging;
use crate::config::program::Program;
use crate::config::request_error::RequestError;

/// The result of reading a member's flags.
pub(crate) enum Serve {
    Member(Box<MemberConfig>, Diagnostics),
    /// The help or the version was requested.
    Print(String),
}

/// Converts the arguments of the process, all of which must be UTF-8.
pub(crate) fn unicode_arguments(
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<Vec<String>, ConfigError> {
    let not_unicode = |argument: OsString| {
        ConfigError::NotUnicode(format!("argument {:?}", argument.to_string_lossy()))
    };
    arguments.into_iter().map(|argument| argument.into_string().map_err(not_unicode)).collect()
}

/// Reads the command line of a member, without the program's name, and its environment.
pub(crate) fn parse(
    arguments: Vec<String>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Serve, RequestError> {
    match arguments.first().map(String::as_str) {
        Some("help") => return Ok(Serve::Print(help::serve_text())),
        Some("version") if arguments.len() == 1 => {
            return Ok(Serve::Print(Program::of_process().version()));
        }
        Some(command @ ("gateway" | "grpc-proxy")) => {
            return Err(ConfigError::UnsupportedCommand(command.to_owned()).into());
        }
        _ => {}
    }
    let mut given = Settings::default();
    let mut etcd_only = Vec::new();
    match collect_flags(arguments, &mut given, &mut etcd_only)? {
        Asked::Help => return Ok(Serve::Print(help::serve_text())),
        Asked::Nothing => {}
    }
    if given.switch("version")? {
        return Ok(Serve::Print(Program::of_process().version()));
    }
    let variables: Vec<_> = environment.into_iter().collect();
    let environment = unicode_environment(variables.iter().cloned())?;
    let Sources { settings, mut diagnostics, file } = Sources::read(given, etcd_only, environment)?;
    let mut config = member(&settings, &mut diagnostics).map_err(|error| match &file {
        Some(path) => error.in_file(path, &settings),
        None => error,
    })?;
    diagnostics.sets_log_format = settings.text("log-format").is_some();
    // The variables of OpenTelemetry count beside a configuration file too.
    if let Some(options) = &mut config.telemetry.traces {
        traces::add_variables(options, &variables, &mut diagnostics.warnings);
    }
    Ok(Serve::Member(config, diagnostics))
}

/// The values of all flags, from the command line, the environment, the configuration file and the packaging.
pub(crate) struct Sources {
    pub(crate) settings: Settings,
    pub(crate) diagnostics: Diagnostics,
    /// The path of the configuration file.
    file: Option<String>,
}

impl Sources {
    /// Adds the other sources to the command line, which has set `given` and `etcd_only`.
    pub(crate) fn read(
        mut given: Settings,
        mut etcd_only: Vec<EtcdOnlySetting>,
        mut environment: BTreeMap<String, String>,
    ) -> Result<Sources, RequestError> {
        // These two flags decide how the others are read.
        for flag in ["packaging", "config-file"].into_iter().filter_map(find) {
            given.add_variables(flag, &environment)?;
        }
        let packaging = Packaging::of(&given)?;
        packaging.prepare(&mut given, &mut environment)?;
        let file = given.text("config-file").map(str::to_owned);
        let (mut settings, mut diagnostics) = match &file {
            Some(path) => from_file(path, given, std::mem::take(&mut etcd_only), &environment)?,
            None => {
                let mut diagnostics = Diagnostics::default();
                etcd_only.extend(given.set_from_environment(&environment, &mut diagnostics)?);
                (given, diagnostics)
            }
        };
        settings.set_root_password(&environment)?;
        diagnostics.unused.extend(unknown_variables(&environment));
        let is_image = matches!(packaging, Packaging::Image(_));
        fail_closed::check(&diagnostics.unused, &settings, is_image).map_err(ConfigError::from)?;
        packaging.complete(&mut settings, &environment, &mut diagnostics)?;
        check_etcd_only(etcd_only, &settings, &mut diagnostics)?;
        no_effect::set_aside(&mut settings, &mut diagnostics);
        Ok(Sources { settings, diagnostics, file })
    }
}

/// Takes the settings from a configuration file. As in etcd, flags and variables do not count then, except for those
/// that etcd does not have.
fn from_file(
    path: &str,
    given: Settings,
    etcd_only: Vec<EtcdOnlySetting>,
    environment: &BTreeMap<String, String>,
) -> Result<(Settings, Diagnostics), RequestError> {
    let (mut settings, mut diagnostics) = keys::read(path)?;
    let unused = settings.add_own(given, environment)?;
    let mut ignored: Vec<String> = unused.iter().map(|setting| setting.source.clone()).collect();
    diagnostics.unused.extend(unused);
    ignored.extend(etcd_only.into_iter().map(|flag| flag.source));
    diagnostics.notes.push(format!("settings come from the configuration file {path}"));
    if !ignored.is_empty() {
        let ignored = ignored.join(", ");
        diagnostics
            .warnings
            .push(format!("ignored beside a configuration file, as in etcd: {ignored}"));
    }
    Ok((settings, diagnostics))
}

/// Reads and checks all settings of a member.
pub(crate) fn member(
    settings: &Settings,
    diagnostics: &mut Diagnostics,
) -> Result<Box<MemberConfig>, RequestError> {
    let mut config = Box::new(MemberConfig::read_identity(settings)?);
    config.clients = clients::read(settings, diagnostics)?;
    config.raft = raft::read(settings, diagnostics)?;
    config.maintenance = maintenance::read(settings)?;
    config.resources = resources::read(settings)?;
    config.telemetry = telemetry::read(settings)?;
    config.security = security::read(settings)?;
    config.gateway = gateway::gateway(settings)?;
    config.security.check(&config.network, &config.gateway)?;
    diagnostics.warnings.extend(config.security_warnings());
    diagnostics
        .warnings
        .extend(gateway::warnings(&config.gateway, &config.network.listen_client_urls));
    let gates = feature_gates::read(settings)?;
    config.network.peer_local_address =
        gates.local_address(&config.network.initial_advertise_peer_urls, diagnostics);
    gates.add_diagnostics(diagnostics);
    let (auth, auth_warnings) = auth::auth(settings)?;
    config.auth = auth;
    diagnostics.warnings.extend(auth_warnings);
    config.external = external::read(settings)?;
    config.external.check(&config.security)?;
    config.check_admission(GivenPorts::default()).map_err(ConfigError::from)?;
    if settings.text("discovery-srv").is_some() && settings.text("initial-cluster").is_some() {
        return Err(RequestError::ManyBootstraps);
    }
    config.telemetry.log = logs::with_outputs(settings, config.telemetry.log.options)?;
    config.audit = audit::audit(settings)?;
    config.role = autopilot::read(settings, diagnostics)?;
    config.check_role()?;
    config.backup = backup::read(settings, diagnostics)?;
    config.check_backup()?;
    config.check_paths_for_keys().map_err(ConfigError::from)?;
    Ok(config)
}

/// Keeps the variables that could set a flag; others need not be UTF-8.
fn unicode_environment(
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut retained = BTreeMap::new();
    for (variable, value) in environment {
        let Ok(variable) = variable.into_string() else { continue };
        if has_prefix(&variable) || Packaging::VARIABLES.contains(&&*variable) {
            let value = value
                .into_string()
                .map_err(|_| ConfigError::NotUnicode(format!("the value of {variable}")))?;
            retained.insert(variable, value);
        }
    }
    Ok(retained)
}
