//! Configuration files with the expected settings, warnings and errors.

use std::ffi::OsString;
use std::time::Duration;

use tempfile::TempDir;

use crate::config::model::logs::LogLevel;
use crate::config::*;

/// The sample file of etcd's repository in the values that matter here, with what kvorum lacks turned off.
const SAMPLE: &str = "\
# A member
name: 'm1'
data-dir: /var/lib/etcd
wal-dir:
snapshot-count: 10000
heartbeat-interval: 200
election-timeout: 2000
listen-client-urls: https://127.0.0.1:2379
advertise-client-urls: http://127.0.0.1:2379
cors:
discovery-fallback: 'proxy'
initial-cluster-state: 'new'
strict-reconfig-check: false
enable-pprof: false
client-transport-security:
  cert-file: c.pem
  key-file: k.pem
  client-cert-auth: true
  trusted-ca-file: ca.pem
  allowed-cn: [a, b]
peer-transport-security:
  cert-file:
  auto-tls: true
log-level: debug
logger: zap
log-outputs: [stderr]
auto-compaction-retention: \"1\"
watch-progress-notify-interval: 5000000000
cipher-suites: [
  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
  TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
]
tls-min-version: 'TLS1.2'
";

struct File {
    dir: TempDir,
}

impl File {
    fn new(content: impl AsRef<[u8]>) -> File {
        let file = File { dir: TempDir::new().unwrap() };
        std::fs::write(file.path(), content).unwrap();
        file
    }

    fn path(&self) -> String {
        self.dir.path().join("c.yml").display().to_string()
    }

    fn read(&self, line: &str, environment: &[(&str, &str)]) -> Result<Request, RequestError> {
        let variables = environment.iter().map(|(name, value)| (name.into(), value.into()));
        let flags = line.split_whitespace().map(OsString::from);
        read(["--config-file".into(), self.path().into()].into_iter().chain(flags), variables)
    }

    fn options(&self) -> MemberConfig {
        options(self.read("", &[]).unwrap())
    }

    /// The error, without the path of the file.
    fn refusal(&self) -> String {
        self.read("", &[]).unwrap_err().to_string().replace(&self.path(), "FILE")
    }
}

fn options(request: Request) -> MemberConfig {
    match request.command {
        Command::Serve(options) => options.0,
        other => panic!("{other:?}"),
    }
}

#[test]
fn all_kinds_of_settings_are_read() {
    let config = File::new(SAMPLE).options();
    assert_eq!(
        (config.name.as_str(), config.storage.data_dir.to_str()),
        ("m1", Some("/var/lib/etcd"))
    );
    assert_eq!(config.raft.heartbeat_interval, Duration::from_millis(200));
    assert_eq!(config.clients.watch_progress_notify_interval, Duration::from_secs(5));
    assert_eq!(
        config.maintenance.auto_compaction,
        AutoCompaction::Periodic(Duration::from_secs(3600))
    );
    assert_eq!(config.telemetry.log.options.level, LogLevel::Debug);
    assert!(!config.raft.membership.strict_reconfig_check);
    let clients = config.security.clients.tls.unwrap();
    assert_eq!(clients.certificate, Some(KeyPair::new("c.pem", "k.pem")));
    assert_eq!(clients.allowed, Allowed::CommonNames(vec!["a".to_owned(), "b".to_owned()]));
    assert!(clients.client_auth && clients.trusted_ca.is_some() && config.security.peers.auto);
    assert!(config.telemetry.log.is_as_etcd);
    assert_eq!(config.telemetry.log.outputs, [LogOutput::Stderr]);
}

#[test]
fn files_load_the_same_however_they_were_saved() {
    let expected = File::new(SAMPLE).options();
    let windows = SAMPLE.replace('\n', "\r\n");
    let utf16 = format!("\u{feff}{windows}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in [
        windows.clone().into_bytes(),
        format!("\u{feff}{SAMPLE}").into_bytes(),
        utf16,
        SAMPLE.replace("200\n", "\"200\"   \n").into_bytes(),
        SAMPLE.replace("true", "True").replace("false", "no").into_bytes(),
        SAMPLE.replace("5000000000", "5s").into_bytes(),
        SAMPLE.replace("[stderr]", "stderr").replace("name:", "Name:").into_bytes(),
        SAMPLE.replace("wal-dir:", "wal-dir: ~").into_bytes(),
        format!("---\n{SAMPLE}...\n").into_bytes(),
        SAMPLE.trim_end().as_bytes().to_vec(),
    ] {
        let formatted = String::from_utf8_lossy(&content).into_owned();
        assert_eq!(File::new(content).options(), expected, "{formatted}");
    }
}

