//! Start, stop and embedding of members.

use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, SystemTime};

use kvorum_client::Client;
use kvorum_server::{Server, StartError};
use kvorum_tests::{Cluster, Endpoint, Port, Process, WAIT_MAX, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn a_second_process_on_one_data_directory_is_refused() {
    let cluster = Cluster::of(1).as_processes().start().await;
    let log = cluster.data_dir(0).with_file_name("second.log");
    let [clients, peers] = [Port::reserve(), Port::reserve()].map(|port| port.url());
    let dir = cluster.data_dir(0).display().to_string();
    let mut second = Process::start(
        [
            "--name=m0",
            &format!("--data-dir={dir}"),
            &format!("--listen-client-urls={clients}"),
            &format!("--advertise-client-urls={clients}"),
            &format!("--listen-peer-urls={peers}"),
        ],
        &log,
    );
    let status = second.wait(WAIT_MAX);
    assert_eq!(status.code(), Some(1));
    let said = second.log();
    assert!(said.contains("is locked: another process or member"), "{said}");
    cluster.endpoint(0).put("a", "1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_member_in_one_process_is_refused_until_the_first_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let first = Server::builder().data_dir(dir.path()).start().await.unwrap();
    let second = Server::builder().data_dir(dir.path()).start().await;
    assert!(matches!(second, Err(StartError::Locked(_))), "{:?}", second.err());
    first.stop().await.unwrap();
    Server::builder().data_dir(dir.path()).start().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_file_that_cannot_be_read_is_named_and_is_not_taken_for_the_log() {
    let dir = tempfile::tempdir().unwrap();
    Server::builder().data_dir(dir.path()).start().await.unwrap().stop().await.unwrap();
    let file = dir.path().join("member/starts");
    std::fs::remove_file(&file).unwrap();
    // Unlike a file without permissions, a directory cannot be read by root either.
    std::fs::create_dir_all(file.join("not-empty")).unwrap();
    let error = Server::builder().data_dir(dir.path()).start().await.err().unwrap();
    assert!(
        matches!(error, StartError::Member(kvorum_consensus::StartError::File(_))),
        "{error:?}"
    );
    assert!(error.to_string().contains("member/starts"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_witness_url_is_not_taken_for_a_bad_data_directory() {
    let error = Server::builder().in_memory().witness_url("nowhere").start().await.err().unwrap();
    assert!(matches!(error, StartError::WitnessUrl(_)), "{error:?}");
    assert!(error.to_string().starts_with("cannot use --witness-url: "), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_survive_an_orderly_restart() {
    let mut cluster = Cluster::of(1).start().await;
    cluster.endpoint(0).put("a", "1").await.unwrap();
    cluster.stop(0).await;
    cluster.restart(0).await;
    assert_eq!(cluster.endpoint(0).get("a").await.unwrap().as_deref(), Some("1"));
}

/// The position of a thread's flags among the fields after its name, in its file `stat`.
const FLAGS_FIELD: usize = 6;
/// The flag of a thread that has left user space for good. A join returns before the kernel removes such a thread from `/proc`.
const PF_EXITING: u64 = 4;

/// The names of this process's threads that belong to members, and its open files below `dir`.
fn traces(dir: &Path) -> Vec<String> {
    let threads = std::fs::read_dir("/proc/self/task").unwrap().filter_map(|task| {
        let stat = std::fs::read_to_string(task.ok()?.path().join("stat")).ok()?;
        let (name, fields) = stat.split_once(" (")?.1.rsplit_once(") ")?;
        let flags: u64 = fields.split(' ').nth(FLAGS_FIELD).unwrap().parse().unwrap();
        (name.starts_with("embed-") && flags & PF_EXITING == 0).then(|| name.to_owned())
    });
    let files = std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|file| {
        let target = std::fs::read_link(file.ok()?.path()).ok()?;
        target.starts_with(dir).then(|| target.display().to_string())
    });
    threads.chain(files).collect()
}

/// Makes a member start its catalog's thread, by asking for the revision at a time.
async fn open_catalog(client: &Client) {
    client.put("a", "1").await.unwrap();
    client.revision_at(SystemTime::now()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn a_dropped_member_leaves_no_thread_and_no_file() {
    // A new thread has its parent's name until it first runs. So another member starts sled's pool of threads, which never exit.
    let other = Cluster::of(1).start().await;
    open_catalog(&other.client()).await;

    let dir = tempfile::tempdir().unwrap();
    // The port stays reserved after the drop, so that no other test can take it.
    let port = Port::reserve();
    let builder = Server::builder()
        .data_dir(dir.path())
        .thread_name_prefix("embed-")
        .listen_client_urls(vec![port.url().parse().unwrap()]);
    let server = builder.start().await.unwrap();
    server.ready().await.unwrap();
    let client = Client::builder().endpoint(port.url()).build().unwrap();
    open_catalog(&client).await;
    let running = traces(dir.path());
    assert!(running.len() > 4 && running.contains(&"embed-catalog".to_owned()), "{running:?}");

    drop(server);
    assert_eq!(traces(dir.path()), Vec::<String>::new());
    // This panics if the member has left its listener open.
    port.listen();
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_are_served_and_peers_taken_in_at_unix_sockets() {
    let dir = tempfile::tempdir().unwrap();
    let url = |name: &str| format!("unix://{}", dir.path().join(name).display()).parse().unwrap();
    let server = Server::builder()
        .in_memory()
        .listen_client_urls(vec![url("clients")])
        .listen_peer_urls(vec![url("peers")])
        .start()
        .await
        .unwrap();
    server.ready().await.unwrap();
    assert_eq!(server.endpoints(), [format!("unix://{}", dir.path().join("clients").display())]);
    assert_eq!(server.peer_urls(), [format!("unix://{}", dir.path().join("peers").display())]);
    let endpoint = Endpoint::new(&server.endpoints()[0]);
    endpoint.put("a", "1").await.unwrap();
    assert_eq!(endpoint.get("a").await.unwrap().as_deref(), Some("1"));
    assert!(UnixStream::connect(dir.path().join("peers")).is_ok());
    server.stop().await.unwrap();
    assert!(!dir.path().join("clients").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_executable_logs_when_it_is_ready_and_ends_with_0() {
    let mut cluster = Cluster::of(1).as_processes().start().await;
    let process = cluster.process(0);
    eventually("the line that says so", async || {
        let said = process.log();
        if said.contains("ready to serve client requests") { Ok(()) } else { Err(said) }
    })
    .await;
    let (status, _) = process.terminate();
    assert_eq!(status.code(), Some(0));
    assert!(!process.log().contains("shutdown took too long"), "{}", process.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn kvorum_dev_serves_until_it_is_told_to_end() {
    let dir = tempfile::tempdir().unwrap();
    let mut process = Process::start(["dev", "--members", "3"], &dir.path().join("log"));
    let said = eventually("the endpoints", async || {
        let said = process.log();
        if said.contains("Ctrl-C") { Ok(said) } else { Err(said) }
    })
    .await;
    let urls: Vec<&str> =
        said.lines().map(str::trim).filter(|l| l.starts_with("http://")).collect();
    assert_eq!(urls.len(), 3, "{said}");
    assert!(said.contains("kvorumctl --endpoints http://127.0.0.1:"), "{said}");
    let endpoints: Vec<_> = urls.iter().map(|url| Endpoint::new(url)).collect();
    endpoints[0].put("greeting", "hello").await.unwrap();
    for endpoint in &endpoints {
        assert_eq!(endpoint.get("greeting").await.unwrap().as_deref(), Some("hello"));
    }
    let (status, _) = process.terminate();
    assert_eq!(status.code(), Some(0), "{}", process.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn members_of_two_clusters_whose_addresses_got_mixed_up_do_not_meet() {
    let old = Cluster::of(1).start().await;
    old.endpoint(0).put("a", "old").await.unwrap();
    // The initial member of another cluster has the address of the old cluster's member in its peer list.
    let stranger = Server::builder()
        .in_memory()
        .name("x")
        .advertise_peer_urls(vec!["http://127.0.0.1:1".parse().unwrap()])
        .initial_cluster(kvorum_server::config::InitialCluster::new([
            ("x".to_owned(), vec!["http://127.0.0.1:1".parse().unwrap()]),
            ("y".to_owned(), vec![old.peer_url(0).parse().unwrap()]),
        ]))
        .start()
        .await
        .unwrap();
    // Two election timeouts, in which the member would join if it could.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(stranger.status().leader, None);
    assert_eq!(old.endpoint(0).get("a").await.unwrap().as_deref(), Some("old"));
    stranger.stop().await.unwrap();
}
