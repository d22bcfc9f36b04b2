//! Variables that people bring along from Bitnami's image. `make image-test` runs the image itself.

use kvorum_client::{Client, Config};
use kvorum_tests::eventually;

use crate::deployments::node::Node;
use crate::operators::run;

/// Regression: the variable gave a warning, and the member accepted anonymous writes.
#[tokio::test(flavor = "multi_thread")]
async fn a_password_in_the_environment_enables_authentication_before_any_write() {
    let mut node = Node::new();
    let mut variables: Vec<String> =
        node.adapted("addresses.env").lines().map(Into::into).collect();
    variables.push("ETCD_ROOT_PASSWORD=open-sesame".to_owned());
    let process = node.start(&[format!("--data-dir={}", node.path("data").display())], &variables);
    let endpoint = format!("127.0.0.1:{}", node.port("localhost:2379"));
    let client = Client::new(Config::new([&endpoint])).unwrap();
    eventually("a refusal for lack of a user", async || {
        let error = client.put("key", "value").await.expect_err("an anonymous write").to_string();
        if error.contains("user name is empty") { Ok(()) } else { Err(error) }
    })
    .await;
    let endpoint = format!("--endpoints={endpoint}");
    let (code, _, error) =
        run("kvorumctl", &[&endpoint, "--user=root:open-sesame", "put", "a", "b"], &[]);
    assert_eq!(code, 0, "{error}");
    assert!(!process.log().contains("open-sesame"));
}
