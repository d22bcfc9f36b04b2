//! The keys of a prefix at one revision, in order: from the cluster, or from a backup.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufRead, BufReader, Lines};
use std::process::{Child, ChildStdout, Stdio};
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::ArgMatches;
use jiff::Timestamp;
use kvorum_client::api::etcdserverpb::RangeRequest;
use kvorum_client::api::mvccpb::KeyValue;
use kvorum_client::{
    Client, Error, EtcdError, Pages, SnapshotBase, SnapshotBaseError, prefix_request, times,
};
use tonic::Code;

use crate::failure::{Failure, Result};
use crate::flags::Flags;
use crate::program;

const PAGE_KEYS: usize = 200;

/// The advice if the earlier keys are compacted.
const USE_BACKUP: &str = "repeat the command with --from and a backup or its location";

#[derive(Clone, Copy)]
pub enum When {
    Revision(i64),
    Time(Timestamp),
}

pub struct Listing {
    pub revision: i64,
    ready: VecDeque<KeyValue>,
    rest: Option<Rest>,
}

enum Rest {
    /// `advice` says what to do if the revision of the pages is compacted.
    Pages {
        pages: Box<Pages>,
        advice: &'static str,
    },
    Dump(Dump),
}

/// A running `kvorum snapshot dump`, which knows the formats of backups. Its errors go to standard error.
struct Dump {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Listing {
    /// Lists the keys at the current revision. If that is compacted before the end, the error has `advice`.
    pub async fn of_present(
        client: &Client,
        prefix: Bytes,
        advice: &'static str,
    ) -> Result<Listing> {
        let counting = RangeRequest { count_only: true, ..prefix_request(prefix.clone()) };
        let revision = client.range(counting).await?.header.unwrap_or_default().revision;
        Ok(Listing::of_revision(client, prefix, revision, advice))
    }

    pub async fn of_history(client: &Client, prefix: Bytes, when: When) -> Result<Listing> {
        let revision = match when {
            When::Revision(revision) => revision,
            When::Time(time) => {
                let since_epoch = Duration::from_secs(times::unix_seconds(time));
                let found = client.revision_at(UNIX_EPOCH + since_epoch).await;
                let revision = found.map_err(|error| explained(error, USE_BACKUP))?;
                times::check_revision(revision).map_err(Failure::error)?
            }
        };
        let mut listing = Listing::of_revision(client, prefix, revision, USE_BACKUP);
        // The first page is read now, so that the need for a backup is the first error.
        listing.peek().await?;
        Ok(listing)
    }

    fn of_revision(client: &Client, prefix: Bytes, revision: i64, advice: &'static str) -> Listing {
        let pages = client.pages(RangeRequest { revision, ..prefix_request(prefix) }, PAGE_KEYS);
        let rest = Rest::Pages { pages: Box::new(pages), advice };
        Listing { revision, ready: VecDeque::new(), rest: Some(rest) }
    }

    pub fn of_backup(
        source: &str,
        own_cluster: &str,
        prefix: &OsStr,
        when: When,
        matches: &ArgMatches,
    ) -> Result<Listing> {
        let mut command = program::server();
        command.args(["snapshot", "dump", source, "--prefix"]).arg(prefix).stdout(Stdio::piped());
        match when {
            When::Revision(revision) => command.arg(format!("--to-revision={revision}")),
            When::Time(time) => command.arg(format!("--to-time={}", times::format(time))),
        };
        // A later one overrides this.
        command.arg(format!("--backup-cluster={own_cluster}"));
        let given = ["backup-identity", "backup-cluster"]
            .into_iter()
            .filter(|flag| !matches.text(flag).is_empty());
        command.args(given.map(|flag| format!("--{flag}={}", matches.text(flag))));
        command.args(
            matches.is_on("backup-instance-credentials").then_some("--backup-instance-credentials"),
        );
        let mut child = command.spawn().map_err(|error| program::not_started(&error))?;
        let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        let mut dump = Dump { child, lines };
        let revision = dump
            .line()?
            .and_then(|line| line.strip_prefix("revision ")?.parse().ok())
            .ok_or_else(unreadable)?;
        Ok(Listing { revision, ready: VecDeque::new(), rest: Some(Rest::Dump(dump)) })
    }

