//! Reads single objects from the API server of Kubernetes, with the credentials of the pod.
//!
//! Requests are rare. So each reads the credentials anew, which the kubelet rotates, and opens a connection of its own.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use bytes::Bytes;
use http::{Request, StatusCode, header};
use kvorum_client::http1;
use kvorum_policy::membership::scale_down::{Cause, Scale, Start};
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

    /// The requested pods of a StatefulSet in the pod's namespace. The caller limits the time.
    ///
    /// Only the StatefulSet itself has the first ordinal. Accounts that were set up before 0.5.0 may read only its subresource
    /// `scale`.
    pub(super) async fn scale(&self, name: &str) -> Result<Scale, ApiError> {
        let credentials = self.credentials().await?;
        let namespace = &credentials.namespace;
        let path = format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}");
        let object = match self.get(&path, &credentials).await {
            Err(ApiError::Status { status: StatusCode::FORBIDDEN, .. }) => {
                self.get(&format!("{path}/scale"), &credentials).await?
            }
            object => object?,
        };
        let malformed = || io::Error::other("the API server's response is no StatefulSet or Scale");
        Ok(parse_scale(name, &object).ok_or_else(malformed)?)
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
    ) -> io::Result<(StatusCode, Bytes)> {
        let request = Request::get(path)
            .header(header::HOST, self.authority())
            .header(header::ACCEPT, "application/json")
            .header(header::USER_AGENT, "kvorum")
            .header(header::AUTHORIZATION, format!("Bearer {}", credentials.token));
        let socket = TcpStream::connect((self.host.as_str(), self.port)).await?;
        let stream = credentials.tls.connect(&self.host, socket).await?;
        let response = http1::send(stream, request, RESPONSE_BYTES_MAX).await?;
        Ok((response.status(), response.into_body()))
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

/// Reads a `StatefulSet` or a `Scale`. None for any other object.
fn parse_scale(name: &str, object: &Value) -> Option<Scale> {
    // Kubernetes leaves zeros out.
    let number = |path| u32::try_from(object.pointer(path).map_or(Some(0), Value::as_u64)?).ok();
    let replicas = number("/spec/replicas")?;
    let (first, start) = match object["kind"].as_str()? {
        "StatefulSet" => (number("/spec/ordinals/start")?, Start::Exact),
        "Scale" => (0, Start::Unknown { has_extra_pods: number("/status/replicas")? > replicas }),
        _ => return None,
    };
    Some(Scale { prefix: format!("{name}-"), ordinals: first..first.checked_add(replicas)?, start })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_statefulset_itself_names_the_first_ordinal() {
        let parse = |kind, spec, pod_count: u32| {
            let object = json!({"kind": kind, "spec": spec, "status": {"replicas": pod_count}});
            parse_scale("kv", &object).map(|scale| (scale.ordinals, scale.start))
        };
        let from = |start| json!({"replicas": 3, "ordinals": {"start": start}});
        let unknown = |has_extra_pods| Start::Unknown { has_extra_pods };
        assert_eq!(parse("StatefulSet", json!({"replicas": 3}), 3), Some((0..3, Start::Exact)));
        assert_eq!(parse("StatefulSet", from(5), 3), Some((5..8, Start::Exact)));
        assert_eq!(parse("StatefulSet", from(-1), 3), None);
        assert_eq!(parse("Scale", json!({"replicas": 3}), 3), Some((0..3, unknown(false))));
        assert_eq!(parse("Scale", json!({}), 3), Some((0..0, unknown(true))));
        assert_eq!(parse("Status", json!({}), 0), None);
    }
}
