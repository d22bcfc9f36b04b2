//! The running cluster that is being replaced, an etcd or a kvorum: its facts, and its fence.

use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::{join_all, select_ok};
use kvorum_client::{Client, Config, Credentials, Error, EtcdError, TlsConfig};
use kvorum_policy::migration::host::{Facts, HOST_FENCE};
use kvorum_proto::api::etcdserverpb as pb;

use super::Failure;
use super::settings::ReplaceEtcdSettings;
use crate::config::{Address, MemberConfig, ServerUrl};

/// The time limit of each call. A member without a quorum lets calls wait.
const CALL_TIME_MAX: Duration = Duration::from_secs(7);

/// The cluster of this host's member, which has answered with a quorum.
pub(super) struct Cluster {
    pub(super) facts: Facts,
    pub(super) members: Vec<pb::Member>,
    local: Client,
    /// A client for each member that has answered, with its name.
    responsive: Vec<(String, Client)>,
}

/// The result of asking this host's member.
pub(super) enum Answer {
    Quorum(Box<Cluster>),
    /// The member or its quorum is down, for this reason. Only its disk has facts.
    None(String),
}

impl Cluster {
    /// Asks the member with these settings, and then all others. Fails if the member wants other credentials.
    pub(super) async fn ask(
        config: &MemberConfig,
        settings: &ReplaceEtcdSettings,
    ) -> Result<Answer, Failure> {
        let tls = tls_config(config, settings);
        // These are the addresses on which this host's own member listens. Its certificate need not name them.
        let local_tls = TlsConfig { skip_verification: true, ..tls.clone() };
        let urls = config.network.listen_client_urls.iter();
        let locals = urls.map(|url| connect(&own_address(url), &local_tls, settings));
        let locals = locals.collect::<Result<Vec<Client>, Error>>()?;
        let asking = locals.iter().map(|local| {
            Box::pin(async move {
                // The list of alarms passes through the log, so it takes a quorum, and the member has applied all before it.
                let alarms = corrupt_alarms(local).await?;
                let listed = local.member_list(false).await?;
                Ok::<_, Error>((local.clone(), alarms, listed))
            })
        });
        let (local, alarms, listed) = match select_ok(asking).await {
            Ok((answered, _)) => answered,
            Err(error) if needs_credentials(&error) => {
                return Err(format!("{error}: name a user with the role root in --user").into());
            }
            Err(_) if let Some(error) = locals.iter().find_map(certificate_error) => {
                return Err(format!(
                    "this host's member refuses the connection ({error}): name a client certificate in --cert and --key"
                )
                .into());
            }
            Err(error) => return Ok(Answer::None(error.to_string())),
        };
        let header = listed.header.unwrap_or_default();
        let finding =
            listed.members.iter().map(async |member| match member.id == header.member_id {
                true => Some(local.clone()),
                false => find(member, header.cluster_id, &tls, settings).await,
            });
        let mut responsive = Vec::new();
        let mut unresponsive = Vec::new();
        for (member, client) in listed.members.iter().zip(join_all(finding).await) {
            match client {
                Some(client) => responsive.push((name_of(member), client)),
                None => unresponsive.push(name_of(member)),
            }
        }
        let facts = Facts {
            member_count: listed.members.len(),
            learners: listed.members.iter().filter(|it| it.is_learner).map(name_of).collect(),
            alarms,
            unresponsive: Some(unresponsive),
        };
        Ok(Answer::Quorum(Box::new(Cluster { facts, members: listed.members, local, responsive })))
    }

    /// Makes the cluster refuse writes, and waits until each member has the fence. Once hosts are stopped, a member that lacks it
    /// has no leader to get it from.
    pub(super) async fn fence(&self) -> Result<(), Failure> {
        let raised = self.local.alarm_raise(fence()).await;
        raised
            .map_err(|error| format!("cannot raise the fence: {error}. Run this command again"))?;
        let confirming = self.responsive.iter().map(async |(name, client)| {
            // Not lifted again: another host may have seen the fence, and be converting.
            if !corrupt_alarms(client).await.is_ok_and(|alarms| alarms.contains(&HOST_FENCE)) {
                outln!("Warning: {name} has not confirmed the fence. The command on its host will check its disk.");
            }
        });
        join_all(confirming).await;
        Ok(())
    }