    async fn peek(&mut self) -> Result<Option<&Bytes>> {
        while let Some(rest) = self.rest.as_mut().filter(|_| self.ready.is_empty()) {
            let more = match rest {
                Rest::Pages { pages, advice } => {
                    let page = pages.next().await.transpose();
                    page.map_err(|error| explained(error, advice))?.map(|page| page.kvs)
                }
                Rest::Dump(dump) => dump
                    .line()?
                    .map(|line| parse(&line).ok_or_else(unreadable))
                    .transpose()?
                    .map(|it| vec![it]),
            };
            match more {
                Some(more) => self.ready.extend(more),
                None => self.rest = None,
            }
        }
        Ok(self.ready.front().map(|first| &first.key))
    }
}

/// The next key, as each of two listings has it.
pub async fn next_pair(
    one: &mut Listing,
    other: &mut Listing,
) -> Result<Option<(Option<KeyValue>, Option<KeyValue>)>> {
    let order = match (one.peek().await?, other.peek().await?) {
        (None, None) => return Ok(None),
        (Some(one), Some(other)) => one.cmp(other),
        (Some(_), None) => Ordering::Less,
        (None, Some(_)) => Ordering::Greater,
    };
    Ok(Some((
        one.ready.pop_front_if(|_| order.is_le()),
        other.ready.pop_front_if(|_| order.is_ge()),
    )))
}

impl Dump {
    /// The end counts only after a success: otherwise the missing keys would look newer.
    fn line(&mut self) -> Result<Option<String>> {
        match self.lines.next() {
            Some(line) => line.map(Some).map_err(|_| unreadable()),
            None if self.child.wait().is_ok_and(|status| status.success()) => Ok(None),
            None => Err(unreadable()),
        }
    }
}

impl Drop for Dump {
    fn drop(&mut self) {
        // It has ended already, unless the undo has failed.
        drop(self.child.kill().and_then(|()| self.child.wait()));
    }
}

fn parse(line: &str) -> Option<KeyValue> {
    let [key, value, lease] = line.split(' ').collect::<Vec<_>>().try_into().ok()?;
    let decode = |text| STANDARD.decode(text).ok().map(Bytes::from);
    Some(KeyValue {
        key: decode(key)?,
        value: decode(value)?,
        lease: lease.parse().ok()?,
        ..KeyValue::default()
    })
}

fn unreadable() -> Failure {
    Failure::error("cannot read the keys of the backup")
}

/// Converts an error, and adds `advice` if a revision is compacted.
pub fn explained(error: Error, advice: &str) -> Failure {
    match error.etcd() {
        Some(EtcdError::Compacted) => Failure::error(format!("{error}: {advice}")),
        _ => error.into(),
    }
}

/// The name of the cluster in a location. After `--force-new-cluster` its id has several timelines, and only root can
/// ask which is the present one.
pub async fn own_cluster(client: &Client, location: &str) -> Result<String> {
    let id = client.status().await?.header.unwrap_or_default().cluster_id;
    let backups = client.backup_status().await.unwrap_or_default();
    let is_own = backups.url.trim_end_matches('/') == location.trim_end_matches('/');
    Ok(if is_own && !backups.folder.is_empty() { backups.folder } else { format!("{id:x}") })
}

/// The warning about a file that is not known to be of this cluster or of an ancestor. None also for a location, and for a
/// file that cannot be read: `kvorum snapshot dump` reports that.
pub async fn warning_about(client: &Client, path: &str) -> Result<Option<String>> {
    const UNNAMED: &str = "does not say which cluster it is from";
    let read = File::open(path).map_err(Into::into).and_then(|mut it| SnapshotBase::read(&mut it));
    let reason = match read {
        Ok(backup) => match client.check_ancestry(&backup).await {
            Ok(answer) if answer.is_own => return Ok(None),
            Ok(answer) if answer.cluster_id == 0 => UNNAMED.to_owned(),
            Ok(answer) => format!(
                "is a backup of cluster {:x}, whose history this cluster does not continue",
                answer.cluster_id
            ),
            Err(error) if error.code() == Code::Unimplemented => {
                "cannot be checked by this server".to_owned()
            }
            Err(error) => return Err(error.into()),
        },
        Err(SnapshotBaseError::EtcdFormat) => UNNAMED.to_owned(),
        Err(_) => return Ok(None),
    };
    Ok(Some(format!("Warning: {path} {reason}: make sure that its keys belong here")))
}
