//! Takes each HTTP request to the code for its path.

use std::borrow::Cow;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use kvorum_client::secrets::redacted_arguments;
use kvorum_metrics::Registry;
use serde_json::json;

use super::query::Query;
use super::{accept, access, checks, health, paths, respond};
use crate::api::grpc::{CallBody, Context, GrpcService, ReplyBody};
use crate::config::version::{Versions, reported};
use crate::config::{ConsoleAccess, GatewayOptions};
use crate::limits::memory::Account;

/// The answer to HTTP on the client URLs if HTTP has URLs of its own.
const ONLY_GRPC: &str =
    "this URL serves gRPC alone; HTTP is served on the URLs of --listen-client-http-urls";

/// The reply to `/console/` without `--console`.
#[cfg(feature = "console")]
const CONSOLE_IS_OFF: &str = "\
The console is off. Start this member with --console=read to turn it on, or with --console=write to change keys there too.";

/// The response to a request that is not gRPC on a URL that serves nothing else.
pub(crate) fn only_grpc() -> Response<ReplyBody> {
    respond::error(StatusCode::NOT_FOUND, ONLY_GRPC.to_owned())
}

/// Answers one request that is not gRPC. The JSON gateway makes calls of `service`.
pub(crate) async fn answer(
    service: &GrpcService,
    options: &GatewayOptions,
    request: Request<impl CallBody>,
) -> Response<ReplyBody> {
    if !service.caller().is_tls
        && let Err(refusal) = access::check_host(options, &request)
    {
        return *refusal;
    }
    let path = normalize(request.uri().path()).into_owned();
    // The name of the paths in etcd 3.3.
    let path = match path.strip_prefix("/v3beta/") {
        Some(rest) => format!("{}{rest}", paths::GATEWAY),
        None => path,
    };
    let is_private = is_gateway(options, &path)
        || console_page(options, &path).is_some()
        || path.starts_with("/debug/");
    let readable_by = access::readable_by(options, request.headers(), is_private);
    let method = request.method().clone();
    let answer = route(service, options, &path, request).await;
    let answer = match readable_by {
        Some(origin) => respond::to_origin(origin, answer),
        None => answer,
    };
    respond::to_method(&method, answer)
}

#[cfg_attr(not(any(feature = "gateway", feature = "pprof")), expect(unused_variables))]
async fn route(
    service: &GrpcService,
    options: &GatewayOptions,
    path: &str,
    request: Request<impl CallBody>,
) -> Response<ReplyBody> {
    let context = service.context();
    let account = &service.caller().account;
    let is_preflight = request.method() == Method::OPTIONS;
    #[cfg(feature = "gateway")]
    if is_gateway(options, path) && !is_preflight {
        if let Err(refusal) = access::check_page(options, &request) {
            return *refusal;
        }
        return super::gateway::answer(service, path, request)
            .await
            .map(|body| body.charged(account));
    }
    // The body is dropped first: it cannot be borrowed by a task that may move to another thread.
    let request = request.map(drop);
    #[cfg(feature = "console")]
    if let Some(name) = console_page(options, path).filter(|_| !is_preflight) {
        let page = super::console::answer(context, options.console, request.method(), name);
        return charged(page, account);
    }
    #[cfg(feature = "pprof")]
    if let Some(name) =
        name_below(paths::PROFILES, path).filter(|_| options.has_profiles && !is_preflight)
    {
        let query = Query::of(request.uri());
        let page = super::profiles::answer(context, request.method(), name, &query).await;
        return charged(page, account);
    }
    #[cfg(feature = "console")]
    if path == paths::CONSOLE && !is_preflight {
        return respond::error(StatusCode::NOT_FOUND, CONSOLE_IS_OFF.to_owned());
    }
    charged(answer_path(context, &request, path).await, account)
}

fn is_gateway(options: &GatewayOptions, path: &str) -> bool {
    options.is_enabled && format!("{path}/").starts_with(paths::GATEWAY)
}

fn console_page<'a>(options: &GatewayOptions, path: &'a str) -> Option<&'a str> {
    name_below(paths::CONSOLE, path).filter(|_| options.console != ConsoleAccess::Off)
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
pub(super) fn normalize(path: &str) -> Cow<'_, str> {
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
    json!({ "cmdline": redacted_arguments(), "pid": std::process::id() }).to_string()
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
            [super::paths::CONSOLE, super::paths::PROFILES]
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