#[test]
fn forms_that_tools_write_are_read() {
    let helm = File::new("quota-backend-bytes: 8.589934592e+09\n").options();
    assert_eq!(helm.storage.quota_backend_bytes, Some(8 << 30));
    let aliased =
        "client-transport-security: &tls\n  auto-tls: true\npeer-transport-security: *tls\n";
    let json = "{\n\t\"client-transport-security\": {\"auto-tls\": true},\n\t\"peer-transport-security\": {\n\t\t\
                \"auto-tls\": true\n\t}\n}\n";
    for content in [aliased, json] {
        let security = File::new(content).options().security;
        assert!(security.clients.auto && security.peers.auto, "{content}");
    }
}

#[test]
fn keys_that_etcd_ignores_cause_warnings() {
    let content = "enable-v2: true\nclient-cert-auth: false\nx: {y: {z: [[1]]}}\nmax-txn-ops: 0100\n\
                   \u{a0}name: b\ndiscovery: x\n";
    let file = File::new(content);
    let request = file.read("", &[]).unwrap();
    let warnings = request.warnings.iter().map(|warning| warning.replace(&file.path(), "FILE"));
    let expected = [
        "FILE:2: client-cert-auth is ignored: it belongs into the section client-transport-security",
        "FILE:3: unknown setting x.y is ignored; ",
        "FILE:4: max-txn-ops has a leading zero, so it is octal as in etcd: 64",
        "FILE:5: unknown setting \\u{a0}name is ignored; the nearest is name",
        "enable-v2 is ignored: there is no v2 API",
        "discovery is ignored: etcd 3.7 ignores it too",
    ];
    assert_eq!(warnings.len(), expected.len(), "{:?}", request.warnings);
    for (warning, start) in warnings.zip(expected) {
        assert!(warning.starts_with(start), "{warning}");
    }
    assert_eq!(options(request).security, Security::default());
}

#[test]
fn errors_name_the_line() {
    let cases = [
        (
            "name: a\nheartbeat-interval: x\n",
            "FILE:2: invalid value \"x\" for heartbeat-interval: it must be a whole number",
        ),
        (
            "heartbeat-interval: 100\nelection-timeout: 10\n",
            "FILE:2: --election-timeout[10ms] should be at least as 5 times as --heartbeat-interval[100ms]",
        ),
        (
            "name: a\n\nlisten-client-urls: http://127.0.0.1:1,http://a.b:1\n",
            "FILE:3: expected IP in URL for binding (http://a.b:1)",
        ),
        (
            "discovery-config:\n  token: x\n",
            "FILE:2: not supported by kvorum: discovery-config.token",
        ),
        ("name: [[a]]\n", "FILE:1: name cannot hold other settings here"),
        (
            "peer-transport-security:\n  cert-file: x\n",
            "FILE:2: KeyFile and CertFile must both be present[key: , cert: x]",
        ),
        ("name: a\n\tdata-dir: b\n", "FILE:2: this line is indented with a tab: use spaces"),
        (
            "enable-log-rotation: true\n",
            "FILE:1: --log-outputs requires a single file path when --enable-log-rotation is set, and has 0",
        ),
    ];
    for (content, expected) in cases {
        assert_eq!(File::new(content).refusal(), expected);
    }
    let missing = read(["--config-file=/no/such".into()], []).unwrap_err();
    assert!(missing.to_string().starts_with("cannot read the configuration file /no/such: "));
}

#[test]
fn flags_and_variables_of_etcd_are_ignored_beside_a_file() {
    let file = File::new("name: a\nlisten-client-urls: http://127.0.0.1:1\n");
    let environment = [("ETCD_DATA_DIR", "/d"), ("KVORUM_IMPORT_ETCD_DATA", "true")];
    let request = file.read("--name b --enable-pprof --auto-disarm", &environment).unwrap();
    let ignored =
        "ignored beside a configuration file, as in etcd: --name, ETCD_DATA_DIR, --enable-pprof";
    assert_eq!(request.warnings, [ignored]);
    let config = options(request);
    assert_eq!((config.name.as_str(), config.storage.auto_disarm), ("a", true));
    assert_eq!(config.storage.data_dir.to_str(), Some("a.kvorum"));
    assert_eq!(config.network.advertise_client_urls[0].as_str(), "http://localhost:2379");
    assert!(config.bootstrap.import_etcd_data);

    let variable = read([], [("ETCD_CONFIG_FILE".into(), file.path().into())]);
    assert_eq!(options(variable.unwrap()).name, "a");
}

#[test]
fn settings_that_do_not_count_cause_warnings() {
    let file = File::new("nane: a\nname: b\nclient-transport-security:\n  name: d\nname: c\n");
    let request = file.read("", &[]).unwrap();
    let warnings: Vec<_> =
        request.warnings.iter().map(|warning| warning.replace(&file.path(), "FILE")).collect();
    let expected = [
        "FILE:1: unknown setting nane is ignored; the nearest is name",
        "FILE:4: unknown setting client-transport-security.name is ignored; the nearest is name",
        "FILE:5: name is set a second time, line 2 does not count",
    ];
    assert_eq!(warnings, expected);
    assert_eq!(options(request).name, "c");
}
