//! The HTTP client of the buckets.
//!
//! The one of `object_store` limits the time of a whole request, so no chunk would ever cross a slow link. This one takes
//! the same options, and limits the time without progress.

use std::fmt::Display;
use std::time::Duration;

use async_trait::async_trait;
use jiff::{Span, SpanRelativeTo};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::{BackoffConfig, ClientConfigKey as Key, ClientOptions, RetryConfig};
use reqwest::{Certificate, ClientBuilder, NoProxy, Proxy};

use super::access::{Access, Purpose};
use super::errors::{transport_error, with_cause};
use super::listing;
use super::progress::{Progress, ResponseBody};

/// A failed request is repeated so often, with a random backoff between these two, and within this time.
const RETRIES_MAX: usize = 8;
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
const RETRY_TIME_MAX: Duration = Duration::from_secs(20);

/// A request ends when no byte has moved for so long, unless a variable sets another time.
const STALL_TIME_MAX: Duration = Duration::from_secs(30);

const USER_AGENT: &str = concat!("kvorum/", env!("CARGO_PKG_VERSION"));

// Even the shortest backoffs outlast two seconds of `503 SlowDown`.
const _: () = assert!(BACKOFF_MIN.as_millis() * RETRIES_MAX as u128 >= 2_000);

pub(super) fn retry_config(access: &Access) -> RetryConfig {
    if access.purpose == Purpose::Witness {
        // One retry at once, for a pooled connection that the server has closed.
        let pause = Duration::from_millis(1);
        let backoff = BackoffConfig { init_backoff: pause, max_backoff: 2 * pause, base: 2.0 };
        return RetryConfig { backoff, max_retries: 1, retry_timeout: RETRY_TIME_MAX };
    }
    RetryConfig {
        backoff: BackoffConfig { init_backoff: BACKOFF_MIN, max_backoff: BACKOFF_MAX, base: 2.0 },
        max_retries: RETRIES_MAX,
        retry_timeout: RETRY_TIME_MAX,
    }
}

#[derive(Debug, Default)]
pub(super) struct Connector {
    /// CAs that are trusted besides those of the system.
    pub(super) certificates: Vec<Certificate>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        match self.service(&Options(options)) {
            Ok(service) => Ok(HttpClient::new(service)),
            Err(text) => {
                Err(object_store::Error::Generic { store: "HTTP client", source: text.into() })
            }
        }
    }
}

impl Connector {
    fn service(&self, options: &Options<'_>) -> Result<Service, String> {
        let user_agent = options.text(Key::UserAgent).unwrap_or_else(|| USER_AGENT.to_owned());
        let builder = ClientBuilder::new()
            .user_agent(user_agent)
            .https_only(!options.flag(Key::AllowHttp)?)
            .tls_danger_accept_invalid_certs(options.flag(Key::AllowInvalidCertificates)?);
        // Transparent decompression would change the sizes of objects.
        let builder = builder.no_gzip().no_brotli().no_zstd().no_deflate();
        let builder = with_http_version(with_connections(builder, options)?, options)?;
        let builder = with_proxy(builder, options)?;
        let builder = match options.flag(Key::NoSystemCertificates)? {
            true => builder.tls_certs_only(self.certificates.clone()),
            false => builder.tls_certs_merge(self.certificates.clone()),
        };
        let limit = options.duration(Key::ReadTimeout)?.or(options.duration(Key::Timeout)?);
        Ok(Service {
            client: builder.build().map_err(|error| with_cause(&error))?,
            stall_time_max: limit.unwrap_or(STALL_TIME_MAX),
        })
    }
}

#[derive(Debug)]
struct Service {
    client: reqwest::Client,
    stall_time_max: Duration,
}

#[async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_listing = listing::is_listing(request.uri());
        let (head, body) = request.into_parts();
        let url = reqwest::Url::parse(&head.uri.to_string())
            .map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        let progress = Progress::new(self.stall_time_max);
        let mut request = reqwest::Request::new(head.method, url);
        *request.headers_mut() = head.headers;
        *request.body_mut() = Some(progress.track(body));

        let response = progress.limit(self.client.execute(request)).await?;
        let response = http::Response::from(response.map_err(transport_error)?)
            .map(|body| HttpResponseBody::new(ResponseBody::new(body, self.stall_time_max)));
        if is_listing && response.status().is_success() {
            return listing::filter(response).await;
        }
        Ok(response)
    }
}

