//! Answers the browser.
//!
//! Invariants: without the secret prefix, or with a Host that is not loopback, every request gets the same 404, so neither another user of
//! the machine nor another site in the browser can read with the viewer's certificate; nothing is changed, and only GET is answered.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::Response;

use crate::cache::{Cache, Known, Read};
use crate::figures::now_us;
use crate::load::drills::Reports;
use crate::load::purposes::Purposes;
use crate::load::{Sources, is_current, load};
use crate::page::{self, Context};
use crate::route::{Query, View};
use crate::watch::Watch;
use crate::words::Lang;

const HTML: &str = "text/html; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";
const POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";
/// A drill's report brings its own style, and has no script.
const REPORT_POLICY: &str =
    "default-src 'self'; style-src 'unsafe-inline'; script-src 'none'; frame-ancestors 'none'";
/// The script sends this header when an open page asks again by itself.
const REFRESH: &str = "tercet-refresh";

/// What all requests share.
pub(crate) struct Server {
    pub(crate) prefix: String,
    pub(crate) viewer: Option<String>,
    pub(crate) reports: Option<Reports>,
    pub(crate) watch: Arc<Watch>,
    pub(crate) cache: Cache,
}

/// Whether a Host names this machine. The port may be any, because `ssh -L` may change it.
fn is_loopback(host: &str) -> bool {
    let name =
        host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    let address = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
    name.eq_ignore_ascii_case("localhost")
        || address.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// The path behind the prefix, if the request may be answered.
fn admit<'a>(prefix: &str, request: &'a Parts) -> Result<&'a str, StatusCode> {
    let hosts: Vec<_> = request.headers.get_all(header::HOST).iter().collect();
    let is_here = matches!(hosts[..], [host] if host.to_str().is_ok_and(is_loopback))
        && request.uri.authority().is_none_or(|authority| is_loopback(authority.as_str()));
    let path = request.uri.path().strip_prefix('/').unwrap_or_default();
    let (given, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
    // Takes the same time wherever the first difference is.
    let difference = given.bytes().zip(prefix.bytes()).fold(0, |all, (one, other)| all | (one ^ other));
    if !is_here || given.len() != prefix.len() || difference != 0 {
        Err(StatusCode::NOT_FOUND)
    } else if request.method == Method::GET {
        Ok(rest)
    } else {
        Err(StatusCode::METHOD_NOT_ALLOWED)
    }
}

fn respond(status: StatusCode, content_type: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    for (name, value) in [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response = with(response, name, value);
    }
    response
}

fn with(mut response: Response, name: HeaderName, value: &str) -> Response {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
    response
}

fn refuse(status: StatusCode) -> Response {
    let response = respond(status, TEXT, format!("{status}\n"));
    if status == StatusCode::METHOD_NOT_ALLOWED { with(response, header::ALLOW, "GET") } else { response }
}

/// Answers any request.
pub(crate) async fn answer(State(server): State<Arc<Server>>, request: Request) -> Response {
    let (request, _) = request.into_parts();
    let path = match admit(&server.prefix, &request).map(|rest| rest.strip_prefix('/')) {
        Ok(Some(path)) => path,
        Ok(None) => {
            return with(refuse(StatusCode::FOUND), header::LOCATION, &format!("/{}/", server.prefix));
        }
        Err(status) => return refuse(status),
    };
    match path {
        "console.css" => respond(StatusCode::OK, "text/css; charset=utf-8", crate::STYLE),
        "console.js" => respond(StatusCode::OK, "text/javascript; charset=utf-8", include_str!("console.js")),
        "icon.svg" => respond(StatusCode::OK, "image/svg+xml", include_str!("icon.svg")),
        _ => server.page(path, &request).await.unwrap_or_else(|| refuse(StatusCode::NOT_FOUND)),
    }
}