    pub(super) fn is_fenced(&self) -> bool {
        self.facts.alarms.contains(&HOST_FENCE)
    }

    /// Lets the cluster accept writes again.
    pub(super) async fn lift_fence(&self) -> Result<(), Failure> {
        let lifted = self.local.alarm_disarm(fence()).await;
        lifted.map(drop).map_err(|error| {
            format!("cannot lift the fence: {error}. Run this command again").into()
        })
    }

    pub(super) fn member_names(&self) -> String {
        let mut names: Vec<String> = self.members.iter().map(name_of).collect();
        names.sort();
        names.join(", ")
    }
}

/// A client for another member. A host that has been converted answers with the same member id, so the cluster id counts too.
async fn find(
    member: &pb::Member,
    cluster_id: u64,
    tls: &TlsConfig,
    settings: &ReplaceEtcdSettings,
) -> Option<Client> {
    let given = settings.endpoints.iter().map(ServerUrl::as_str);
    let asking = member.client_ur_ls.iter().map(String::as_str).chain(given).map(async |url| {
        let client = connect(url, tls, settings).ok()?;
        let header = client.status().await.ok()?.header?;
        ((header.cluster_id, header.member_id) == (cluster_id, member.id)).then_some(client)
    });
    join_all(asking).await.into_iter().flatten().next()
}

fn connect(url: &str, tls: &TlsConfig, settings: &ReplaceEtcdSettings) -> Result<Client, Error> {
    let user = settings.user.clone();
    let credentials = user.map(|user| Credentials { user: user.name, password: user.password });
    let config = Config { credentials, request_timeout: CALL_TIME_MAX, ..Config::new([url]) };
    match url.starts_with("https:") || url.starts_with("unixs:") {
        true => Client::with_tls(config, tls.clone()),
        false => Client::new(config),
    }
}

/// The certificates of the flags, or else those of the member.
fn tls_config(config: &MemberConfig, settings: &ReplaceEtcdSettings) -> TlsConfig {
    let port = &config.security.clients;
    let own = port.tls.clone().unwrap_or_default();
    let own_pair = own.client_certificate.or(own.certificate);
    TlsConfig {
        ca_file: settings.ca_file.clone().or(own.trusted_ca),
        // Certificates of --auto-tls have no CA.
        skip_verification: port.auto && own_pair.is_none(),
        certificate: settings.certificate.clone().or(own_pair.map(|it| (it.certificate, it.key))),
        ..TlsConfig::default()
    }
}

/// The URL at which this host reaches a member that listens on `url`.
fn own_address(url: &ServerUrl) -> String {
    let is_any =
        |host: &str| host.is_empty() || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    match url.address() {
        Address::Tcp { host, port } if is_any(host) => {
            format!("{}://127.0.0.1:{port}", if url.is_tls() { "https" } else { "http" })
        }
        _ => url.to_string(),
    }
}

async fn corrupt_alarms(client: &Client) -> Result<Vec<u64>, Error> {
    let alarms = client.alarm_list().await?.alarms.into_iter();
    Ok(alarms.filter(|it| it.alarm() == pb::AlarmType::Corrupt).map(|it| it.member_id).collect())
}

/// A member that refuses this command's certificate may well have a quorum, so the refusal must not count as a lost quorum.
fn certificate_error(client: &Client) -> Option<String> {
    let mut errors = client.unreachable_endpoints().into_iter().map(|(_, error)| error);
    errors.find(|error| error.to_lowercase().contains("certificate"))
}

fn needs_credentials(error: &Error) -> bool {
    matches!(
        error.etcd(),
        Some(EtcdError::UserEmpty | EtcdError::PermissionDenied | EtcdError::AuthFailed)
    )
}

fn fence() -> pb::AlarmMember {
    pb::AlarmMember { member_id: HOST_FENCE, alarm: pb::AlarmType::Corrupt.into() }
}

/// The name, or the id of a member that has never started.
fn name_of(member: &pb::Member) -> String {
    if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() }
}
