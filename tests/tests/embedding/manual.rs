//! The Rust examples of the user docs, compiled and run as a program outside of kvorum would use them.
//!
//! Each example stands here as it is on its page, apart from the [`SUBSTITUTES`]. The first test fails for an example that is missing
//! or differs, so change the page and this file together. This module imports nothing that an example has to import itself.

/// The folders under `docs` that are not for users.
const INTERNAL_FOLDERS: [&str; 2] = ["decisions", "internals"];

/// Paths and ports of the manual that a test must not use, and the expressions that stand for them here.
const SUBSTITUTES: [(&str, &str); 3] = [
    (r#""/var/lib/app""#, "dir.path()"),
    (r#"["127.0.0.1:2379", "127.0.0.1:22379"]"#, "cluster.client_urls()"),
    ("2379", "port.number()"),
];

type Outcome = Result<(), Box<dyn std::error::Error>>;

#[test]
fn every_example_of_the_user_docs_is_in_this_file() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let docs = walkdir::WalkDir::new(root.join("docs")).into_iter();
    let docs =
        docs.filter_entry(|entry| !INTERNAL_FOLDERS.iter().any(|name| entry.file_name() == *name));
    let files = docs.map(|entry| entry.unwrap().into_path()).chain([root.join("README.md")]);
    let compiled = without_layout(include_str!("manual.rs"));
    let mut example_count = 0;
    for page in files.filter(|path| path.extension().is_some_and(|extension| extension == "md")) {
        for block in std::fs::read_to_string(&page).unwrap().split("```rust").skip(1) {
            let (example, _) = block.split_once("```").expect("a code block ends");
            let runnable = SUBSTITUTES
                .iter()
                .fold(example.to_owned(), |text, (shown, run)| text.replace(shown, run));
            let is_compiled = compiled.contains(&without_layout(&runnable));
            assert!(is_compiled, "no test has this example of {}:{runnable}", page.display());
            example_count += 1;
        }
    }
    assert!(example_count >= 10, "the walk found only {example_count} examples");
}

/// Removes the characters that rustfmt adds when it indents or wraps code.
fn without_layout(code: &str) -> String {
    code.chars().filter(|character| !character.is_whitespace() && *character != ',').collect()
}

#[tokio::test]
async fn a_server_starts_and_stops() -> Outcome {
    let dir = tempfile::tempdir()?;

    use kvorum_server::Server;

    let server = Server::builder().data_dir(dir.path()).start().await?;
    // The ports are open now. This waits until there is a leader, and the member has caught up.
    server.ready().await?;
    println!("revision {}, served at {:?}", server.revision(), server.endpoints());
    server.stop().await?;

    Ok(())
}

#[tokio::test]
async fn a_cluster_serves_a_client() -> Outcome {
    use kvorum_client::Client;
    use kvorum_server::Cluster;

    let cluster = Cluster::builder().members(3).start().await?;
    let client = Client::builder().endpoints(cluster.endpoints()).connect().await?;
    client.put("fruit", "apple").await?;
    cluster.stop().await?;

    Ok(())
}

#[tokio::test]
async fn settings_reach_a_server() -> Outcome {
    let dir = tempfile::tempdir()?;
    let port = kvorum_tests::Port::reserve();

    use std::time::Duration;

    use kvorum_server::Server;
    use kvorum_server::config::ServerUrl;

    let server = Server::builder()
        .data_dir(dir.path())
        .listen_client_urls(vec![ServerUrl::http("127.0.0.1", port.number())])
        .election_timeout(Duration::from_secs(2))
        .quota_backend_bytes(Some(8 << 30))
        .start()
        .await?;

    assert_eq!(server.endpoints(), [port.url()]);
    Ok(())
}

#[tokio::test]
async fn settings_reach_each_member_of_a_cluster() -> Outcome {
    use kvorum_server::Cluster;

    let dir = tempfile::tempdir()?;

    let cluster = Cluster::builder()
        .members(3)
        .data_dir(dir.path())
        .configure(|number, member| member.name(format!("app-{number}")))
        .start()
        .await?;

    let endpoint = kvorum_tests::Endpoint::new(&cluster.endpoints()[0]);
    kvorum_tests::eventually("the configured names", async || {
        let members = endpoint.member_list().await.map_err(|status| status.to_string())?;
        let named_count = members.iter().filter(|member| member.name.starts_with("app-")).count();
        if named_count == 3 { Ok(()) } else { Err(format!("{members:?}")) }
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn flags_reach_a_server() -> Outcome {
    let dir = tempfile::tempdir()?;
    let (clients, peers) = (kvorum_tests::Port::reserve(), kvorum_tests::Port::reserve());
    let arguments = [
        format!("--data-dir={}", dir.path().display()),
        format!("--listen-client-urls={}", clients.url()),
        format!("--advertise-client-urls={}", clients.url()),
        format!("--listen-peer-urls={}", peers.url()),
        format!("--initial-advertise-peer-urls={}", peers.url()),
    ];
    let (arguments, variables) = (arguments.map(Into::into), []);

    use kvorum_server::Builder;
    use kvorum_server::config::{Command, read};

    let Command::Serve(options) = read(arguments, variables)?.command else {
        return Err("this program only runs a member".into());
    };
    let server = Builder::from_options(*options).start().await?;

    assert_eq!(server.endpoints(), [clients.url()]);
    Ok(())
}

#[tokio::test]
async fn a_service_of_the_program_answers() -> Outcome {
    let greeter = crate::services::Echo;

    let server = kvorum_server::Server::builder().in_memory().add_service(greeter).start().await?;

    server.ready().await?;
    let endpoint = kvorum_tests::Endpoint::new(&server.endpoints()[0]);
    assert_eq!(crate::services::say(&endpoint, "hello").await?, "hello");
    Ok(())
}

#[tokio::test]
async fn a_program_sees_the_failure_of_its_member() {
    async fn supervise(server: &kvorum_server::Server) -> Outcome {
        match server.wait().await {
            Err(error) if error.is_removed() => println!("the cluster has removed this member"),
            ended => ended?,
        }

        Ok(())
    }

    let cluster = kvorum_testkit::Cluster::of(1).in_memory().start().await;
    cluster.fail_next_sync(0);
    let client = cluster.client();
    let (_, ended) = tokio::join!(client.put("a", "1"), supervise(cluster.server(0)));
    let error = ended.unwrap_err().to_string();
    assert!(error.contains("the test made this sync fail"), "{error}");
}

#[tokio::test]
async fn a_value_outlives_the_leader() {
    let mut cluster = kvorum_testkit::Cluster::of(3).in_memory().start().await;
    let client = cluster.client();
    client.put("greeting", "hello").await.unwrap();
    let leader = cluster.wait_leader().await;
    cluster.kill(leader);
    assert_eq!(client.get("greeting").await.unwrap().unwrap().value, "hello");
}

#[tokio::test]
async fn a_cluster_with_long_timeouts_serves() {
    use std::time::Duration;

    use kvorum_server::Builder;

    fn calm(member: Builder) -> Builder {
        member
            .heartbeat_interval(Duration::from_millis(500))
            .election_timeout(Duration::from_secs(5))
    }

    let cluster = kvorum_testkit::Cluster::of(3).in_memory().configure(calm).start().await;
    cluster.client().put("a", "1").await.unwrap();
}

#[tokio::test]
async fn a_lease_expires_without_a_wait() {
    let cluster = kvorum_testkit::Cluster::of(1).in_memory().start().await;

    use kvorum_testkit::client::txn;

    let client = cluster.client();
    let lease = client.lease_grant(3600, 0).await.unwrap().id;
    client.put_with(txn::put("owner", "ada").lease(lease).into()).await.unwrap();
    cluster.advance(std::time::Duration::from_secs(3700)).await;
    assert_eq!(client.get("owner").await.unwrap(), None);
}

#[tokio::test]
async fn the_majority_accepts_writes() {
    use kvorum_testkit::{Cluster, eventually};

    let mut cluster = Cluster::of(3).in_memory().dump_on_failure().start().await;
    let isolated = cluster.isolate_leader().await;
    let majority = cluster.client_of((isolated + 1) % 3);
    eventually("a write without the old leader", async || majority.put("a", "1").await).await;
    cluster.heal();
}

#[tokio::test]
async fn a_client_puts_and_gets() -> Outcome {
    let cluster = kvorum_testkit::Cluster::of(2).in_memory().start().await;

    use kvorum_client::Client;

    let client = Client::builder().endpoints(cluster.client_urls()).connect().await?;
    client.put("fruit", "apple").await?;
    let found = client.get("fruit").await?;
    assert_eq!(found.unwrap().value, "apple");

    Ok(())
}

#[tokio::test]
async fn only_the_first_transaction_claims_a_job() -> Outcome {
    let cluster = kvorum_testkit::Cluster::of(1).in_memory().start().await;
    let client = cluster.client();
    for is_first in [true, false] {
        use kvorum_client::txn::{get, key, put, when};

        let answer = when(key("job/7").is_absent())
            .then(put("job/7", "mine"))
            .otherwise(get("job/7"))
            .commit(&client)
            .await?;
        if !answer.succeeded {
            println!("taken by {:?}", answer.kvs(0)[0].value);
        }

        assert_eq!(answer.succeeded, is_first);
    }
    Ok(())
}

#[tokio::test]
async fn a_watch_continues_after_a_read() -> Outcome {
    let cluster = kvorum_testkit::Cluster::of(1).in_memory().start().await;
    let client = cluster.client();
    client.put("services/old", "1").await?;
    // The example runs for ever, so the test reads what it prints.
    let (printer, mut printed) = tokio::sync::mpsc::unbounded_channel();
    macro_rules! println {
        ($($arguments:tt)*) => { printer.send(format!($($arguments)*))? };
    }
    let watching = async {
        use kvorum_client::{WatchOptions, prefix_request};

        let current = client.range(prefix_request("services/")).await?;
        let next = current.header.unwrap_or_default().revision + 1;
        let mut watch =
            client.watch("services/", WatchOptions::new().prefix().start_revision(next));
        while let Some(update) = watch.next().await {
            println!("{:?}", update?.events);
        }

        Outcome::Ok(())
    };
    let writing = kvorum_testkit::eventually("a printed event", async || {
        client.put("services/new", "2").await.unwrap();
        printed.try_recv()
    });
    tokio::select! {
        ended = watching => panic!("the watch has ended: {ended:?}"),
        line = writing => assert!(line.contains("services/new") && !line.contains("services/old"), "{line}"),
    }
    Ok(())
}

#[tokio::test]
async fn only_the_owner_of_a_lock_writes() -> Outcome {
    use kvorum_client::concurrency::{Mutex, Session, SessionOptions};
    use kvorum_client::txn::{put, when};

    let cluster = kvorum_testkit::Cluster::of(1).in_memory().start().await;
    let client = &cluster.client();
    let session = Session::open(client, SessionOptions::new()).await?;
    let lock = Mutex::new(&session, "report").lock().await?;
    let write = async |text: &'static str| {
        let answer = when(lock.is_owner()).then(put("report-page", text)).commit(client).await?;

        Ok::<_, kvorum_client::Error>(answer.succeeded)
    };
    assert!(write("as the owner").await?);
    client.lease_revoke(session.lease()).await?;
    assert!(!write("without the lock").await?);
    Ok(())
}
