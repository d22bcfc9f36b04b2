//! From kvorum back to etcd.

use kvorum_disk::{Disk, KnownFiles, RealDisk};
use kvorum_types::ClusterId;

use super::Failure;
use super::cluster::{Answer, Cluster};
use super::etcd_service::EtcdService;
use super::export::{self, RestoreTool};
use super::plan::{BACK, Plan};
use super::record::{Record, Stage};
use super::settings::ReplaceEtcdSettings;
use super::settings_file::SettingsFile;
use super::systemctl::{self, KVORUM, Unit};
use crate::config::MemberConfig;
use crate::storage::dirs::{Dirs, free_name};
use crate::storage::leftovers;

/// The name of kvorum's last data in its data directory, and in the directory of its log.
const SET_ASIDE: &str = "member.before-etcd";
const LOG_SET_ASIDE: &str = "kvorum.before-etcd";

pub(super) async fn run(settings: &ReplaceEtcdSettings) -> Result<(), Failure> {
    let Some(mut record) = Record::find()? else { return only_lift_fence(settings).await };
    if record.unit().property("LoadState")? != "loaded" || !record.program.exists() {
        return Err(format!(
            "{} is gone: install etcd again first, with its old settings",
            record.unit
        )
        .into());
    }
    let config = SettingsFile::read()?.config()?;
    let dirs = Dirs::of(&config);
    if leftovers::has_data(&dirs.data) {
        return_data(&mut record, &config, settings).await?;
    } else if record.stage == Stage::Converted {
        return Err(format!(
            "{} has no data, and etcd's data lacks all writes since the replacement. Mount or restore kvorum's data first. To start \
             etcd on its old data all the same, remove {}",
            dirs.data.display(),
            record.path().display()
        )
        .into());
    } else {
        let step = format!("enable and start {}, which has the current data", record.unit);
        Plan { steps: vec![step], notes: Vec::new() }.confirm(settings.is_confirmed)?;
        Unit::named(KVORUM).disable()?;
    }
    let unit = record.unit.clone();
    let member_count = record.members.len();
    outln!("enabling and starting {unit}");
    record.remove()?;
    let is_serving = Unit::named(&unit).await_start().await?;
    if is_serving && let Some(cluster) = fenced_etcd(&unit, settings).await? {
        outln!("lifting the fence of the etcd cluster");
        cluster.lift_fence().await?;
    }
    BACK.report(is_serving, member_count);
    Ok(())
}

/// Stops kvorum, and leaves the current data in etcd's directory.
async fn return_data(
    record: &mut Record,
    config: &MemberConfig,
    settings: &ReplaceEtcdSettings,
) -> Result<(), Failure> {
    let dirs = Dirs::of(config);
    let kvorum = Unit::named(KVORUM);
    let converted = record.cluster;
    let is_unchanged = || converted.is_some_and(|cluster| is_as_converted(&dirs, cluster));
    let mut plan = Plan::default();
    let mut to_fence = None;
    let [from, to] = [&dirs.data, &record.data_dir].map(|dir| dir.display());
    if is_unchanged() {
        plan.steps.push(format!(
            "stop and disable {KVORUM}, which has never had a leader, so {to} is still current"
        ));
    } else {
        let tool = RestoreTool::find(record)?;
        let answer = match kvorum.is_running()? {
            true => Cluster::ask(config, settings).await?,
            false => Answer::None("it is stopped".to_owned()),
        };
        if let Answer::Quorum(cluster) = &answer {
            record.refuse_added(cluster.members.iter().map(|member| member.name.as_str()))?;
        }
        if let (true, Answer::Quorum(cluster)) = (plan.add_cluster(&answer, &BACK)?, answer) {
            to_fence = Some(cluster);
        }
        plan.steps.push(format!("stop and disable {KVORUM}"));
        plan.steps.push(format!(
            "restore the data of {from} into {to} with {tool}, and keep etcd's old data beside it"
        ));
    }
    plan.steps.push(format!("keep kvorum's data as {}", dirs.data.join(SET_ASIDE).display()));
    plan.steps.push(format!("enable and start {}", record.unit));
    plan.confirm(settings.is_confirmed)?;

    if let Some(cluster) = to_fence {
        outln!("fencing the kvorum cluster");
        cluster.fence().await?;
    }
    outln!("stopping and disabling {KVORUM}");
    kvorum.disable()?;
    let disk = RealDisk::new();
    let locks = dirs.lock(&disk).await?;
    // Only the log of a stopped member counts: a leader may have appeared since the plan.
    if !is_unchanged()
        && let Err(error) = export::to_etcd(&dirs, record)
    {
        drop(locks);
        kvorum.enable()?;
        return Err(format!(
            "{error}.\nkvorum was started again on its unchanged data. If the cluster has been fenced, `kvorumctl alarm disarm` lets \
             it accept writes again."
        )
        .into());
    }
    record.save(Stage::Restored)?;
    disk.rename(&dirs.member, &free_name(&disk, &dirs.data.join(SET_ASIDE))?)?;
    Ok(set_log_aside(&dirs)?)
}

