//! Discovery of a new cluster's members: the SRV records of `--discovery-srv`.
//!
//! ```text
//! _etcd-server-ssl._tcp.example.org  SRV 0 0 2380 a.example.org.  -->  a=https://a.example.org:2380
//! _etcd-server._tcp.example.org      SRV 0 0 2380 b.example.org.  -->  0=http://b.example.org:2380
//! ```
//!
//! A member finds itself by the addresses that it advertises, and gets its name. The names of the others do not matter:
//! ids are made from URLs, and members tell each other their names later.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use hickory_resolver::TokioResolver;
use hickory_resolver::proto::rr::RData;
use kvorum_disk::Disk;
use tokio::time::timeout;
use tracing::{debug, info};

use super::spec::MemberSpec;
use crate::config::{Address, ConfigError, InitialCluster, ServerUrl, SrvDiscovery, no_members};
use crate::storage::dirs::Dirs;

/// Time limit for all answers of a member that has a log already, and hardly needs them.
const RESTART_TIME_MAX: Duration = Duration::from_secs(2);

/// The services, with the schemes of their URLs.
const SERVICES: [(&str, &str); 2] = [("etcd-server-ssl", "https"), ("etcd-server", "http")];

/// Fills in the initial members, if they are to be discovered.
///
/// They matter to a member whose log is missing or unused. Any other starts without them.
pub(crate) async fn discover(
    spec: &mut MemberSpec,
    disk: &dyn Disk,
    dirs: &Dirs,
) -> Result<(), ConfigError> {
    let Some(discovery) = &spec.config.bootstrap.discovery else { return Ok(()) };
    let config = &spec.config;
    let finding = async {
        let resolver = TokioResolver::builder_tokio().and_then(|resolver| resolver.build());
        let resolver = resolver.map_err(|error| error.to_string())?;
        find(&resolver, discovery, &config.name, &config.network.initial_advertise_peer_urls).await
    };
    let has_log = kvorum_wal::is_unused(disk, &dirs.wal).is_ok_and(|is_unused| !is_unused);
    let found = match has_log {
        false => finding.await,
        true => timeout(RESTART_TIME_MAX, finding).await.unwrap_or(Err("no answer".to_owned())),
    };
    match found {
        Ok(members) => {
            info!(%members, "found the initial members in DNS");
            spec.config.bootstrap.initial_cluster = members;
            Ok(())
        }
        Err(reasons) if has_log => {
            debug!(reasons, "no initial members found in DNS, and none are needed");
            Ok(())
        }
        Err(reasons) => Err(no_members(&discovery.domain, reasons)),
    }
}

/// Asks for the records of both services. Fails with all reasons if they name no member, or not this one.
async fn find(
    resolver: &TokioResolver,
    discovery: &SrvDiscovery,
    name: &str,
    advertised: &[ServerUrl],
) -> Result<InitialCluster, String> {
    let mut own = Vec::new();
    for url in advertised {
        if let Address::Tcp { host, port } = url.address() {
            let addresses = addresses(resolver, host, *port).await?;
            own.push((url, addresses));
        }
    }
    let mut members = Vec::new();
    // A failed lookup is reported only if this member is not found.
    let mut reasons = Vec::new();
    let mut others = 0..;
    for (service, scheme) in SERVICES {
        let suffix = if discovery.name.is_empty() { "" } else { "-" };
        let record = format!("_{service}{suffix}{}._tcp.{}", discovery.name, discovery.domain);
        let targets = match targets(resolver, &record).await {
            Ok(targets) => targets,
            Err(reason) => {
                reasons.push(reason);
                continue;
            }
        };
        for (host, port) in targets {
            let url = format!("{scheme}://{host}:{port}");
            match addresses(resolver, &host, port).await {
                Err(reason) => reasons.push(reason),
                // Matched by resolved address, since a record may name this host differently from its advertised URL.
                Ok(found) => match own.iter().find(|(_, own)| !own.is_disjoint(&found)) {
                    None => members.push(format!("{}={url}", others.next().unwrap_or(0))),
                    Some((own, _)) if own.as_str().starts_with(&format!("{scheme}:")) => {
                        members.push(format!("{name}={url}"));
                    }
                    Some((own, _)) => {
                        reasons
                            .push(format!("{record} has {url}, but this member advertises {own}"));
                    }
                },
            }
        }
    }
    let cluster = members.join(",").parse::<InitialCluster>();
    match cluster.map_err(|error| error.to_string())? {
        found if found.urls_of(name).is_some() => Ok(found),
        found => {
            let advertised: Vec<_> = advertised.iter().map(ServerUrl::as_str).collect();
            reasons.push(format!("no record for {} among \"{found}\"", advertised.join(",")));
            Err(reasons.join("; "))
        }
    }
}

/// Hosts and ports of the SRV records of a name, in the same order on every member.
async fn targets(
    resolver: &TokioResolver,
    record: &str,
) -> Result<BTreeSet<(String, u16)>, String> {
    // The resolver tries its search domains too, unless the name ends with a dot.
    let found = resolver.srv_lookup(record).await.map_err(|error| format!("{record}: {error}"))?;
    let targets = found.answers().iter().filter_map(|answer| match &answer.data {
        RData::SRV(srv) => {
            let host = srv.target.to_string().to_ascii_lowercase();
            Some((host.trim_end_matches('.').to_owned(), srv.port))
        }
        _ => None,
    });
    Ok(targets.collect())
}

