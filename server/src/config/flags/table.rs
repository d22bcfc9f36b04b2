//! All flags: those of kvorum, and those that only etcd has.

use std::time::Duration;

use super::ignored::{self, Arity};
use super::protection::{Protection, Scope, Stricter};

/// The name of the flag that chooses the defaults for a kind of machine.
pub(crate) const PROFILE: &str = "profile";

/// A flag that kvorum has.
#[derive(Debug)]
pub(crate) struct Flag {
    pub name: &'static str,
    pub kind: Kind,
    pub group: Group,
    /// The default, as it would be written on the command line; shown by `--help`.
    pub default: &'static str,
    pub help: &'static str,
    /// `None`: ignoring the flag leaves no data unprotected.
    pub protection: Option<Protection>,
}

/// The type of a flag's value. Two values of one flag are equal if they parse to the same value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Kind {
    Text,
    Number,
    /// A number of bytes, or a size with a unit: `2Gi`, `500MB`.
    Size,
    /// A duration: `100ms`, `1h30m`, `7d`.
    Time,
    /// A duration, or a plain number of this unit.
    TimeIn(Duration),
    /// A comma-separated list of URLs.
    Urls,
    Switch,
}

/// The headings of `--help`, in order.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Group {
    Member,
    Clustering,
    Limits,
    Watches,
    Leases,
    Compaction,
    Checks,
    Backups,
    Memory,
    Security,
    Monitoring,
    Logging,
    Unsafe,
    Other,
}

impl Flag {
    const fn new(
        group: Group,
        kind: Kind,
        name: &'static str,
        default: &'static str,
        help: &'static str,
    ) -> Flag {
        Flag { name, kind, group, default, help, protection: None }
    }

    const fn protects(self, stricter: Stricter, scope: Scope) -> Flag {
        Flag { protection: Some(Protection { stricter, scope }), ..self }
    }
}

use Group::{
    Backups, Checks, Clustering, Compaction, Leases, Limits, Logging, Member, Memory, Monitoring,
    Other, Security, Unsafe, Watches,
};
use Kind::{Number, Size, Switch, Text, Time, TimeIn, Urls};
use Scope::{Always, AnyTls, ClientTls, PeerTls, UncheckedPeers};
use Stricter::{Higher, Https, Lower, NoLogins, Off, Set};

const MILLISECONDS: Duration = Duration::from_millis(1);
const SECONDS: Duration = Duration::from_secs(1);
const DAYS: Duration = Duration::from_secs(24 * 60 * 60);

pub(crate) const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// The directory in which a pod has its credentials.
pub(crate) const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
pub(crate) const DEFAULT_CLIENT_URL: &str = "http://localhost:2379";

/// Interval between two checkpoints of a lease's remaining TTL. In etcd only an embedding program can set it.
pub(crate) const LEASE_CHECKPOINT: &str = "lease-checkpoint-interval";

