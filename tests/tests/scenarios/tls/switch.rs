//! A running cluster gets TLS in rolling steps, and loses it again, on the same ports.

use std::fs;

use kvorum_client::{Client, TlsConfig};
use kvorum_tests::{Port, Process, eventually};
use kvorum_tls::Purpose;

use crate::deployments::node::get;
use crate::tls::files::Files;
use crate::tls::load::Load;
use crate::tls::member::{Place, client, endpoints, initial_cluster, peer_flags, places};

/// The steps of `docs/operate/tls.md`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Step {
    Off,
    Allow,
    Prefer,
    Require,
}

impl Step {
    fn listened(self) -> &'static [&'static str] {
        match self {
            Step::Off => &["http"],
            Step::Allow | Step::Prefer => &["http", "https"],
            Step::Require => &["https"],
        }
    }

    fn advertised(self) -> &'static str {
        if matches!(self, Step::Off | Step::Allow) { "http" } else { "https" }
    }
}

struct Members {
    running: Vec<Process>,
    places: Vec<Place>,
    /// Each member's port for probes, which has no TLS in any step.
    probes: Vec<Port>,
    files: Files,
    flags: String,
}

impl Members {
    async fn start(has_autopilot: bool) -> Members {
        let files = Files::new();
        files.valid("member", Purpose::Both);
        fs::write(files.path("secret"), "0123456789abcdef").unwrap();
        // No election starts on a busy machine, since a write that is in flight then may fail.
        let mut flags = "--election-timeout=3000 ".to_owned();
        if has_autopilot {
            flags +=
                &format!("--autopilot --autopilot-secret-file={} ", files.path("secret").display());
        }
        let probes = (0..3).map(|_| Port::reserve()).collect();
        let mut members = Members { running: Vec::new(), places: places(), probes, files, flags };
        members.running = (0..3).map(|member| members.launch(member, Step::Off)).collect();
        for member in 0..3 {
            members.await_readyz(member, 200, "").await;
        }
        members
    }

    fn launch(&self, member: usize, step: Step) -> Process {
        let place = &self.places[member];
        let listened = |url: fn(&Place, &str) -> String| {
            Vec::from_iter(step.listened().iter().map(|scheme| url(place, scheme))).join(",")
        };
        let mut flags = format!(
            "{}{}--listen-client-urls={} --listen-peer-urls={} --listen-metrics-urls=http://127.0.0.1:{} ",
            self.flags,
            initial_cluster(&self.places, step.advertised()),
            listened(Place::client_url),
            listened(Place::peer_url),
            self.probes[member].number(),
        );
        if step != Step::Off {
            let dir = self.files.path("");
            flags +=
                &format!("--cert-file={0}/member.pem --key-file={0}/member.key ", dir.display());
            flags += &peer_flags(&self.files);
        }
        place.start(&self.files, [step.advertised(); 2], &flags)
    }

    fn restart(&mut self, member: usize, step: Step) {
        assert!(self.running[member].terminate().0.success());
        self.running[member] = self.launch(member, step);
    }

    /// Restarts one member after the other, as a rolling update does.
    async fn roll(&mut self, step: Step, load: &Load) {
        for member in 0..3 {
            self.restart(member, step);
            self.await_readyz(member, 200, "").await;
            load.progress().await;
        }
    }

    async fn await_readyz(&self, member: usize, status: u16, text: &str) {
        let port = self.probes[member].number();
        eventually("another answer of /readyz", async || match get(port, "/readyz") {
            Some((found, body)) if found == status && body.contains(text) => Ok(()),
            other => Err((other, self.running[member].last_log_lines())),
        })
        .await;
    }

    fn client(&self, scheme: &str) -> Client {
        let tls = TlsConfig { ca_file: Some(self.files.path("ca.pem")), ..TlsConfig::default() };
        client(endpoints(&self.places, scheme), (scheme == "https").then_some(tls))
    }

    /// Waits until all peer URLs have this scheme, and returns the ids.
    async fn await_listed(&self, scheme: &str) -> Vec<u64> {
        let asking = self.client(scheme);
        eventually("other peer URLs", async || {
            let listed = asking.member_list(true).await.map_err(|it| it.to_string())?.members;
            let has =
                |place: &Place| listed.iter().any(|it| it.peer_ur_ls == [place.peer_url(scheme)]);
            match self.places.iter().all(has) {
                true => Ok(listed.iter().map(|it| it.id).collect()),
                false => Err(format!("{listed:?}")),
            }
        })
        .await
    }

