//! Three members under load, while their URLs and certificates change.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use kvorum_client::{TlsConfig, Watch, WatchOptions};
use kvorum_tests::{Process, eventually};
use kvorum_tls::Purpose;
use tokio::time::sleep;

use crate::tls::files::Files;
use crate::tls::load::Load;
use crate::tls::member::{
    Place, client, client_flags, endpoints, initial_cluster, logged, peer_flags, places,
};

#[tokio::test]
async fn peer_certificates_are_proof_enough_for_the_autopilot() {
    let files = Files::new();
    files.valid("member", Purpose::Both);
    let places = places();
    let flags = ["--autopilot ", &initial_cluster(&places, "https"), &peer_flags(&files)].concat();
    let start = |place: &Place| place.start(&files, ["http", "https"], &flags);
    let mut members: Vec<Process> = places.iter().map(start).collect();
    logged(&members[2], &["ready to serve"]).await;
    client(endpoints(&places, "http"), None).put("key", "1").await.unwrap();
    members.pop().unwrap().kill();
    fs::remove_dir_all(files.path(&places[2].name)).unwrap();
    members.push(start(&places[2]));
    let alone = client(vec![places[2].client_url("http")], None);
    assert!(eventually("its vote", async || alone.get("key").await).await.is_some());
}

#[tokio::test]
async fn peers_move_from_http_to_https_one_after_the_other() {
    let files = Files::new();
    files.valid("member", Purpose::Both);
    let places = places();
    let initial = initial_cluster(&places, "http");
    let start = |place: &Place, scheme, flags: &str| {
        place.start(&files, ["http", scheme], &[&initial, flags].concat())
    };
    let mut members: Vec<Process> = places.iter().map(|place| start(place, "http", "")).collect();
    let connect = || client(endpoints(&places, "http"), None);
    let asking = connect();
    asking.put("ready", "1").await.unwrap();
    let load = Load::start(connect);
    load.progress().await;

    // First every member learns to speak TLS to the others, then their URLs change. Only an https URL can demand
    // certificates.
    let files_only = peer_flags(&files).replace("--peer-client-cert-auth", "");
    for (member, place) in members.iter_mut().zip(&places) {
        member.terminate();
        *member = start(place, "http", &files_only);
        load.progress().await;
    }
    for (member, place) in members.iter_mut().zip(&places) {
        let listed = asking.member_list(true).await.unwrap().members;
        let id = listed.iter().find(|listed| listed.name == place.name).unwrap().id;
        eventually("the new URL", async || {
            asking.member_update(id, vec![place.peer_url("https")]).await
        })
        .await;
        member.terminate();
        *member = start(place, "https", &peer_flags(&files));
        load.progress().await;
    }
    let (_, errors) = load.finish(&asking).await;
    println!("{} writes had no answer while their member was restarted", errors.len());
    let listed = asking.member_list(true).await.unwrap().members;
    assert!(listed.iter().all(|member| member.peer_ur_ls[0].starts_with("https://")), "{listed:?}");
    for place in &places {
        let alone = client(vec![place.client_url("http")], None);
        assert!(alone.get("ready").await.unwrap().is_some());
    }
}

#[tokio::test]
async fn certificates_and_ca_are_replaced_under_load() {
    let (files, next) = (Files::new(), Files::new());
    let own = |from: &Files| {
        for (name, purpose) in
            [("server", Purpose::Server), ("member", Purpose::Both), ("client", Purpose::Client)]
        {
            let pair = from.valid(name, purpose);
            if from.path("") != files.path("") {
                fs::copy(&pair.key, files.path(&format!("{name}.key"))).unwrap();
                fs::copy(&pair.certificate, files.path(&format!("{name}.pem"))).unwrap();
            }
        }
    };
    own(&files);
    let places = places();
    let flags =
        [initial_cluster(&places, "https"), client_flags(&files), peer_flags(&files)].concat();
    let members: Vec<Process> =
        places.iter().map(|place| place.start(&files, ["https", "https"], &flags)).collect();
    let tls = || TlsConfig {
        ca_file: Some(files.path("ca.pem")),
        certificate: Some((files.path("client.pem"), files.path("client.key"))),
        ..TlsConfig::default()
    };
    let connect = || client(endpoints(&places, "https"), Some(tls()));
    let asking = connect();
    asking.put("ready", "1").await.unwrap();
    let mut watch = asking.watch("load/", WatchOptions::new().prefix());
    watch.created().await.unwrap();
    let load = Load::start(connect);
    load.progress().await;

    let both = [files.ca(), next.ca()].concat();
    let steps: [(&str, &dyn Fn()); 4] = [
        ("new certificates", &|| own(&files)),
        ("both authorities", &|| fs::write(files.path("ca.pem"), &both).unwrap()),
        ("certificates of the new authority", &|| own(&next)),
        ("the new authority alone", &|| fs::write(files.path("ca.pem"), next.ca()).unwrap()),
    ];
    for (number, (what, change)) in steps.into_iter().enumerate() {
        let before: Vec<usize> = members.iter().map(replaced).collect();
        change();
        eventually(what, async || {
            let now: Vec<usize> = members.iter().map(replaced).collect();
            if now.iter().zip(&before).all(|(now, before)| now > before) {
                Ok(())
            } else {
                Err(now)
            }
        })
        .await;
        // Every port has read its files when a second has passed since the last one was written.
        sleep(Duration::from_millis(2100)).await;
        assert_eq!(connect().get("ready").await.unwrap().unwrap().value, "1", "{number}: {what}");
        load.progress().await;
    }
    let (last, errors) = load.finish(&asking).await;
    assert_eq!(errors, Vec::<String>::new());
    assert_all_events(watch, &last).await;
    logged(&members[0], &["certificate files have changed, new connections use them"]).await;
}

/// Reads a watch until it has told the `last` number of each key, and checks that it has told every number before.
async fn assert_all_events(mut watch: Watch, last: &BTreeMap<String, u64>) {
    let mut seen: BTreeMap<String, u64> = BTreeMap::new();
    while &seen != last {
        let update = watch.next().await.unwrap().unwrap();
        for event in update.events {
            let kv = event.kv.unwrap();
            let key = String::from_utf8_lossy(&kv.key).into_owned();
            let number = String::from_utf8_lossy(&kv.value).parse().unwrap();
            let before = seen.insert(key.clone(), number).unwrap_or(0);
            assert_eq!(number, before + 1, "{key} has lost an event");
        }
    }
}

/// Number of times that a member has taken up changed files.
fn replaced(member: &Process) -> usize {
    member.log().matches("certificate files have changed, new connections use them").count()
}