/// True if the log is the one that the conversion wrote, without a leader's entry. The member has then acknowledged nothing that
/// etcd's own data lacks. A restored log has no such entry either, but it has newer data, and another cluster id.
fn is_as_converted(dirs: &Dirs, converted: ClusterId) -> bool {
    let identity = kvorum_wal::identity(&RealDisk::new(), &dirs.wal).ok().flatten();
    identity.is_some_and(|it| it.cluster == converted) && leftovers::is_log_just_created(&dirs.wal)
}

/// Moves a log with a directory of its own, which may be a mount point, into a subdirectory.
fn set_log_aside(dirs: &Dirs) -> std::io::Result<()> {
    let disk = RealDisk::new();
    let log = KnownFiles::find(&disk, &dirs.wal, kvorum_wal::FILE_PATTERNS)?;
    if log.files().is_empty() {
        return Ok(());
    }
    let aside = free_name(&disk, &dirs.wal.join(LOG_SET_ASIDE))?;
    disk.create_dir_all(&aside)?;
    log.files().iter().try_for_each(|file| disk.rename(&dirs.wal.join(file), &aside.join(file)))
}

/// Handles a host that runs etcd. Its cluster may still have the fence of a replacement that was abandoned.
async fn only_lift_fence(settings: &ReplaceEtcdSettings) -> Result<(), Failure> {
    let unit = Unit::named(&settings.unit);
    if Unit::named(KVORUM).is_running()? && !unit.is_running()? {
        return Err(format!(
            "{KVORUM} runs, but has not replaced an etcd on this host, so there is none to return to: {}",
            BACK.unfenced_advice
        )
        .into());
    }
    if !unit.is_running()? && unit.property("UnitFileState")? == "enabled" {
        // A run was interrupted between its last two steps.
        let step = format!("start {}, which kvorum does not replace any more", unit.name);
        Plan { steps: vec![step], notes: Vec::new() }.confirm(settings.is_confirmed)?;
        systemctl::reload()?;
        unit.enable()?;
        unit.await_start().await?;
    }
    let Some(cluster) = fenced_etcd(unit.name, settings).await? else {
        outln!("kvorum does not replace {} on this host.", unit.name);
        return Ok(());
    };
    let step = "lift the fence, so that the etcd cluster accepts writes again".to_owned();
    let note =
        "Run this command on each host that runs kvorum too: its data is outdated from then on."
            .to_owned();
    Plan { steps: vec![step], notes: vec![note] }.confirm(settings.is_confirmed)?;
    cluster.lift_fence().await?;
    outln!("Done: etcd accepts writes.");
    Ok(())
}

/// The etcd cluster of this host, if it has a quorum and the fence. With a quorum of etcd, no kvorum has had one since the fence.
async fn fenced_etcd(
    unit: &str,
    settings: &ReplaceEtcdSettings,
) -> Result<Option<Box<Cluster>>, Failure> {
    let Some(etcd) = EtcdService::find(Unit::named(unit))? else { return Ok(None) };
    match Cluster::ask(&etcd.settings.config, settings).await? {
        Answer::Quorum(cluster) => Ok(cluster.is_fenced().then_some(cluster)),
        Answer::None(reason) => {
            outln!(
                "etcd does not answer with a quorum ({reason}). If its cluster is fenced, run this command again once it does."
            );
            Ok(None)
        }
    }
}
