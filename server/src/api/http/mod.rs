//! Plain HTTP on the client port: health, version and metrics, for load balancers, kubelets and people, and the JSON
//! [`gateway`] for clients without gRPC.
//!
//! | path | answer |
//! |---|---|
//! | `/health` | JSON, 200 or 503; `?serializable=true` checks only this member, `?exclude=<alarm>` ignores an alarm |
//! | `/livez`, `/readyz` | text, 200 or 503; `?verbose` lists the checks, `?exclude=<check>` skips one |
//! | `/livez/<check>`, `/readyz/<check>` | a single check |
//! | `/version` | JSON |
//! | `/metrics` | Prometheus text, or OpenMetrics if requested; 503 if too many scrapes are pending |
//! | `/debug/vars` | JSON: command line and process id |
//! | `/debug/pprof/...` | [`profiles`] of the process, with `--enable-pprof` |
//! | `/v3/...` | etcd's API as JSON |
//! | `/console/` | a page for people, with `--console` |
//!
//! A member that still opens its data answers only the health checks: it is alive, and not ready.
//!
//! Paths, bodies and status codes are etcd's. For the sake of load balancers, `OPTIONS` is answered on any path, `HEAD`
//! wherever `GET` is, and repeated or trailing slashes are ignored.

mod accept;
mod access;
mod checks;
mod command_line;
mod console;
mod gateway;
mod health;
mod opening;
mod profiles;
mod query;
mod respond;

pub(crate) mod fuzz;

pub(crate) use opening::{answer_early, too_early};

use std::borrow::Cow;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body::Body;
use kvorum_metrics::Registry;
use serde_json::json;

use super::grpc::{Context, GrpcService, ReplyBody};
use crate::config::version::{Versions, reported};
use crate::config::{ConsoleAccess, GatewayOptions};
use crate::limits::memory::Account;
use query::Query;

/// The answer to HTTP on the client URLs if HTTP has URLs of its own.
const ONLY_GRPC: &str =
    "this URL serves gRPC alone; HTTP is served on the URLs of --listen-client-http-urls";

/// The response to a request that is not gRPC on a URL that serves nothing else.
pub(crate) fn only_grpc() -> Response<ReplyBody> {
    respond::error(StatusCode::NOT_FOUND, ONLY_GRPC.to_owned())
}

/// Answers one request that is not gRPC. The JSON gateway makes calls of `service`.
pub(crate) async fn answer<B>(
    service: &GrpcService,
    options: &GatewayOptions,
    request: Request<B>,
) -> Response<ReplyBody>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
{
    if !service.caller().is_tls
        && let Err(refusal) = access::check_host(options, &request)
    {
        return *refusal;
    }
    let path = normalize(request.uri().path()).into_owned();
    // The name of the paths in etcd 3.3.
    let path = match path.strip_prefix("/v3beta/") {
        Some(rest) => format!("{}{rest}", gateway::PREFIX),
        None => path,
    };
    let is_gateway = options.is_enabled && format!("{path}/").starts_with(gateway::PREFIX);
    let page = name_below(console::PREFIX, &path).filter(|_| options.console != ConsoleAccess::Off);
    let is_private = is_gateway || page.is_some() || path.starts_with("/debug/");
    let readable_by = access::readable_by(options, request.headers(), is_private);
    let (method, account) = (request.method().clone(), &service.caller().account);
    let profile = name_below(profiles::PREFIX, &path).filter(|_| options.has_profiles);
    let answer = if is_gateway && method != Method::OPTIONS {
        answer_gateway(service, options, &path, request).await
    } else if let Some(name) = page.filter(|_| method != Method::OPTIONS) {
        charged(console::answer(service.context(), options.console, &method, name), account)
    } else if let Some(name) = profile.filter(|_| method != Method::OPTIONS) {
        let uri = request.map(drop).uri().clone();
        charged(profiles::answer(service.context(), &method, name, &Query::of(&uri)).await, account)
    } else {
        // The body is dropped first: it cannot be borrowed by a task that may move to another thread.
        charged(answer_path(service.context(), &request.map(drop), &path).await, account)
    };
    let answer = match readable_by {
        Some(origin) => respond::to_origin(origin, answer),
        None => answer,
    };
    respond::to_method(&method, answer)
}

async fn answer_gateway<B>(
    service: &GrpcService,
    options: &GatewayOptions,
    path: &str,
    request: Request<B>,
) -> Response<ReplyBody>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
{
    if let Err(refusal) = access::check_page(options, &request) {
        return *refusal;
    }
    gateway::answer(service, path, request)
        .await
        .map(|body| body.charged(&service.caller().account))
}

/// Charges a page to its client, or refuses it if the client has too many unread ones.
fn charged(page: Response<ReplyBody>, account: &Account) -> Response<ReplyBody> {
    match account.admit_response(0) {
        Ok(()) => page.map(|body| body.charged(account)),
        Err(shortage) => {
            respond::error(StatusCode::TOO_MANY_REQUESTS, format!("memory: {shortage}"))
        }
    }
}