/// The client options, which `object_store` hands out only as the texts of their variables.
struct Options<'a>(&'a ClientOptions);

impl Options<'_> {
    fn text(&self, key: Key) -> Option<String> {
        self.0.get_config_value(&key)
    }

    fn parsed<T, E: Display>(
        &self,
        key: Key,
        parse: impl Fn(&str) -> Result<T, E>,
    ) -> Result<Option<T>, String> {
        self.text(key).map(|text| parse(&text)).transpose().map_err(|error| {
            format!("bad value of the option {}: {error}", key.as_ref().to_ascii_uppercase())
        })
    }

    fn duration(&self, key: Key) -> Result<Option<Duration>, String> {
        self.parsed(key, |text| {
            let span: Span = text.parse()?;
            Duration::try_from(span.to_duration(SpanRelativeTo::days_are_24_hours())?)
        })
    }

    fn flag(&self, key: Key) -> Result<bool, String> {
        let flag = self.parsed(key, |text| match text.to_ascii_lowercase().as_str() {
            "1" | "true" | "on" | "yes" | "y" => Ok(true),
            "0" | "false" | "off" | "no" | "n" => Ok(false),
            _ => Err("expected true or false"),
        })?;
        Ok(flag.unwrap_or(false))
    }
}

fn with_connections(
    mut builder: ClientBuilder,
    options: &Options<'_>,
) -> Result<ClientBuilder, String> {
    if let Some(time) = options.duration(Key::ConnectTimeout)? {
        builder = builder.connect_timeout(time);
    }
    if let Some(time) = options.duration(Key::PoolIdleTimeout)? {
        builder = builder.pool_idle_timeout(time);
    }
    if let Some(count) = options.parsed(Key::PoolMaxIdlePerHost, str::parse)? {
        builder = builder.pool_max_idle_per_host(count);
    }
    Ok(builder)
}

fn with_http_version(
    mut builder: ClientBuilder,
    options: &Options<'_>,
) -> Result<ClientBuilder, String> {
    if options.flag(Key::Http2Only)? {
        builder = builder.http2_prior_knowledge();
    } else if options.flag(Key::Http1Only)? {
        builder = builder.http1_only();
    }
    if let Some(time) = options.duration(Key::Http2KeepAliveTimeout)? {
        builder = builder.http2_keep_alive_timeout(time);
    }
    Ok(builder
        .http2_keep_alive_interval(options.duration(Key::Http2KeepAliveInterval)?)
        .http2_keep_alive_while_idle(options.flag(Key::Http2KeepAliveWhileIdle)?)
        .http2_max_frame_size(options.parsed(Key::Http2MaxFrameSize, str::parse::<u32>)?))
}

/// Without a proxy in the options, `reqwest` follows `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
fn with_proxy(builder: ClientBuilder, options: &Options<'_>) -> Result<ClientBuilder, String> {
    // The error does not show the URL, which may hold a password.
    let parse_url = |url: &str| Proxy::all(url).map_err(reqwest::Error::without_url);
    let Some(proxy) = options.parsed(Key::ProxyUrl, parse_url)? else { return Ok(builder) };
    let excluded = options.text(Key::ProxyExcludes).and_then(|it| NoProxy::from_string(&it));
    let certificate =
        options.parsed(Key::ProxyCaCertificate, |pem| Certificate::from_pem(pem.as_bytes()))?;
    Ok(builder.proxy(proxy.no_proxy(excluded)).tls_certs_merge(certificate))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(key: Key, value: &str) -> Result<Service, String> {
        let options = ClientOptions::new().with_no_system_certificates(true);
        Connector::default().service(&Options(&options.with_config(key, value)))
    }

    #[test]
    fn the_timeout_option_sets_the_time_without_progress() {
        assert_eq!(service(Key::AllowHttp, "yes").unwrap().stall_time_max, STALL_TIME_MAX);
        assert_eq!(service(Key::Timeout, "2m").unwrap().stall_time_max, Duration::from_secs(120));
        assert_eq!(
            service(Key::Timeout, "1m 30s").unwrap().stall_time_max,
            Duration::from_secs(90)
        );
    }

    #[test]
    fn a_bad_option_is_named() {
        assert!(service(Key::ConnectTimeout, "soon").unwrap_err().contains("CONNECT_TIMEOUT"));
        assert!(service(Key::AllowHttp, "maybe").unwrap_err().contains("ALLOW_HTTP"));
    }
}