#[rustfmt::skip]
pub(crate) static FLAGS: &[Flag] = &[
    Flag::new(Member, Text, "name", "default", "Human-readable name of this member."),
    Flag::new(Member, Text, "config-file", "", "Path to a configuration file in YAML. All other flags and variables that etcd has too are then ignored."),
    Flag::new(Member, Text, "data-dir", "${name}.kvorum", "Path to the data directory."),
    Flag::new(Member, Text, PROFILE, "standard", "Sizes of caches, threads and log segments: 'standard', or 'small' for a board with 512 MB of memory and an SD card. Flags for single sizes win; not in etcd."),
    Flag::new(Member, Switch, "busy-poll", "false", "Keep up to two threads awake while a client sends one write right after the other: less latency for more CPU time; not in etcd."),
    Flag::new(Member, Text, "wal-dir", "", "Path to the directory of the write-ahead log; empty: inside the data directory."),
    Flag::new(Member, Switch, "import-etcd-data", "false", "Convert the data directory if it is that of an etcd, and keep the original in it as member.etcd; not in etcd."),
    Flag::new(Member, Switch, "allow-volatile-data", "false", "Accept a data directory that does not last, as on tmpfs or outside of a container's volumes; not in etcd."),
    Flag::new(Member, Text, "packaging", "", "Set by the container image ('image') and the Debian unit ('debian'), to find the data and the settings of the etcd that they replace; not in etcd."),
    Flag::new(Member, Urls, "listen-client-urls", DEFAULT_CLIENT_URL, "URLs to listen on for client traffic.").protects(Https, Always),
    Flag::new(Member, Urls, "listen-client-http-urls", "", "URLs to listen on for HTTP alone; --listen-client-urls then serves gRPC alone.").protects(Https, Always),
    Flag::new(Member, Switch, "enable-grpc-gateway", "true", "Serve etcd's API as JSON, below /v3/."),
    Flag::new(Member, Urls, "listen-peer-urls", DEFAULT_PEER_URL, "URLs to listen on for peer traffic.").protects(Https, Always),
    Flag::new(Member, TimeIn(MILLISECONDS), "heartbeat-interval", "100", "Time in milliseconds between two heartbeats of the leader."),
    Flag::new(Member, TimeIn(MILLISECONDS), "election-timeout", "1000", "Time in milliseconds without a leader until an election starts; at least 5 heartbeats, at most 50000."),
    Flag::new(Member, Number, "snapshot-catchup-entries", "5000", "Number of log entries to keep for followers that fell behind."),
    Flag::new(Member, Number, "experimental-snapshot-catchup-entries", "5000", "Name of --snapshot-catchup-entries in etcd 3.5."),
    Flag::new(Member, Switch, "socket-reuse-port", "false", "Share listening ports with other processes that do so too."),
    Flag::new(Member, Switch, "memory-mlock", "false", "Keep the memory of the process out of swap."),
    Flag::new(Member, Switch, "experimental-memory-mlock", "false", "Name of --memory-mlock in etcd 3.5."),
    Flag::new(Member, Text, "feature-gates", "", "Switches of etcd 3.6 and later, as Name=true,Name=false: InitialCorruptCheck, CompactHashCheck and SetMemberLocalAddr have an effect."),
    Flag::new(Clustering, Urls, "advertise-client-urls", DEFAULT_CLIENT_URL, "Client URLs to advertise to the cluster; must be set when --listen-client-urls is."),
    Flag::new(Clustering, Urls, "initial-advertise-peer-urls", DEFAULT_PEER_URL, "Peer URLs to advertise to the other members."),
    Flag::new(Clustering, Text, "initial-cluster", "${name}=${initial-advertise-peer-urls}", "Initial members of the cluster, as name=url,name=url."),
    Flag::new(Clustering, Text, "initial-cluster-state", "new", "'new' to bootstrap a cluster, 'existing' to join one that this member was added to. With --autopilot, 'existing' forbids an empty cluster."),
    Flag::new(Clustering, Text, "initial-cluster-token", "etcd-cluster", "Token that distinguishes clusters with the same addresses."),
    Flag::new(Clustering, Text, "discovery-srv", "", "Domain whose SRV records name the initial members, instead of --initial-cluster."),
    Flag::new(Clustering, Text, "discovery-srv-name", "", "Suffix of the service in those records: etcd-server-NAME."),
    Flag::new(Member, Size, "peer-append-compression-bytes", "0", "Compress log entries of at least this many bytes when sending them to followers; 0: never; not in etcd."),
    Flag::new(Clustering, Switch, "strict-reconfig-check", "true", "Reject membership changes that could cost the cluster its quorum."),
    Flag::new(Clustering, Number, "max-learners", "1", "Maximum number of learners in the cluster."),
    Flag::new(Clustering, Number, "experimental-max-learners", "1", "Name of --max-learners in etcd 3.5."),
    Flag::new(Clustering, Switch, "auto-promote", "false", "Promote learners to voters once they have caught up; not in etcd."),
    Flag::new(Clustering, Switch, "autopilot", "false", "Join, replace, promote and remove members automatically; not in etcd."),
    Flag::new(Clustering, Text, "autopilot-secret-file", "", "File with a secret that all members share, as proof for joining without a peer certificate.").protects(Set, Always),
    Flag::new(Clustering, Number, "autopilot-voters", "", "Number of voters up to which learners are promoted; by default that of --initial-cluster."),
    Flag::new(Clustering, Number, "autopilot-min-voters", "3", "Number of voters that must remain when a dead one is removed without a spare."),
    Flag::new(Clustering, Time, "autopilot-remove-after", "10m", "Time after which a member that answers nobody is dead; raised to 5 election timeouts."),
    Flag::new(Clustering, Switch, "autopilot-statefulset", "false", "Leave the cluster when the replicas of this pod's StatefulSet are lowered; --name must be that of the pod."),
    Flag::new(Clustering, Text, "witness-url", "", "Tiebreaker: a folder or bucket, as for --backup-url, with which half of two or four voters continue. New writes then lack their copy on the others; not in etcd."),
    Flag::new(Clustering, Text, "zone", "", "Zone of this member. The doctor and the autopilot keep the voters' zones apart; not in etcd."),
    Flag::new(Clustering, Text, "node", "", "Machine that runs this member, for the same purpose; not in etcd."),
    Flag::new(Clustering, Switch, "zone-from-node", "false", "Without --zone, use the label topology.kubernetes.io/zone of the Kubernetes node --node."),
    Flag::new(Clustering, Text, "service-account-dir", SERVICE_ACCOUNT_DIR, "Directory with token, ca.crt and namespace, for the API server of Kubernetes."),
    Flag::new(Clustering, Number, "leader-priority", "1", "Of the voters that keep up, one with the highest priority leads; 0: only if no other can; not in etcd."),
    Flag::new(Clustering, Switch, "observer", "false", "Join as a member that never votes, and serves all requests; not in etcd."),
    Flag::new(Clustering, Switch, "pre-vote", "true", "Run a pre-vote before an election, to avoid elections that cannot be won."),
    Flag::new(Limits, Size, "max-request-bytes", "1572864", "Maximum size of a client request in bytes; a value above 33554432 is capped at that."),
    Flag::new(Limits, Number, "max-txn-ops", "128", "Maximum number of operations in a transaction. Above 512 it allows no deeper nesting: that ends at 512 levels."),
    Flag::new(Limits, Number, "max-concurrent-streams", "4294967295", "Maximum number of concurrent calls on one client connection; 0: no limit."),
    Flag::new(Limits, Time, "grpc-keepalive-min-time", "5s", "Shortest interval at which a client without TLS may ping; one that pings more often is disconnected; 0: no limit."),
    Flag::new(Limits, Time, "grpc-keepalive-interval", "2h", "Time without data after which the member pings a client; 0: never."),
    Flag::new(Limits, Time, "grpc-keepalive-timeout", "20s", "Time that a client has to answer such a ping; 0: no pings."),
    Flag::new(Limits, Size, "quota-backend-bytes", "0", "Quota in bytes for keys and their history; 0: 2147483648, below 0: no limit."),
    Flag::new(Limits, Switch, "auto-disarm", "false", "Disarm the NOSPACE alarm automatically once there is space again; not in etcd."),
    Flag::new(Limits, Switch, "compact-near-quota", "false", "Compact history at 90% of the quota, until a quarter is free; the last 10s stay; not in etcd."),
    Flag::new(Watches, Time, "watch-progress-notify-interval", "10m", "Interval of progress notifications for idle watchers that asked for them; at least 100ms."),
    Flag::new(Watches, Time, "experimental-watch-progress-notify-interval", "10m", "Name of --watch-progress-notify-interval in etcd 3.5."),
    Flag::new(Leases, Time, LEASE_CHECKPOINT, "5m", "Interval between checkpoints of the remaining TTL of leases; at least 1s."),
    Flag::new(Leases, Number, "max-leases-per-user", "0", "Maximum number of leases of each user without the role root; 0: as many as take a quarter of the quota; not in etcd."),
    Flag::new(Compaction, Text, "auto-compaction-mode", "periodic", "'periodic' to keep history for a time, 'revision' to keep a number of revisions."),
    Flag::new(Compaction, Text, "auto-compaction-retention", "0", "History to keep: a time such as 30m, a number of hours, or a number of revisions; 0: no auto-compaction."),
    Flag::new(Compaction, Number, "compaction-batch-limit", "4096", "Maximum number of changes that one step of a compaction processes; above 0."),
    Flag::new(Compaction, Number, "experimental-compaction-batch-limit", "4096", "Name of --compaction-batch-limit in etcd 3.5."),
    Flag::new(Compaction, Time, "compaction-sleep-interval", "0s", "Minimum time between two steps of a compaction."),
    Flag::new(Compaction, Time, "experimental-compaction-sleep-interval", "0s", "Name of --compaction-sleep-interval in etcd 3.5."),
    Flag::new(Compaction, Time, "erase-interval", "60h", "Interval at which the member erases compacted data from its files; 0: only at a defrag; not in etcd."),
    Flag::new(Checks, Time, "corrupt-check-time", "0s", "Interval at which the leader compares the members' data; 0: never."),
    Flag::new(Checks, Time, "experimental-corrupt-check-time", "0s", "Name of --corrupt-check-time in etcd 3.5."),
    Flag::new(Checks, Switch, "compact-hash-check-enabled", "false", "Compare the members' data after compactions as well."),
    Flag::new(Checks, Switch, "experimental-compact-hash-check-enabled", "false", "Name of --compact-hash-check-enabled in etcd 3.5."),
    Flag::new(Checks, Time, "compact-hash-check-time", "1m", "Interval at which the leader looks for a new compaction to check."),
    Flag::new(Checks, Time, "experimental-compact-hash-check-time", "1m", "Name of --compact-hash-check-time in etcd 3.5."),
    Flag::new(Checks, Switch, "initial-corrupt-check", "false", "Compare this member's data with the other members' before serving clients."),
    Flag::new(Checks, Switch, "experimental-initial-corrupt-check", "false", "Name of --initial-corrupt-check in etcd 3.5."),
    Flag::new(Backups, Text, "backup-url", "", "Folder or bucket to which the leader uploads backups: file:///PATH, s3://BUCKET/PATH, gs://... or az://...; not in etcd."),
    Flag::new(Backups, Time, "backup-interval", "5s", "Time between two uploads of changes."),
    Flag::new(Backups, Time, "backup-retention", "24h", "Time of which every second can be restored."),
    Flag::new(Backups, TimeIn(DAYS), "backup-days", "7", "Number of days of which one state can be restored."),
    Flag::new(Backups, Text, "backup-recipients", "", "Public keys of age, separated by commas, to which backups are encrypted.").protects(Set, Scope::Backups),
    Flag::new(Backups, Switch, "backup-instance-credentials", "false", "Ask the cloud's metadata address for credentials if no variable has them."),
    Flag::new(Backups, Text, "restore-from", "", "Location, or absolute path of a backup file, from which --autopilot restores a cluster whose members are all empty."),
    Flag::new(Backups, Text, "restore-ignore", "", "Ids of clusters, separated by commas, that --restore-from does not consider, such as test copies."),
    Flag::new(Backups, Time, "restore-max-age", "0s", "Age above which --restore-from refuses the newest state, and waits; 0s for any age."),
    Flag::new(Backups, Switch, "allow-empty-start", "false", "Start an empty cluster if --restore-from has no backups, or if --packaging finds other data or an etcd beside this member."),
    Flag::new(Backups, Text, "backup-cluster", "", "Id of the cluster to restore, if --restore-from has several."),
    Flag::new(Backups, Text, "backup-identity", "", "File with the secret keys of age for --restore-from."),
    Flag::new(Memory, Size, "memory-soft-limit", "60% of total memory", "Process memory above which freed memory is returned to the system, in bytes or as 512MiB, 4GiB; 0: no limit; not in etcd."),
    Flag::new(Memory, Size, "memory-hard-limit", "75% of total memory", "Process memory above which large requests are refused, at least 64MiB; 0: no limit; not in etcd."),
    Flag::new(Memory, Text, "heap-policy", "balanced", "Policy for keeping freed memory: 'balanced', 'latency' or 'compact'; not in etcd."),
    Flag::new(Memory, Switch, "heap-background-threads", "true", "Return freed memory to the system from background threads of the allocator; not in etcd."),
    Flag::new(Memory, Time, "heap-dirty-decay", "the policy's", "Time that freed memory is retained for reuse, from 0s to 24h; not in etcd."),
    Flag::new(Memory, Time, "heap-muzzy-decay", "the policy's", "Time after that during which the system may take the memory lazily, from 0s to 24h; not in etcd."),
    Flag::new(Memory, Time, "heap-quiet-purge", "30s", "Time without requests after which freed memory is returned to the system, from 1s to 24h; 0: never; not in etcd."),
    Flag::new(Memory, Switch, "heap-profiling", "false", "Start with the allocator's profiler active; not in etcd."),
    Flag::new(Memory, Number, "heap-arenas", "the allocator's", "Number of arenas that threads are spread over, from 1 to 1024; not in etcd."),
    Flag::new(Memory, Size, "heap-thread-cache-bytes", "32768", "Maximum size of an allocation that a thread caches when it is freed, from 0 to 32768; not in etcd."),
    Flag::new(Security, Text, "cors", "", "Servers, separated by commas, whose web pages may use the JSON gateway; *: all; empty: none but the member itself."),
    Flag::new(Security, Text, "host-whitelist", "*", "Host names, separated by commas, that HTTP requests without TLS may be for; * or empty: all.").protects(Set, Always),
    Flag::new(Security, Text, "cert-file", "", "Certificate for clients that connect to https URLs, in PEM.").protects(Set, ClientTls),
    Flag::new(Security, Text, "key-file", "", "Key of --cert-file.").protects(Set, ClientTls),
    Flag::new(Security, Switch, "client-cert-auth", "false", "Require a certificate of every client, and take the user's name from it. Needs --trusted-ca-file and an https URL.").protects(Set, Always),
    Flag::new(Security, Text, "client-cert-file", "", "Certificate to show to servers instead of --cert-file.").protects(Set, ClientTls),
    Flag::new(Security, Text, "client-key-file", "", "Key of --client-cert-file.").protects(Set, ClientTls),
    Flag::new(Security, Text, "client-crl-file", "", "List of revoked client certificates, in PEM or DER.").protects(Set, ClientTls),
    Flag::new(Security, Text, "client-cert-allowed-hostname", "", "Host names, separated by commas, of which a client's certificate must have one.").protects(Set, Always),
    Flag::new(Security, Text, "client-cert-allowed-cn", "", "Common names, separated by commas, of which a client's certificate must have one. In etcd only a configuration file can set it.").protects(Set, Always),
    Flag::new(Security, Switch, "client-cert-uri-user", "false", "Take the user's name from the one URI of a client's certificate, such as a SPIFFE ID, and ignore the common name; not in etcd.").protects(Set, Always),
    Flag::new(Security, Text, "trusted-ca-file", "", "CAs that sign the certificates of clients. On https URLs, every client then needs one.").protects(Set, ClientTls),
    Flag::new(Security, Switch, "auto-tls", "false", "Make a certificate for clients if there is no --cert-file."),
    Flag::new(Security, Text, "peer-cert-file", "", "Certificate for other members, in PEM.").protects(Set, PeerTls),
    Flag::new(Security, Text, "peer-key-file", "", "Key of --peer-cert-file.").protects(Set, PeerTls),
    Flag::new(Security, Switch, "peer-client-cert-auth", "false", "Require a certificate of every peer that connects. Needs --peer-trusted-ca-file and an https URL.").protects(Set, UncheckedPeers),
    Flag::new(Security, Text, "peer-client-cert-file", "", "Certificate to connect to peers with instead of --peer-cert-file.").protects(Set, PeerTls),
    Flag::new(Security, Text, "peer-client-key-file", "", "Key of --peer-client-cert-file.").protects(Set, PeerTls),
    Flag::new(Security, Text, "peer-trusted-ca-file", "", "CAs that sign the certificates of members. On https URLs, every peer then needs one.").protects(Set, PeerTls),
    Flag::new(Security, Text, "peer-cert-allowed-cn", "", "Common names, separated by commas, of which a member's certificate must have one.").protects(Set, Always),
    Flag::new(Security, Text, "peer-cert-allowed-hostname", "", "Host names, separated by commas, of which a member's certificate must have one.").protects(Set, Always),
    Flag::new(Security, Text, "peer-cert-allowed-uri", "", "Admit members by the one URI of their certificate instead of by address: URIs, or path prefixes that end in a slash, separated by commas; not in etcd.").protects(Set, Always),
    Flag::new(Security, Switch, "peer-auto-tls", "false", "Make a certificate for peers if there is no --peer-cert-file. Peers do not check each other."),
    Flag::new(Security, Switch, "peer-skip-client-san-verification", "false", "Accept peers whose certificate is for another address than the one they connect from.").protects(Off, PeerTls),
    Flag::new(Security, Switch, "experimental-peer-skip-client-san-verification", "false", "Name of --peer-skip-client-san-verification in etcd 3.5.").protects(Off, PeerTls),
    Flag::new(Security, Text, "peer-crl-file", "", "List of revoked certificates of members, in PEM or DER.").protects(Set, PeerTls),
    Flag::new(Security, Number, "self-signed-cert-validity", "1", "Validity in years of certificates made by --auto-tls and --peer-auto-tls."),
    Flag::new(Security, Text, "auth-token", "simple", "Tokens of users: 'simple', or 'jwt' with options, as in jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=10m.").protects(NoLogins, Always),
    Flag::new(Security, TimeIn(SECONDS), "auth-token-ttl", "300", "Time in seconds after which an unused simple token is invalid.").protects(Lower, Always),
    Flag::new(Security, Text, "external-jwks-file", "", "Public keys of another issuer of JWTs, as a JSON web key set; read again every second; not in etcd.").protects(Set, Always),
    Flag::new(Security, Text, "external-jwt-issuer", "", "Value that the claim iss of such a JWT must have; not in etcd.").protects(Set, Always),
    Flag::new(Security, Text, "external-jwt-audience", "", "Value that the claim aud of such a JWT must contain; not in etcd.").protects(Set, Always),
    Flag::new(Security, Text, "external-jwt-claim", "sub", "Claim of such a JWT that names the user; not in etcd.").protects(Set, Always),
    Flag::new(Security, Text, "external-jwt-user-prefix", "", "Text before that claim's value in the user's name; must not be empty; not in etcd.").protects(Set, Always),
    Flag::new(Security, Number, "bcrypt-cost", "10", "Cost of hashing a password, from 4 to 31; each step doubles it.").protects(Higher, Always),
    Flag::new(Security, Text, "root-password-file", "", "File with the password of the user root, who is added if missing. Keeps authentication on; not in etcd.").protects(Set, Always),
    Flag::new(Security, Number, "reset-root-password", "", "Give root the password in --root-password-file, if the auth revision is this number at the start; not in etcd.").protects(Set, Always),
    Flag::new(Security, Text, "cipher-suites", "", "Cipher suites of TLS 1.2, separated by commas, in the names of Go; empty: all that are safe.").protects(Set, AnyTls),
    Flag::new(Security, Text, "tls-min-version", "TLS1.2", "Lowest version of TLS: TLS1.2 or TLS1.3.").protects(Higher, AnyTls),
    Flag::new(Security, Text, "tls-max-version", "", "Highest version of TLS: TLS1.2 or TLS1.3; empty: the highest."),
    Flag::new(Monitoring, Urls, "listen-metrics-urls", "", "Additional URLs to serve /metrics and health on.").protects(Https, Always),
    Flag::new(Monitoring, Text, "console", "off", "Serve a console for browsers below /console/: 'read', or 'write' to change keys there too (not in etcd)."),
    Flag::new(Monitoring, Switch, "enable-pprof", "false", "Serve profiles of the process on the client URLs, below /debug/pprof/."),
    Flag::new(Monitoring, Time, "warning-apply-duration", "100ms", "Log a warning about commands that take longer to apply, and about reads that take longer."),
    Flag::new(Monitoring, Time, "experimental-warning-apply-duration", "100ms", "Name of --warning-apply-duration in etcd 3.5."),
    Flag::new(Monitoring, Time, "warning-unary-request-duration", "300ms", "Log a warning about calls that take longer; 0: 300ms."),
    Flag::new(Monitoring, Time, "experimental-warning-unary-request-duration", "300ms", "Name of --warning-unary-request-duration in etcd 3.5."),
    Flag::new(Monitoring, Switch, "enable-distributed-tracing", "false", "Send traces of requests to a collector of OpenTelemetry."),
    Flag::new(Monitoring, Text, "distributed-tracing-address", "localhost:4317", "Host and port of the collector, for OTLP over gRPC without TLS."),
    Flag::new(Monitoring, Text, "distributed-tracing-service-name", "etcd", "Name of the service in traces, the same for all members."),
    Flag::new(Monitoring, Text, "distributed-tracing-instance-id", "", "Name of this member in traces."),
    Flag::new(Monitoring, Number, "distributed-tracing-sampling-rate", "0", "Requests in a million that are traced although their client has no trace."),
    Flag::new(Monitoring, Switch, "experimental-enable-distributed-tracing", "false", "Name of --enable-distributed-tracing in etcd 3.5."),
    Flag::new(Monitoring, Text, "experimental-distributed-tracing-address", "localhost:4317", "Name of --distributed-tracing-address in etcd 3.5."),
    Flag::new(Monitoring, Text, "experimental-distributed-tracing-service-name", "etcd", "Name of --distributed-tracing-service-name in etcd 3.5."),
    Flag::new(Monitoring, Text, "experimental-distributed-tracing-instance-id", "", "Name of --distributed-tracing-instance-id in etcd 3.5."),
    Flag::new(Monitoring, Number, "experimental-distributed-tracing-sampling-rate", "0", "Name of --distributed-tracing-sampling-rate in etcd 3.5."),
    Flag::new(Logging, Text, "log-level", "info", "Log level: debug, info, warn, error, panic or fatal."),
    Flag::new(Logging, Text, "log-format", "json", "Log format: 'json', or 'console' for readable text. Without this flag, a terminal gets text."),
    Flag::new(Logging, Text, "logger", "", "'zap' for log lines with exactly the fields of etcd's: level, ts, caller, msg."),
    Flag::new(Logging, Text, "log-outputs", "default", "Where the log goes, separated by commas: 'stderr' (the default), 'stdout', 'systemd/journal', or paths of files."),
    Flag::new(Logging, Text, "log-output", "default", "Name of --log-outputs in etcd 3.4."),
    Flag::new(Logging, Switch, "enable-log-rotation", "false", "Begin a new log file when the old one is large enough. Needs a single file in --log-outputs."),
    Flag::new(Logging, Text, "log-rotation-config-json", "{}", "Rotation as JSON: maxsize in MB (100), maxage in days (0: no limit), maxbackups (0: no limit), localtime (false), compress (false)."),
    Flag::new(Logging, Text, "audit-log", "", "Path of a file that gets a line for each request, with its user and keys; empty: none; not in etcd.").protects(Set, Always),
    Flag::new(Logging, Text, "audit-log-kinds", "", "Requests to log, separated by commas: read, write, watch, lease, keep-alive, lock, login, auth, admin; empty: all; not in etcd.").protects(Set, Always),
    Flag::new(Logging, Text, "audit-log-users", "", "Users whose requests to log, separated by commas; empty: all; not in etcd.").protects(Set, Always),
    Flag::new(Logging, Text, "audit-log-roles", "", "Roles whose users' requests to log, separated by commas; empty: all; not in etcd.").protects(Set, Always),
    Flag::new(Logging, Switch, "audit-log-hash-keys", "false", "Write SHA-256 hashes of keys into the audit log; not in etcd.").protects(Set, Always),
    Flag::new(Logging, Text, "audit-log-rotation-config-json", "{}", "Rotation of the audit log, as --log-rotation-config-json; without maxbackups 10 old files are kept; not in etcd.").protects(Set, Always),
    Flag::new(Logging, Switch, "debug", "false", "Name of --log-level=debug in etcd 3.4."),
    Flag::new(Unsafe, Switch, "force-new-cluster", "false", "Remove all other members and continue as a cluster of one: disaster recovery after quorum is lost for good."),
    Flag::new(Unsafe, Switch, "unsafe-no-fsync", "false", "Disable fsync: acknowledged writes may be lost."),
    Flag::new(Other, Switch, "version", "false", "Print the version and exit."),
];

