//! Settings of the client port.

use rustix::process::{Resource, getrlimit};

use crate::builder::Builder;
use crate::config::GatewayOptions;
use crate::embedding::{HostServices, Logs};
use crate::listen::ClientPortLimits;
use crate::memory::MemoryLimit;

/// The fewest and the most file descriptors that clients leave for the log, the store, peers and TLS handshakes.
const RESERVED_DESCRIPTORS_MIN: u64 = 56;
const RESERVED_DESCRIPTORS_MAX: u64 = 4096;

/// Settings of the threads that serve clients.
pub(crate) struct ClientThreads {
    pub(crate) count: usize,
    pub(crate) name: String,
    pub(crate) logs: Logs,
}

/// Settings for serving clients.
pub(crate) struct Serving {
    pub(crate) threads: ClientThreads,
    pub(crate) limits: ClientPortLimits,
    pub(crate) memory_limit: MemoryLimit,
    pub(crate) gateway: GatewayOptions,
    /// Services of the embedding program.
    pub(crate) host: HostServices,
}

impl Serving {
    /// Takes the settings from `builder`.
    pub(crate) fn of(builder: &Builder, memory_limit: MemoryLimit) -> Serving {
        let name = format!("{}client", builder.thread_name_prefix);
        Serving {
            threads: ClientThreads {
                count: builder.client_thread_count,
                name,
                logs: builder.logs.clone(),
            },
            limits: ClientPortLimits {
                connections_max: builder.connections_max.min(descriptors_for_clients()),
                max_concurrent_streams: builder.config.clients.limits.max_concurrent_streams,
                keep_alive: builder.config.network.keep_alive,
            },
            memory_limit,
            gateway: builder.config.gateway.clone(),
            host: builder.services.clone(),
        }
    }
}

/// The number of connections that the limit on open files allows. A quarter is reserved, within the bounds above.
fn descriptors_for_clients() -> usize {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).min(i32::MAX as u64);
    let reserved = (limit / 4).clamp(RESERVED_DESCRIPTORS_MIN, RESERVED_DESCRIPTORS_MAX);
    usize::try_from(limit.saturating_sub(reserved).max(1)).unwrap_or(usize::MAX)
}
