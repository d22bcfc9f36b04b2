//! Reads single objects from the API server of Kubernetes, with the credentials of the pod.
//!
//! Requests are rare. So each reads the credentials anew, which the kubelet rotates, and opens a connection of its own.

use std::future::poll_fn;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::{env, fs, io};

use futures_util::future::join;
use http::{Request, StatusCode, header};
use http_body::Body;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use kvorum_policy::membership::scale_down::Cause;
use kvorum_tls::{Settings, Tls};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;

use crate::config::ConfigError;

/// The largest response. Kubernetes stores no object above 1.5 MiB.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// The API server of the cluster in which this process runs.
pub(super) struct ApiServer {
    host: String,
    port: u16,
    credentials_dir: PathBuf,
}

/// The reason why an object was not read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ApiError {
    #[error("the API server answers {status}: {message}")]
    Status { status: StatusCode, message: String },
    #[error(transparent)]
    Io(#[from] io::Error),
}

struct Credentials {
    namespace: String,
    token: String,
    tls: Tls,
}

impl ApiServer {
    /// Finds the server by the variables that every pod has.
    pub(super) fn of_pod(credentials_dir: &Path) -> Result<ApiServer, ConfigError> {
        let host = env::var("KUBERNETES_SERVICE_HOST").ok();
        let port = env::var("KUBERNETES_SERVICE_PORT").ok().and_then(|port| port.parse().ok());
        let (host, port) = host.zip(port).ok_or(ConfigError::Usage(
            "--autopilot-statefulset and --zone-from-node need a pod's KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT",
        ))?;
        Ok(ApiServer { host, port, credentials_dir: credentials_dir.to_owned() })
    }

    /// The requested replicas of a StatefulSet in the pod's namespace. The caller limits the time.
    pub(super) async fn replicas(&self, name: &str) -> Result<u32, ApiError> {
        let credentials = self.credentials().await?;
        let namespace = &credentials.namespace;
        let path = format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}/scale");
        let scale = self.get(&path, &credentials).await?;
        // Zero is left out.
        let replicas = scale["spec"].get("replicas").map_or(Some(0), Value::as_u64);
        let replicas =
            replicas.filter(|_| scale["kind"] == "Scale").and_then(|it| it.try_into().ok());
        Ok(replicas.ok_or_else(|| io::Error::other("the API server's response is no Scale"))?)
    }

    /// The zone of a node, if it has one. The caller limits the time.
    pub(super) async fn zone(&self, node: &str) -> Result<Option<String>, ApiError> {
        let node = self.get(&format!("/api/v1/nodes/{node}"), &self.credentials().await?).await?;
        let zone = node["metadata"]["labels"]["topology.kubernetes.io/zone"].as_str();
        Ok(zone.filter(|zone| !zone.is_empty()).map(str::to_owned))
    }

    async fn credentials(&self) -> io::Result<Credentials> {
        let dir = self.credentials_dir.clone();
        spawn_blocking(move || Credentials::read(&dir)).await?
    }

    async fn get(&self, path: &str, credentials: &Credentials) -> Result<Value, ApiError> {
        let name_server = |error| io::Error::other(format!("{}: {error}", self.authority()));
        let (status, body) = self.exchange(path, credentials).await.map_err(name_server)?;
        // A proxy's error page is no JSON.
        let object: Value = serde_json::from_slice(&body).unwrap_or_default();
        if status == StatusCode::OK {
            return Ok(object);
        }
        let message = object["message"].as_str().unwrap_or(path).to_owned();
        Err(ApiError::Status { status, message })
    }

    async fn exchange(
        &self,
        path: &str,
        credentials: &Credentials,
    ) -> io::Result<(StatusCode, Vec<u8>)> {
        let request = Request::get(path)
            .header(header::HOST, self.authority())
            .header(header::ACCEPT, "application/json")
            .header(header::USER_AGENT, "kvorum")
            .header(header::AUTHORIZATION, format!("Bearer {}", credentials.token))
            .body(String::new())
            .map_err(io::Error::other)?;
        let socket = TcpStream::connect((self.host.as_str(), self.port)).await?;
        let stream = TokioIo::new(credentials.tls.connect(&self.host, socket).await?);
        let (mut sender, connection) = http1::handshake(stream).await.map_err(io::Error::other)?;
        let requesting = async move {
            let response = sender.send_request(request).await.map_err(io::Error::other)?;
            Ok((response.status(), read_body(response.into_body()).await?))
        };
        // The connection ends when the sender is dropped, and passes its errors to the request.
        join(requesting, connection).await.0
    }

    fn authority(&self) -> String {
        let ApiServer { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}

impl ApiError {
    pub(super) fn cause(&self) -> Cause {
        match self {
            ApiError::Status { status: StatusCode::NOT_FOUND, .. } => Cause::Deleted,
            ApiError::Status {
                status: StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, ..
            } => Cause::Denied,
            ApiError::Status { .. } | ApiError::Io(_) => Cause::Unavailable,
        }
    }
}

impl Credentials {
    fn read(dir: &Path) -> io::Result<Credentials> {
        let line = |name| match fs::read_to_string(dir.join(name)) {
            Ok(text) => Ok(text.trim().to_owned()),
            Err(error) => Err(io::Error::other(format!("{}: {error}", dir.join(name).display()))),
        };
        let settings = Settings { trusted_ca: Some(dir.join("ca.crt")), ..Settings::default() };
        Ok(Credentials {
            token: line("token")?,
            namespace: line("namespace")?,
            tls: Tls::load(settings).map_err(io::Error::other)?,
        })
    }
}

async fn read_body(mut body: Incoming) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        bytes.extend_from_slice(&frame.map_err(io::Error::other)?.into_data().unwrap_or_default());
        if bytes.len() > RESPONSE_BYTES_MAX {
            return Err(io::Error::other(format!(
                "the response exceeds {RESPONSE_BYTES_MAX} bytes"
            )));
        }
    }
    Ok(bytes)
}