/// Flags that no etcd has. They count beside a configuration file too: its keys are etcd's.
const OWN: &[&str] = &[
    "allow-empty-start",
    "allow-volatile-data",
    "audit-log",
    "audit-log-hash-keys",
    "audit-log-kinds",
    "audit-log-roles",
    "audit-log-rotation-config-json",
    "audit-log-users",
    "auto-disarm",
    "auto-promote",
    "autopilot",
    "autopilot-min-voters",
    "autopilot-remove-after",
    "autopilot-secret-file",
    "autopilot-statefulset",
    "autopilot-voters",
    "backup-cluster",
    "backup-days",
    "backup-identity",
    "backup-instance-credentials",
    "backup-interval",
    "backup-recipients",
    "backup-retention",
    "backup-url",
    "busy-poll",
    "client-cert-uri-user",
    "compact-near-quota",
    "console",
    "erase-interval",
    "external-jwks-file",
    "external-jwt-audience",
    "external-jwt-claim",
    "external-jwt-issuer",
    "external-jwt-user-prefix",
    "import-etcd-data",
    "leader-priority",
    LEASE_CHECKPOINT,
    "max-leases-per-user",
    "node",
    "observer",
    "packaging",
    "peer-append-compression-bytes",
    "peer-cert-allowed-uri",
    PROFILE,
    "reset-root-password",
    "restore-from",
    "restore-ignore",
    "restore-max-age",
    "root-password-file",
    "service-account-dir",
    "witness-url",
    "zone",
    "zone-from-node",
];

