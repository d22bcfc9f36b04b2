//! From etcd to kvorum.

use std::sync::Arc;

use kvorum_disk::RealDisk;
use kvorum_etcd_data::{EtcdData, ReadOptions};
use kvorum_policy::migration::host::Facts;

use super::Failure;
use super::certificates::Grants;
use super::cluster::{Answer, Cluster};
use super::etcd_service::EtcdService;
use super::paths::check_paths;
use super::plan::{FORWARD, Plan};
use super::record::{Record, Stage};
use super::settings::ReplaceEtcdSettings;
use super::settings_file::{self, SettingsFile};
use super::systemctl::{KVORUM, Unit};
use crate::config::MemberConfig;
use crate::migration::conversion::{Conversion, Purpose};
use crate::migration::etcd_data::{self, Source, bootstrap_in_place};
use crate::storage::dirs::NEW;
use crate::storage::leftovers;
use crate::storage::staging::Staging;

pub(super) async fn run(settings: &ReplaceEtcdSettings) -> Result<(), Failure> {
    let mut record = match Record::find()? {
        Some(record) => confirm_repetition(record, settings)?,
        None => begin(settings).await?,
    };
    let config = SettingsFile::read()?.config()?;
    // Saved again, because an interrupted run may not have made systemd read it.
    record.save(record.stage)?;
    outln!("stopping and disabling {}", record.unit);
    record.unit().disable()?;
    if record.stage == Stage::Converting
        && !leftovers::has_data(&config.storage.data_dir)
        && let Err(error) =
            create_dirs(&config).and_then(|()| prepare(&mut record, &config, settings))
    {
        return Err(undo(record, &config, error));
    }
    // A member that joins has no data yet. Until it has, etcd may start again.
    if leftovers::has_data(&config.storage.data_dir) {
        record.save(Stage::Converted)?;
    }
    outln!("enabling and starting {KVORUM}");
    let kvorum = Unit::named(KVORUM);
    kvorum.enable()?;
    let is_serving = match kvorum.await_start().await {
        Ok(is_serving) => is_serving,
        Err(error) if record.stage == Stage::Converting => {
            kvorum.disable()?;
            return Err(undo(record, &config, error));
        }
        Err(error) => {
            return Err(format!(
                "{error}\nCorrect that and start it, or return to etcd with `kvorum replace-etcd back`"
            )
            .into());
        }
    };
    record.save(Stage::Converted)?;
    FORWARD.report(is_serving, record.members.len());
    Ok(())
}

fn confirm_repetition(record: Record, settings: &ReplaceEtcdSettings) -> Result<Record, Failure> {
    if record.stage == Stage::Restored {
        return Err(
            "the way back was interrupted: finish it first, with `kvorum replace-etcd back`".into(),
        );
    }
    // Purging kvorum's package deletes the file. With default settings, the data would be served without TLS.
    if !SettingsFile::read()?.has_block() {
        return Err(format!(
            "etcd has been replaced, but {} has lost etcd's settings: write them there, and start {KVORUM}",
            settings_file::PATH
        )
        .into());
    }
    if settings.joins && record.stage == Stage::Converted && record.cluster.is_some() {
        return Err(
            "this host has been converted: run `kvorum replace-etcd back` here first, and then this command".into(),
        );
    }
    let step = format!("finish the replacement of {} that an earlier run has begun", record.unit);
    Plan { steps: vec![step], notes: Vec::new() }.confirm(settings.is_confirmed)?;
    Ok(record)
}