impl Server {
    async fn page(self: &Arc<Self>, path: &str, request: &Parts) -> Option<Response> {
        let query = Query::parse(request.uri.query().unwrap_or_default());
        let view = View::parse(path, &query)?;
        let accepted = request.headers.get(header::ACCEPT_LANGUAGE).and_then(|value| value.to_str().ok());
        let lang = Lang::choose(&query.text("lang"), accepted.unwrap_or_default());
        let is_refresh = request.headers.contains_key(REFRESH);
        if !is_refresh && (matches!(view, View::Events { .. }) || self.watch.cluster().is_denied) {
            self.watch.page_opened();
        }
        let known = match &view {
            View::Report { digest } => {
                let report = respond(StatusCode::OK, HTML, self.reports.as_ref()?.page(digest).await?);
                return Some(with(report, header::CONTENT_SECURITY_POLICY, REPORT_POLICY));
            }
            View::Overview { .. } | View::Node { .. } | View::Events { .. } => Known::default(),
            _ => self.read(&view, is_refresh).await,
        };
        let cluster = self.watch.cluster();
        let context = Context {
            lang,
            view: &view,
            cluster: &cluster,
            viewer: self.viewer.as_deref(),
            now_us: now_us(),
        };
        let page = self.watch.with_history(|history| page::render(&context, history, &known));
        Some(respond(StatusCode::OK, HTML, page.into_string()))
    }

    async fn read(self: &Arc<Self>, view: &View, is_refresh: bool) -> Known {
        let (server, asked) = (self.clone(), view.clone());
        let loading = move |before: Option<Arc<Read>>| async move {
            let reader = server.watch.reader();
            if let Some((before, reader)) = before.as_ref().zip(reader.as_ref()).filter(|_| is_refresh)
                && is_current(reader, &before.content).await?
            {
                return Ok(before.clone());
            }
            let is_unsalvaged = !tercet_health::unsalvaged(&server.watch.cluster().views).is_empty();
            let sources = Sources {
                reader: reader.as_ref(),
                reports: server.reports.as_ref(),
                has_certificate: server.viewer.is_some(),
                before: before.as_ref().map(|read| &read.content),
                is_refresh,
            };
            let content = Box::pin(load(&asked, &sources)).await?;
            let kept = before.as_ref().filter(|_| is_refresh).map(|read| &read.purposes);
            let purposes = match &reader {
                Some(reader) => Box::pin(Purposes::read(reader, &content, kept)).await,
                None => Purposes::default(),
            };
            let local = reader.and_then(|reader| reader.local);
            Ok(Arc::new(Read { content, purposes, at_us: now_us(), local, is_unsalvaged }))
        };
        self.cache.get(view, is_refresh, loading).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_get_with_the_prefix_and_a_loopback_host_is_admitted() {
        let (missing, method) = (Err(StatusCode::NOT_FOUND), Err(StatusCode::METHOD_NOT_ALLOWED));
        for (how, uri, hosts, expected) in [
            ("GET", "/abc/events?x=1", &["127.0.0.1:7400"][..], Ok("/events")),
            ("GET", "/abc/", &["localhost:9000"], Ok("/")),
            ("GET", "/abc", &["[::1]:80"], Ok("")),
            ("GET", "/abd/", &["127.0.0.1:7400"], missing),
            ("GET", "/ab/", &["127.0.0.1:7400"], missing),
            ("GET", "/abcd/", &["127.0.0.1:7400"], missing),
            ("GET", "/", &["127.0.0.1:7400"], missing),
            ("GET", "/abc/", &["bank.example:7400"], missing),
            ("GET", "/abc/", &["127.0.0.1.bank.example"], missing),
            ("GET", "/abc/", &["localhost:1@bank.example"], missing),
            ("GET", "/abc/", &["localhost", "bank.example"], missing),
            ("GET", "/abc/", &[], missing),
            ("GET", "http://bank.example/abc/", &["localhost"], missing),
            ("POST", "/abd/", &["localhost"], missing),
            ("POST", "/abc/", &["localhost"], method),
            ("HEAD", "/abc/", &["localhost"], method),
        ] {
            let request = Request::builder().method(how).uri(uri);
            let request = hosts.iter().fold(request, |request, host| request.header(header::HOST, *host));
            let (request, ()) = request.body(()).unwrap().into_parts();
            assert_eq!(admit("abc", &request), expected, "{how} {uri} {hosts:?}");
        }
    }
}