    async fn update_url(&self, member: usize) {
        let place = &self.places[member];
        let asking = self.client("https");
        let listed =
            eventually("the members", async || asking.member_list(true).await).await.members;
        let id = listed.iter().find(|it| it.name == place.name).unwrap().id;
        eventually("the new URL", async || {
            asking.member_update(id, vec![place.peer_url("https")]).await
        })
        .await;
    }

    /// Moves the clients to another scheme. None of their writes may have failed.
    async fn move_clients(&self, load: Load, from: &str, to: &str) -> Load {
        self.finish(load, from).await;
        Load::start(|| self.client(to))
    }

    async fn finish(&self, load: Load, scheme: &str) {
        let (_, errors) = load.finish(&self.client(scheme)).await;
        assert_eq!(errors, Vec::<String>::new());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_autopilot_tls_is_switched_on_and_off_without_a_failed_write() {
    let mut members = Members::start(true).await;
    let ids = members.await_listed("http").await;
    let load = Load::start(|| members.client("http"));
    members.roll(Step::Allow, &load).await;
    let load = members.move_clients(load, "http", "https").await;
    members.roll(Step::Prefer, &load).await;
    members.roll(Step::Require, &load).await;
    assert_eq!(members.await_listed("https").await, ids);

    members.roll(Step::Prefer, &load).await;
    members.roll(Step::Allow, &load).await;
    let load = members.move_clients(load, "https", "http").await;
    members.roll(Step::Off, &load).await;
    assert_eq!(members.await_listed("http").await, ids);
    members.finish(load, "http").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_autopilot_tls_is_switched_on_without_a_failed_write() {
    let mut members = Members::start(false).await;
    let load = Load::start(|| members.client("http"));
    members.roll(Step::Allow, &load).await;
    let load = members.move_clients(load, "http", "https").await;
    for member in 0..2 {
        members.update_url(member).await;
        members.restart(member, Step::Require);
        members.await_readyz(member, 200, "").await;
        load.progress().await;
    }
    // The operator forgets the update.
    members.restart(2, Step::Require);
    members.await_readyz(2, 503, "run `kvorumctl member update`").await;
    members.update_url(2).await;
    members.await_readyz(2, 200, "").await;
    members.await_listed("https").await;
    members.finish(load, "https").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_skips_the_steps_is_not_ready_until_its_peers_can_call_it() {
    let mut members = Members::start(true).await;
    let ids = members.await_listed("http").await;
    members.restart(2, Step::Require);
    members.await_readyz(2, 503, "has no TLS files").await;
    let asking = members.client("https");
    eventually("the doctor's finding", async || {
        let findings = asking.diagnose().await.map_err(|it| it.to_string())?.findings;
        if findings.iter().any(|it| it.kind == "tls-switch-stalled") {
            Ok(())
        } else {
            Err(format!("{findings:?}"))
        }
    })
    .await;
    let plain = client(endpoints(&members.places[..2], "http"), None);
    plain.put("key", "value").await.unwrap();

    for member in 0..2 {
        members.restart(member, Step::Allow);
        members.await_readyz(member, 200, "").await;
    }
    members.await_readyz(2, 200, "").await;
    let listed = plain.member_list(true).await.unwrap().members;
    assert_eq!(Vec::from_iter(listed.iter().map(|it| it.id)), ids);
    assert!(
        listed.iter().any(|it| it.peer_ur_ls == [members.places[2].peer_url("https")]),
        "{listed:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_certificate_halts_the_switch_at_the_first_member() {
    let mut members = Members::start(true).await;
    members.files.issue("member", "127.0.0.2", Purpose::Both, -1, 1);
    let load = Load::start(|| members.client("http"));
    members.roll(Step::Allow, &load).await;
    members.restart(0, Step::Prefer);
    members.await_readyz(0, 503, "its certificate has the wrong name").await;
    members.files.valid("member", Purpose::Server);
    members.await_readyz(0, 503, "does not admit this member's certificate").await;
    members.await_listed("http").await;
    members.files.valid("member", Purpose::Both);
    members.await_readyz(0, 200, "").await;
    members.finish(load, "http").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_loses_its_disk_during_the_switch_joins_again() {
    let mut members = Members::start(true).await;
    let load = Load::start(|| members.client("http"));
    members.roll(Step::Allow, &load).await;
    members.finish(load, "http").await;
    assert!(members.running[1].terminate().0.success());
    fs::remove_dir_all(members.files.path("m2")).unwrap();
    members.running[1] = members.launch(1, Step::Prefer);
    members.await_readyz(1, 200, "").await;
    let alone = client(vec![members.places[1].client_url("http")], None);
    assert!(alone.get("load/0").await.unwrap().is_some());
}