async fn addresses(
    resolver: &TokioResolver,
    host: &str,
    port: u16,
) -> Result<BTreeSet<SocketAddr>, String> {
    let found = resolver.lookup_ip(host).await.map_err(|error| format!("{host}: {error}"))?;
    Ok(found.iter().map(|ip| SocketAddr::new(ip, port)).collect())
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use hickory_resolver::config::{
        ConnectionConfig, NameServerConfig, ResolverConfig, ResolverOpts,
    };
    use hickory_resolver::net::runtime::TokioRuntimeProvider;
    use hickory_resolver::proto::op::{Message, ResponseCode};
    use hickory_resolver::proto::rr::rdata::{A, SRV};
    use hickory_resolver::proto::rr::{Name, Record, RecordType};
    use tokio::net::UdpSocket;

    use super::*;

    /// The zone of the tests: name, record.
    fn zone() -> Vec<(&'static str, RData)> {
        let srv = |port, host| RData::SRV(SRV::new(0, 0, port, Name::from_ascii(host).unwrap()));
        let ip = |last| RData::A(A(Ipv4Addr::new(127, 0, 0, last)));
        vec![
            ("_etcd-server._tcp.example.org.", srv(2380, "A.example.org.")),
            ("_etcd-server._tcp.example.org.", srv(2380, "b.example.org.")),
            ("_etcd-server-x._tcp.example.org.", srv(1, "a.example.org.")),
            ("_etcd-server-ssl-x._tcp.example.org.", srv(2, "b.example.org.")),
            ("a.example.org.", ip(1)),
            ("b.example.org.", ip(2)),
        ]
    }

    /// Starts a DNS server on a free port of the loopback interface, and returns a resolver that asks it.
    async fn resolver() -> TokioResolver {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let port = socket.local_addr().unwrap().port();
        tokio::spawn(async move {
            let mut buffer = [0; 2048];
            while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
                let answer = answer(&Message::from_vec(&buffer[..length]).unwrap());
                socket.send_to(&answer.to_vec().unwrap(), from).await.unwrap();
            }
        });
        let mut connection = ConnectionConfig::udp();
        connection.port = port;
        let server = NameServerConfig::new(IpAddr::V4(Ipv4Addr::LOCALHOST), true, vec![connection]);
        let mut config = ResolverConfig::from_name_servers(vec![server]);
        config.add_search(Name::from_ascii("org.").unwrap());
        let mut options = ResolverOpts::default();
        options.timeout = Duration::from_secs(30);
        TokioResolver::builder_with_config(config, TokioRuntimeProvider::default())
            .with_options(options)
            .build()
            .unwrap()
    }

    fn answer(question: &Message) -> Message {
        let mut answer = Message::response(question.metadata.id, question.metadata.op_code);
        for query in &question.queries {
            answer.add_query(query.clone());
            let asked = query.name.to_string().to_ascii_lowercase();
            let of_name: Vec<_> = zone().into_iter().filter(|(name, _)| *name == asked).collect();
            if of_name.is_empty() {
                answer.metadata.response_code = ResponseCode::NXDomain;
            }
            let fits = |data: &RData| match data {
                RData::SRV(_) => query.query_type == RecordType::SRV,
                _ => query.query_type == RecordType::A,
            };
            for (_, data) in of_name.into_iter().filter(|(_, data)| fits(data)) {
                answer.add_answer(Record::from_rdata(query.name.clone(), 60, data));
            }
        }
        answer
    }

    async fn found(discovery: &SrvDiscovery, advertised: &str) -> Result<String, String> {
        let urls: [ServerUrl; 1] = [advertised.parse().unwrap()];
        let found = find(&resolver().await, discovery, "own", &urls).await;
        found.map(|members| members.to_string())
    }

    #[tokio::test]
    async fn members_are_found_and_this_one_gets_its_name() {
        let discovery = SrvDiscovery::new("example.org");
        let expected = "0=http://a.example.org:2380,own=http://b.example.org:2380";
        assert_eq!(found(&discovery, "http://127.0.0.2:2380").await.unwrap(), expected);
        let expected = "0=http://b.example.org:2380,own=http://a.example.org:2380";
        assert_eq!(found(&discovery, "http://a.example.org:2380").await.unwrap(), expected);
    }

    #[tokio::test]
    async fn a_domain_is_completed_by_the_search_domains_unless_it_ends_with_a_dot() {
        let own = "http://127.0.0.2:2380";
        let expected = "0=http://a.example.org:2380,own=http://b.example.org:2380";
        assert_eq!(found(&SrvDiscovery::new("example"), own).await.unwrap(), expected);
        found(&SrvDiscovery::new("example."), own).await.unwrap_err();
    }

    #[tokio::test]
    async fn a_suffix_chooses_other_records_and_both_services_are_asked() {
        let mut discovery = SrvDiscovery::new("example.org");
        discovery.name = "x".to_owned();
        let expected = "0=https://b.example.org:2,own=http://a.example.org:1";
        assert_eq!(found(&discovery, "http://127.0.0.1:1").await.unwrap(), expected);
        let refusal = found(&discovery, "https://127.0.0.1:1").await.unwrap_err();
        assert!(refusal.contains("but this member advertises https://127.0.0.1:1"), "{refusal}");
    }

    #[tokio::test]
    async fn a_member_without_a_record_is_refused() {
        let refusal = found(&SrvDiscovery::new("example.org"), "http://127.0.0.3:2380").await;
        let refusal = refusal.unwrap_err();
        assert!(
            refusal.contains("no record for http://127.0.0.3:2380 among \"0=http://a."),
            "{refusal}"
        );
        let refusal = found(&SrvDiscovery::new("example.com"), "http://127.0.0.1:2380").await;
        let refusal = refusal.unwrap_err();
        assert!(refusal.contains("_etcd-server._tcp.example.com: "), "{refusal}");
    }
}
