//! Metrics of clients, by their address.

use std::net::IpAddr;

use kvorum_metrics::{Counter, Family, Registry};

/// Maximum number of addresses that get their own series. All others share one.
const CLIENTS_MAX: usize = 256;

/// The requests of each client.
pub(crate) struct ClientMetrics {
    requests: Family<Counter>,
}

impl ClientMetrics {
    pub(super) fn new(registry: &mut Registry) -> ClientMetrics {
        let requests = registry.counters(
            "kvorum_client_requests_total",
            "Requests by address of the client, those over HTTP included",
            &["client"],
            CLIENTS_MAX,
        );
        ClientMetrics { requests }
    }

    /// The counter for a client's requests, for as long as its connection. `None` is a client on a Unix socket.
    pub(crate) fn requests_of(&self, address: Option<IpAddr>) -> Counter {
        match address {
            Some(address) => self.requests.with(&[&address.to_string()]),
            None => self.requests.with(&["unix"]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_from_one_address_share_a_counter() {
        let mut registry = Registry::new();
        let clients = ClientMetrics::new(&mut registry);
        for address in ["10.0.0.1", "2001:db8::1", "10.0.0.1"] {
            clients.requests_of(Some(address.parse().unwrap())).increment();
        }
        clients.requests_of(None).add(4);
        let mut page = String::new();
        registry.render(&mut page);
        for (client, count) in [("10.0.0.1", 2), ("2001:db8::1", 1), ("unix", 4)] {
            let line = format!("kvorum_client_requests_total{{client=\"{client}\"}} {count}\n");
            assert!(page.contains(&line), "{line}{page}");
        }
    }
}
