//! Answers the requests that members send to the API server of Kubernetes. `make helm` uses a real one.

use std::io;
use std::sync::{Arc, Mutex};

use kvorum_tls::{KeyPair, Settings, Tls};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::node::Node;

pub struct ApiServer {
    files: Node,
    port: u16,
    tls: Tls,
    set: Mutex<StatefulSet>,
    /// The number of requests that are still to be refused.
    refusals: Mutex<usize>,
}

#[derive(Clone, Copy, Default)]
struct StatefulSet {
    replicas: usize,
    first_ordinal: usize,
    /// The number of pods that exist.
    pod_count: usize,
    /// True if the pods' account may read only the subresource `scale`.
    is_scale_only: bool,
}

impl ApiServer {
    /// Serves until the test's runtime ends.
    pub async fn start() -> Arc<ApiServer> {
        let files = Node::new();
        files.certify(&["ca.crt"], &[["tls.crt", "tls.key"]]);
        files.write("namespace", "stores");
        let certificate = Some(KeyPair::new(files.path("tls.crt"), files.path("tls.key")));
        let tls = Tls::load(Settings { certificate, ..Settings::default() }).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = Arc::new(ApiServer {
            files,
            port,
            tls,
            set: Mutex::default(),
            refusals: Mutex::default(),
        });
        server.set_token("valid");
        let serving = server.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serving.clone().answer(socket));
            }
        });
        server
    }

    /// The variables of a pod.
    pub fn variables(&self) -> [String; 3] {
        [
            "KUBERNETES_SERVICE_HOST=127.0.0.1".to_owned(),
            format!("KUBERNETES_SERVICE_PORT={}", self.port),
            format!("KVORUM_SERVICE_ACCOUNT_DIR={}", self.files.path("").display()),
        ]
    }

    pub fn set_replicas(&self, replicas: usize) {
        self.set.lock().unwrap().replicas = replicas;
    }

    pub fn set_first_ordinal(&self, ordinal: usize) {
        self.set.lock().unwrap().first_ordinal = ordinal;
    }

    pub fn set_pod_count(&self, count: usize) {
        self.set.lock().unwrap().pod_count = count;
    }

    /// Gives the pods the Role of the chart of 0.4.0.
    pub fn allow_scale_only(&self) {
        self.set.lock().unwrap().is_scale_only = true;
    }

    /// Refuses some requests, as a server does that has just started.
    pub fn refuse_next(&self, count: usize) {
        *self.refusals.lock().unwrap() = count;
    }

    fn takes_refusal(&self) -> bool {
        let mut refusals = self.refusals.lock().unwrap();
        let is_due = *refusals > 0;
        *refusals -= usize::from(is_due);
        is_due
    }

    /// Replaces the token of the pods. Only `valid` is accepted.
    pub fn set_token(&self, token: &str) {
        self.files.write("token", token);
    }

    async fn answer(self: Arc<Self>, socket: TcpStream) -> io::Result<()> {
        let mut stream = BufReader::new(self.tls.accept(socket).await?);
        let mut head = String::new();
        while stream.read_line(&mut head).await? > "\r\n".len() {}
        let set = *self.set.lock().unwrap();
        let (status, body) = match head.split(' ').nth(1).unwrap_or_default() {
            _ if !head.contains("Bearer valid\r\n") || self.takes_refusal() => {
                (403, json!({"message": "no role allows this"}))
            }
            "/apis/apps/v1/namespaces/stores/statefulsets/my-kv" if set.is_scale_only => {
                (403, json!({"message": "the role allows only the scale"}))
            }
            "/apis/apps/v1/namespaces/stores/statefulsets/my-kv" => {
                let mut spec = json!({"replicas": set.replicas});
                if set.first_ordinal > 0 {
                    spec["ordinals"] = json!({"start": set.first_ordinal});
                }
                (200, json!({"kind": "StatefulSet", "spec": spec}))
            }
            "/apis/apps/v1/namespaces/stores/statefulsets/my-kv/scale" => {
                let spec = match set.replicas {
                    0 => json!({}),
                    replicas => json!({"replicas": replicas}),
                };
                (200, json!({"kind": "Scale", "spec": spec, "status": {"replicas": set.pod_count}}))
            }
            "/api/v1/nodes/n1" => {
                (200, json!({"metadata": {"labels": {"topology.kubernetes.io/zone": "east"}}}))
            }
            _ => (404, json!({})),
        };
        let body = body.to_string();
        let response =
            format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes()).await?;
        stream.flush().await
    }
}
