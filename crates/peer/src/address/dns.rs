//! Lookups of a certificate's names in DNS and `/etc/hosts`.

use std::future::ready;
use std::net::IpAddr;

use futures_util::{FutureExt, StreamExt, stream};
use hickory_resolver::config::LookupIpStrategy;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::RData;
use hickory_resolver::{ResolverBuilder, TokioResolver};
use kvorum_tls::{CertificateDer, HostNames};
use tokio::task::spawn_blocking;

/// Maximum number of lookups of one check that are in flight. Each takes a socket.
const LOOKUPS_MAX: usize = 64;

/// True if a name in the certificate belongs to the address `from`.
pub(super) async fn has_name_of(certificate: &CertificateDer<'_>, from: IpAddr) -> bool {
    let names = HostNames::of(certificate);
    if names.is_empty() {
        return false;
    }
    // Making a resolver reads the system's files.
    let Ok(Some(resolver)) = spawn_blocking(move || resolver(from)).await else { return false };
    belongs(&resolver, &names, from).await
}

/// Makes a resolver for one check, so that it has no stale answers: the name of a new member appears late. `None`: the
/// system has no DNS configuration.
fn resolver(from: IpAddr) -> Option<TokioResolver> {
    tuned(TokioResolver::builder_tokio().ok()?, from).build().ok()
}

/// Allows all lookups at once, and asks only for addresses of the caller's family.
fn tuned(
    mut builder: ResolverBuilder<TokioRuntimeProvider>,
    from: IpAddr,
) -> ResolverBuilder<TokioRuntimeProvider> {
    let options = builder.options_mut();
    options.max_active_requests = LOOKUPS_MAX;
    options.ip_strategy =
        if from.is_ipv4() { LookupIpStrategy::Ipv4Only } else { LookupIpStrategy::Ipv6Only };
    builder
}

/// True if one of the names belongs to the address. A lookup that hangs does not delay the others.
async fn belongs(resolver: &TokioResolver, names: &HostNames, from: IpAddr) -> bool {
    let reverse = async move {
        let Ok(found) = resolver.reverse_lookup(from).await else { return false };
        let hosts = found.answers().iter().filter_map(|record| match &record.data {
            RData::PTR(host) => Some(host.0.to_ascii()),
            _ => None,
        });
        // The library makes this name up for every loopback address.
        hosts.filter(|host| host != "localhost.").any(|host| names.covers(&host))
    };
    let mut lookups = vec![reverse.boxed()];
    for host in names.without_wildcards() {
        let found = resolver.lookup_ip(host);
        let has_address =
            found.map(move |found| found.is_ok_and(|all| all.iter().any(|ip| ip == from)));
        lookups.push(has_address.boxed());
    }
    stream::iter(lookups).buffer_unordered(LOOKUPS_MAX).any(ready).await
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::Duration;

    use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolverConfig};
    use hickory_resolver::proto::op::{Message, ResponseCode};
    use hickory_resolver::proto::rr::rdata::{A, PTR};
    use hickory_resolver::proto::rr::{Name, Record};
    use tokio::net::UdpSocket;

    use super::*;

    /// The caller's address. It is only looked up, at the test's own name server.
    const FROM: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

    /// The records of a name. `None`: the name server does not answer.
    fn records(name: &str) -> Option<Vec<RData>> {
        let pointer = |host| RData::PTR(PTR(Name::from_ascii(host).unwrap()));
        match name {
            "1.2.0.192.in-addr.arpa." => {
                Some(vec![pointer("first.clients.test."), pointer("second.peers.test.")])
            }
            "member.test." => Some(vec![RData::A(A(FROM))]),
            "other.test." => Some(vec![RData::A(A::new(192, 0, 2, 2))]),
            _ if name.starts_with("hangs") => None,
            _ => Some(Vec::new()),
        }
    }

    /// Starts a name server on the loopback interface, and returns a resolver that waits for it without end.
    async fn test_resolver() -> TokioResolver {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let mut connection = ConnectionConfig::udp();
        connection.port = socket.local_addr().unwrap().port();
        tokio::spawn(async move {
            let mut buffer = [0; 2048];
            while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
                let question = Message::from_vec(&buffer[..length]).unwrap();
                let query = &question.queries[0];
                let Some(records) = records(&query.name.to_ascii()) else { continue };
                let mut answer = Message::response(question.metadata.id, question.metadata.op_code);
                answer.add_query(query.clone());
                if records.is_empty() {
                    answer.metadata.response_code = ResponseCode::NXDomain;
                }
                for data in records {
                    answer.add_answer(Record::from_rdata(query.name.clone(), 60, data));
                }
                socket.send_to(&answer.to_vec().unwrap(), from).await.unwrap();
            }
        });
        let server = NameServerConfig::new(Ipv4Addr::LOCALHOST.into(), true, vec![connection]);
        let config = ResolverConfig::from_name_servers(vec![server]);
        let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        let mut builder = tuned(builder, FROM.into());
        builder.options_mut().timeout = Duration::from_secs(3600);
        builder.build().unwrap()
    }

    async fn belongs_to_caller(hosts: &[&str]) -> bool {
        let names = hosts.iter().map(|host| (*host).to_owned()).collect();
        belongs(&test_resolver().await, &HostNames::new(names), FROM.into()).await
    }

    #[tokio::test]
    async fn every_reverse_name_counts() {
        assert!(belongs_to_caller(&["*.peers.test"]).await);
        assert!(belongs_to_caller(&["second.peers.test"]).await);
        assert!(!belongs_to_caller(&["*.second.peers.test", "*.eers.test", "other.test"]).await);
    }

    #[tokio::test]
    async fn names_without_an_answer_do_not_delay_the_one_that_matches() {
        let hanging: Vec<String> = (0..54).map(|number| format!("hangs{number}.test")).collect();
        let hosts: Vec<&str> = hanging.iter().map(String::as_str).chain(["member.test"]).collect();
        assert!(belongs_to_caller(&hosts).await);
    }
}
