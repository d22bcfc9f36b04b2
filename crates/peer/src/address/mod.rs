//! The check that a member's certificate belongs to the address that it calls from.
//!
//! A host name belongs to an address if it resolves to it, or is one of its reverse names. Two resolvers are asked at
//! once, and the first match decides:
//!
//! | resolver | strength |
//! |---|---|
//! | DNS and `/etc/hosts`, as in etcd (feature `dns`) | returns all reverse names; looks names up in parallel, without a thread for each |
//! | the system's | also knows the names of mDNS and other name services, at which this member reaches its peers |

#[cfg(feature = "dns")]
mod dns;

use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::{Either, select};
use kvorum_tls::{CertificateDer, Refusal, check_address};
use tokio::time::timeout;

use crate::step_limits::StepLimits;

/// Time limit for all lookups of one check. It ends before the handshake's, so that the reason is logged.
const LOOKUP_TIME_MAX: Duration = Duration::from_millis(1500);
const _: () = assert!(LOOKUP_TIME_MAX.as_millis() < StepLimits::DEFAULT.handshake().as_millis());

/// Checks that a certificate belongs to the address `from`.
pub(crate) async fn check(certificate: &CertificateDer<'_>, from: IpAddr) -> Result<(), Refusal> {
    let from = from.to_canonical();
    #[cfg(feature = "dns")]
    let by_dns = dns::has_name_of(certificate, from);
    #[cfg(not(feature = "dns"))]
    let by_dns = std::future::ready(false);
    decide(check_address(certificate, from), by_dns, from).await
}

/// Waits for the first match. `by_system` is polled first: it needs no lookup if the certificate has the address itself.
async fn decide(
    by_system: impl Future<Output = Result<(), String>>,
    by_dns: impl Future<Output = bool>,
    from: IpAddr,
) -> Result<(), Refusal> {
    let either = async {
        match select(Box::pin(by_system), Box::pin(by_dns)).await {
            Either::Left((Ok(()), _)) | Either::Right((true, _)) => Ok(()),
            Either::Left((Err(reason), by_dns)) => by_dns.await.then_some(()).ok_or(reason),
            Either::Right((false, by_system)) => by_system.await,
        }
    };
    match timeout(LOOKUP_TIME_MAX, either).await {
        Ok(decided) => decided.map_err(Refusal::WrongName),
        Err(_) => Err(Refusal::Other(format!(
            "no name in its certificate was resolved to {from} within {LOOKUP_TIME_MAX:?}: check the names and DNS"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::net::Ipv4Addr;

    use super::*;

    /// The caller's address. It is not looked up.
    const FROM: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

    #[tokio::test]
    async fn either_resolver_admits_and_a_timeout_has_a_reason() {
        let (from, denied) = (FROM.into(), || ready(Err("another name".to_owned())));
        assert_eq!(decide(pending(), ready(true), from).await, Ok(()));
        assert_eq!(decide(denied(), ready(true), from).await, Ok(()));
        assert_eq!(decide(ready(Ok(())), pending(), from).await, Ok(()));
        let wrong = Refusal::WrongName("another name".to_owned());
        assert_eq!(decide(denied(), ready(false), from).await, Err(wrong));
        let late = decide(denied(), pending(), from).await.unwrap_err();
        assert!(late.is_worth_a_warning() && late.to_string().contains("DNS"), "{late}");
    }
}
