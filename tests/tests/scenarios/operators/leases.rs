//! Leases by user: their limit, and how `du` and `doctor` show them.

use kvorum_tests::{Cluster, eventually};

use super::{cells, control};

/// Runs `kvorumctl` as a user.
fn control_as(cluster: &Cluster, member: usize, user: &str, line: &str) -> (i32, String, String) {
    control(cluster, member, &format!("--user {user}:secret {line}"))
}

/// The table of leases that `du` shows to a user.
fn leases_shown(cluster: &Cluster, member: usize, user: &str) -> Vec<String> {
    let lines = cells(&control_as(cluster, member, user, "du").1).into_iter();
    lines.skip_while(|line| line != "USER LEASES SIZE").skip(1).collect()
}

/// Regression test: a tenant leaked leases until NOSPACE stopped everybody, and no tool named them.
#[tokio::test(flavor = "multi_thread")]
async fn a_user_that_leaks_leases_is_stopped_and_named() {
    let flags = ["--max-leases-per-user=3", "--bcrypt-cost=4"];
    let mut cluster = Cluster::of(1).as_processes().flags(flags).start().await;
    let client = cluster.client();
    cluster.endpoint(0).grant(0, 3600).await.unwrap();
    for user in ["root", "ada", "bob"] {
        client.user_add(user, "secret").await.unwrap();
    }
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();
    let grant = |cluster: &Cluster, user| control_as(cluster, 0, user, "lease grant 3600");
    for (user, count) in [("root", 4), ("ada", 3), ("bob", 2)] {
        (0..count).for_each(|_| assert_eq!(grant(&cluster, user).0, 0, "{user}"));
    }
    let expected = ["root 4 256 B", "ada 3 of 3 192 B", "bob 2 of 3 128 B", "(none) 1 64 B"];
    assert_eq!(leases_shown(&cluster, 0, "root"), expected);
    assert_eq!(leases_shown(&cluster, 0, "bob"), [expected[2]]);

    cluster.stop(0).await;
    cluster.launch_with(0, &[]);
    eventually("the restart", async || match control_as(&cluster, 0, "root", "get key") {
        (0, ..) => Ok(()),
        (_, _, error) => Err(error),
    })
    .await;
    assert_eq!(leases_shown(&cluster, 0, "root"), expected);
    let (_, _, refusal) = grant(&cluster, "ada");
    assert!(refusal.contains(r#"user "ada" has reached the limit of 3 leases"#), "{refusal}");
    assert!(cluster.process(0).log().contains(r#"limit="leases" client=ada"#));
    let (_, findings, _) = control_as(&cluster, 0, "root", "doctor");
    assert!(findings.contains(r#"user "ada" has 3 of 3 leases"#), "{findings}");

    let (_, granted, _) = grant(&cluster, "bob");
    let id = granted.split(' ').nth(1).expect("an id");
    assert_ne!(grant(&cluster, "bob").0, 0);
    assert_eq!(control_as(&cluster, 0, "bob", &format!("lease revoke {id}")).0, 0);
    assert_eq!(grant(&cluster, "bob").0, 0);
}
