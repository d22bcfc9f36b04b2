//! Writes a cluster with authentication, from version 0.5.0 on: two members with autopilot and a witness, at three moments.

use std::path::Path;

use kvorum_client::{Client, Config, Credentials};
use kvorum_tests::Endpoint;

use crate::Kvorumctl;
use crate::clusters::{save_folders, stop, write_answers, write_round};
use crate::sockets::{SocketCluster, WITNESS_FOLDER, wait_for_release};

const MEMBERS: [&str; 2] = ["m0", "m1"];
const FOLDERS: [&str; 3] = ["m0", "m1", WITNESS_FOLDER];

/// Saves the cluster after a kill that follows `auth enable`, after a stop, and after a kill that follows a change of password.
pub async fn write(folder: &Path) {
    let mut cluster = SocketCluster::new(&MEMBERS);
    let endpoint = start(&mut cluster).await;
    write_round(&endpoint, "first", 1).await;
    endpoint.put("key/00", "readable").await.expect("a put");
    let kvorumctl = Kvorumctl::at(&endpoint).expect("the command line names kvorumctl");
    kvorumctl.add_users();
    kvorumctl.change_users();
    write_answers(&endpoint, folder).await;
    client(&endpoint, None).auth_enable().await.expect("root has its role");
    kill(&mut cluster);
    save_folders(&cluster, &FOLDERS, &folder.join("killed-after-enable"));

    start(&mut cluster).await;
    for name in MEMBERS {
        stop(&mut cluster, name);
    }
    save_folders(&cluster, &FOLDERS, &folder.join("stopped"));

    let root = Credentials { user: "root".to_owned(), password: "secret".to_owned() };
    let root = client(&start(&mut cluster).await, Some(root));
    root.user_change_password("reader", "changed").await.expect("the password changes");
    kill(&mut cluster);
    save_folders(&cluster, &FOLDERS, &folder.join("killed-after-passwd"));
}

/// Starts both members, and waits until a write needs both of them. Returns a connection to the first.
async fn start(cluster: &mut SocketCluster) -> Endpoint {
    for name in MEMBERS {
        cluster.launch_with_witness(name);
    }
    for name in MEMBERS {
        cluster.wait_for_page(name, "/readyz", "200 OK").await;
        cluster.wait_for_page(name, "/metrics", "\nkvorum_witness_has_vote 1").await;
    }
    wait_for_release(&cluster.path(WITNESS_FOLDER)).await;
    cluster.endpoint(MEMBERS[0])
}

/// Kills both members before either can record that its last entry is committed.
fn kill(cluster: &mut SocketCluster) {
    let processes = MEMBERS.map(|name| cluster.take(name));
    for process in &processes {
        process.pause();
    }
    for process in processes {
        process.kill();
    }
}

fn client(endpoint: &Endpoint, credentials: Option<Credentials>) -> Client {
    let mut config = Config::new([endpoint.url()]);
    config.credentials = credentials;
    Client::new(config).expect("a URL is an endpoint")
}