impl Flag {
    /// True if no etcd has this flag.
    pub(crate) fn is_own(&self) -> bool {
        self.group == Memory || OWN.contains(&self.name)
    }
}

/// Finds a flag by name.
pub(crate) fn find(name: &str) -> Option<&'static Flag> {
    FLAGS.iter().find(|flag| flag.name == name)
}

/// The name of a flag, and the one that it has in etcd 3.5, where it is experimental.
pub(crate) fn both_names(name: &'static str) -> [&'static str; 2] {
    let former = FLAGS.iter().find(|flag| flag.name.strip_prefix("experimental-") == Some(name));
    [name, former.expect("the table has the former name").name]
}

/// The flag with the most similar name.
pub(crate) fn nearest(name: &str) -> &'static str {
    let known = FLAGS.iter().map(|known| known.name);
    let distance = |known: &&str| strsim::damerau_levenshtein(name, known);
    known.min_by_key(distance).unwrap_or("help")
}

/// Finds a flag that some etcd from 3.4 to 3.8 has and kvorum lacks, and returns its syntax.
pub(crate) fn find_unsupported(name: &str) -> Option<Arity> {
    if UNSUPPORTED_VALUES.contains(&name) {
        Some(Arity::Value)
    } else {
        ignored::find(name).map(|flag| flag.arity)
    }
}

/// Flags that ask for something that is missing. Without a value they are accepted.
#[rustfmt::skip]
pub(crate) static UNSUPPORTED_VALUES: &[&str] = &[
    "discovery",
    "discovery-endpoints",
    "discovery-token",
];