/// Checks all that can be checked while etcd runs, and takes the steps up to the fence.
async fn begin(settings: &ReplaceEtcdSettings) -> Result<Record, Failure> {
    let unit = &settings.unit;
    let etcd = EtcdService::find(Unit::named(unit))?.ok_or_else(|| {
        format!(
            "{unit} runs no etcd. This command reads the settings from the running process: start it with `systemctl start \
             --no-block {unit}`, or name another unit in --unit"
        )
    })?;
    let file = SettingsFile::read()?.with_block(&etcd.settings.variables);
    file.refuse_config_file()?;
    let config = file.config()?;
    let bound = etcd.record.unit().property("BoundBy")?;
    if !bound.is_empty() {
        return Err(format!(
            "{bound} would stop with {unit} for good, because of BindsTo=: change that to Wants= first"
        )
        .into());
    }
    let mut plan = Plan::default();
    check_paths(&etcd, &config, &mut plan)?;
    let kvorum = Unit::named(KVORUM);
    let grants = Grants::plan(config.input_files(), kvorum.account()?)?;

    let variables = settings_file::lines_without_secrets(&etcd.settings.variables);
    plan.steps.push(format!("write etcd's settings to {}:\n{variables}", settings_file::PATH));
    for file in &grants.files {
        plan.steps.push(format!("let the user kvorum read {}, by an ACL", file.display()));
    }
    let answer = Cluster::ask(&etcd.settings.config, settings).await?;
    if settings.joins && matches!(answer, Answer::Quorum(_)) {
        return Err(
            "etcd still has a quorum, so there is no kvorum cluster to join: leave out --join"
                .into(),
        );
    }
    let needs_fence = !settings.joins && plan.add_cluster(&answer, &FORWARD)?;
    plan.steps.push(format!(
        "stop and disable {unit}, and keep it from starting with {}",
        etcd.record.path().display()
    ));
    let [from, to] = [&etcd.record.data_dir, &config.storage.data_dir].map(|dir| dir.display());
    plan.steps.push(match settings.joins {
        true => format!("leave {to} empty, so that the member gets its data from the other hosts"),
        false => format!("convert {from} into {to}, for the user kvorum; {from} stays as it is"),
    });
    plan.steps.push(format!("enable and start {KVORUM}"));
    plan.notes.extend(etcd.settings.warnings.iter().map(|warning| format!("Warning: {warning}")));
    plan.confirm(settings.is_confirmed)?;

    // It may have been enabled by hand, and be restarting after each refusal.
    kvorum.disable()?;
    file.save()?;
    grants.apply()?;
    if let (true, Answer::Quorum(cluster)) = (needs_fence, &answer) {
        outln!("fencing the etcd cluster");
        cluster.fence().await?;
    }
    Ok(etcd.record)
}

/// Gives the directories to the user of the service. A conversion gives its files to the owner of their directory.
fn create_dirs(config: &MemberConfig) -> Result<(), Failure> {
    let account = Unit::named(KVORUM).account()?;
    for dir in [&config.storage.data_dir].into_iter().chain(&config.storage.wal_dir) {
        account.give_dir(dir)?;
    }
    Ok(())
}

/// Reads the data of the stopped etcd, and prepares the directories of the member that replaces it.
fn prepare(
    record: &mut Record,
    config: &MemberConfig,
    settings: &ReplaceEtcdSettings,
) -> Result<(), Failure> {
    let options = ReadOptions { log_dir: record.wal_dir.as_deref(), ..ReadOptions::default() };
    let (data, _lock) = etcd_data::open(Arc::new(RealDisk::new()), &record.data_dir, &options)?;
    record.members = data.members().values().map(|member| member.name.clone()).collect();
    if !settings.joins {
        return convert(record, config, data);
    }
    if data.members().len() == 1 {
        return Err(
            "this is the only member, so there is no cluster to join: leave out --join".into()
        );
    }
    record.cluster = None;
    record.save(Stage::Converting)?;
    // No member starts beside an interrupted conversion.
    Ok(kvorum_consensus::remove_member_files(&RealDisk::new(), &config.storage.data_dir.join(NEW))?)
}

/// Converts etcd's data, if that data shows that it has all writes.
fn convert(record: &mut Record, config: &MemberConfig, data: EtcdData) -> Result<(), Failure> {
    outln!("converting {}", record.data_dir.display());
    let learners = data.members().values().filter(|member| member.is_learner);
    FORWARD.decide(&Facts {
        member_count: data.members().len(),
        learners: learners.map(|member| member.name.clone()).collect(),
        alarms: data.corrupt_alarms().to_vec(),
        unresponsive: None,
    })?;
    let bootstrap = bootstrap_in_place(config, &data)?;
    record.cluster = Some(bootstrap.cluster);
    record.save(Stage::Converting)?;
    let staging = Staging::begin_in(&config.storage.data_dir, config.storage.wal_dir.as_deref())?;
    let source = Source(data);
    let mut state = Conversion::new(&source);
    state.purpose = Purpose::Replacement;
    staging.finish(&state, bootstrap)?;
    drop(state);
    outln!("converted revision {}", source.0.revision());
    Ok(())
}

/// Starts etcd again after a failed conversion, and returns the error to report.
fn undo(record: Record, config: &MemberConfig, error: Failure) -> Failure {
    if leftovers::has_data(&config.storage.data_dir) {
        return format!("{error}. Run this command again").into();
    }
    match record.remove() {
        Ok(()) => format!(
            "{error}.\netcd was started again on its unchanged data. To abort the replacement, run `kvorum replace-etcd back` on \
             every host: a fenced cluster accepts writes again then."
        ),
        Err(second) => format!("{error}.\netcd could not be started again: {second}"),
    }
    .into()
}