/// Answers one request on a metrics URL, which serves only metrics and health.
pub(crate) async fn answer_scrape<B>(
    context: &Context,
    account: &Account,
    request: &Request<B>,
) -> Response<ReplyBody> {
    let path = normalize(request.uri().path());
    let answer = match &*path {
        "/version" | "/debug/vars" => respond::not_found(),
        _ => charged(answer_path(context, request, &path).await, account),
    };
    respond::to_method(request.method(), respond::to_any_origin(answer))
}

async fn answer_path<B>(
    context: &Context,
    request: &Request<B>,
    path: &str,
) -> Response<ReplyBody> {
    if request.method() == Method::OPTIONS {
        return Response::new(ReplyBody::plain(Bytes::new()));
    }
    let query = Query::of(request.uri());
    let checks = checks::find(path);
    let is_known =
        checks.is_some() || matches!(path, "/version" | "/health" | "/metrics" | "/debug/vars");
    if !is_known {
        return respond::not_found();
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return respond::method_not_allowed();
    }
    match checks {
        Some(checks) => checks::answer(context, path, checks, &query).await,
        None if path == "/version" => {
            respond::json(version(context.reader().downgrade().is_some()))
        }
        None if path == "/metrics" => metrics(context, request.headers()).await,
        None if path == "/debug/vars" => respond::json(variables()),
        None => health::answer(context, &query).await,
    }
}

/// Removes repeated and trailing slashes from a path.
fn normalize(path: &str) -> Cow<'_, str> {
    if !path.contains("//") && (path == "/" || !path.ends_with('/')) {
        return Cow::Borrowed(path);
    }
    let names = path.split('/').filter(|name| !name.is_empty());
    Cow::Owned(names.fold(String::new(), |path, name| path + "/" + name))
}

/// The name of a page if `path` is `folder` or lies in it. The folder itself has the empty name.
fn name_below<'a>(folder: &str, path: &'a str) -> Option<&'a str> {
    let rest = path.strip_prefix(folder)?;
    if rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
}

/// Returns the metrics as OpenMetrics if the client prefers that, as Prometheus does, otherwise in the text format that
/// all tools read.
async fn metrics(context: &Context, headers: &HeaderMap) -> Response<ReplyBody> {
    let is_open = accept::prefers_openmetrics(headers);
    match context.pages.page().await {
        Ok(page) if is_open => respond::page(Registry::CONTENT_TYPE, page.open),
        Ok(page) => respond::page(Registry::PLAIN_CONTENT_TYPE, page.plain),
        Err(reason) => respond::error(StatusCode::SERVICE_UNAVAILABLE, reason.to_string()),
    }
}

/// Part of Go's expvar page.
fn variables() -> String {
    json!({ "cmdline": command_line::words(), "pid": std::process::id() }).to_string()
}

fn version(is_downgrading: bool) -> String {
    let Versions { server, cluster, storage, kvorum } = reported(is_downgrading);
    format!(
        r#"{{"etcdserver":"{server}","etcdcluster":"{cluster}","storage":"{storage}","kvorum":"{kvorum}"}}"#
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn extra_slashes_are_ignored() {
        for (path, tidied) in [
            ("/health", "/health"),
            ("//health", "/health"),
            ("/health/", "/health"),
            ("/livez//serializable_read/", "/livez/serializable_read"),
            ("/", "/"),
            ("//", ""),
        ] {
            assert_eq!(super::normalize(path), tidied);
        }
    }

    #[test]
    fn console_and_profiles_have_folders_of_their_own() {
        let found = |path: &'static str| {
            [super::console::PREFIX, super::profiles::PREFIX]
                .map(|folder| super::name_below(folder, path))
        };
        for (path, names) in [
            ("/console", [Some(""), None]),
            ("/console/page.js", [Some("page.js"), None]),
            ("/consoles", [None, None]),
            ("/debug/pprof", [None, Some("")]),
            ("/debug/pprof/heap", [None, Some("heap")]),
            ("/debug/pprofx", [None, None]),
            ("/debug/vars", [None, None]),
            ("/v3/kv/range", [None, None]),
        ] {
            assert_eq!(found(path), names, "{path}");
        }
    }

    #[test]
    fn the_version_is_json_with_the_api_that_is_spoken_and_kvorums_own() {
        let found: serde_json::Value = serde_json::from_str(&super::version(false)).unwrap();
        let wanted = serde_json::json!({
            "etcdserver": "3.7.4",
            "etcdcluster": "3.7.0",
            "storage": "3.7.0",
            "kvorum": env!("CARGO_PKG_VERSION"),
        });
        assert_eq!(found, wanted);
    }
}
