//! A store in a bucket of S3, or of a server that speaks its protocol.
//!
//! An object is written with one request, so an interrupted upload leaves no parts behind. `object_store` repeats a request after a status
//! such as 503, but neither a conditional put whose connection broke nor a listing whose answer was cut. So this file repeats those, too.
//!
//! Invariants: without credentials in the environment no request is made, unless the settings allow those of the instance; no request
//! waits for ever; a slow transfer is not given up while it moves.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{
    BackoffConfig, Certificate, ClientConfigKey, ClientOptions, GetOptions, ListResult, ObjectStore as _,
    ObjectStoreExt as _, PutMode, RetryConfig,
};
use tercet_base::input;
use tokio::runtime::Runtime;

use super::vendors::{self, Address, Wish};
use super::{Backend, Put, Settings, Stamp, room_for};
use crate::error::{BackupError, Result};

const ATTEMPTS: u32 = 8;
/// An upload does not show its progress. It is given up if it is slower than this many bytes a second.
const SLOWEST_UPLOAD: u64 = 100 << 10;
/// The most objects that S3 deletes with one request.
const DELETED_AT_ONCE: usize = 1_000;

/// Why an attempt has failed.
enum Failed {
    Store(object_store::Error),
    Silent(Duration),
    Final(BackupError),
}

/// Waits for one step of an attempt.
async fn within<T>(
    limit: Duration,
    step: impl Future<Output = object_store::Result<T>>,
) -> std::result::Result<T, Failed> {
    tokio::time::timeout(limit, step).await.map_err(|_| Failed::Silent(limit))?.map_err(Failed::Store)
}

/// An error with the innermost of its causes, which says what the network did.
fn describe(error: &object_store::Error) -> String {
    let causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
    let (text, cause) = (error.to_string(), causes.last().map(ToString::to_string).unwrap_or_default());
    let whole = if text.contains(&cause) { text } else { format!("{text}: {cause}") };
    whole.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Trusts the authorities of `AWS_CA_BUNDLE`, besides the system's.
fn trust(bundle: Option<&str>) -> Result<ClientOptions> {
    let Some(path) = bundle else { return Ok(ClientOptions::new()) };
    let wrong = |why: String| BackupError::Input(format!("AWS_CA_BUNDLE: {path}: {why}"));
    let pem = input::read_unmarked(path.as_ref(), input::MEDIUM).map_err(|error| wrong(error.to_string()))?;
    let roots = Certificate::from_pem_bundle(&pem).map_err(|error| wrong(describe(&error)))?;
    if roots.is_empty() {
        return Err(wrong("it holds no certificate in PEM form".into()));
    }
    Ok(roots.into_iter().fold(ClientOptions::new(), ClientOptions::with_root_certificate))
}

/// Points the builder at the bucket. Returns whether it is reached without TLS.
fn aim(builder: AmazonS3Builder, bucket: &str, names_style: bool) -> Result<(AmazonS3Builder, bool)> {
    use AmazonS3ConfigKey::{Endpoint, Region, S3Endpoint, VirtualHostedStyleRequest};
    let value = |key| builder.get_config_value(&key);
    let is_true =
        |text: String| ["1", "true", "on", "yes", "y"].contains(&text.to_ascii_lowercase().as_str());
    let style = value(VirtualHostedStyleRequest).filter(|_| names_style).map(is_true);
    let (endpoint, region) = (value(S3Endpoint).or(value(Endpoint)), value(Region).unwrap_or_default());
    let (endpoint, is_hosted) = match vendors::address(endpoint.as_deref(), &region, style, bucket) {
        Address::Usual => return Ok((builder, false)),
        Address::Path(endpoint) => (endpoint, false),
        Address::Hosted(endpoint) => (endpoint, true),
        Address::Foreign(other) => {
            return Err(BackupError::Input(format!(
                "the endpoint is that of the bucket {other}, and the URL names {bucket}: leave the bucket out of AWS_ENDPOINT"
            )));
        }
    };
    let is_plain = endpoint.starts_with("http://");
    Ok((builder.with_config(S3Endpoint, endpoint).with_virtual_hosted_style_request(is_hosted), is_plain))
}

pub(super) struct S3 {
    client: AmazonS3,
    /// Sends a checksum with each put, which a bucket with Object Lock demands and some stores refuse.
    summing: AmazonS3,
    needs_checksum: AtomicBool,
    bucket: String,
    /// Empty, or it ends with a slash.
    prefix: String,
    is_conditional: AtomicBool,
    patience: Duration,
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
}

/// Checks the variables whose faults the library would not explain, and gives it those that it knows.
fn configure(settings: &Settings, environment: &BTreeMap<String, String>) -> Result<AmazonS3Builder> {
    let value =
        |name: &str| environment.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
    let refuse = |why: String| Err(BackupError::Input(why));
    match (value("AWS_ACCESS_KEY_ID"), value("AWS_SECRET_ACCESS_KEY")) {
        (Some(_), Some(_)) => {}
        (None, None) if settings.instance_credentials => {}
        _ => {
            let advice = "set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither and give --instance-credentials";
            return refuse(format!("no credentials for S3: {advice}"));
        }
    }
    let is_disabled =
        value("AWS_EC2_METADATA_DISABLED").is_some_and(|text| text.eq_ignore_ascii_case("true"));
    let others = ["AWS_ACCESS_KEY_ID", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"].map(|name| [name, name]);
    let pairs = [
        ["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
        ["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
    ];
    // Without one of these, the library asks the machine's metadata service.
    if !others.iter().chain(&pairs).any(|names| names.iter().all(|name| value(name).is_some())) {
        if is_disabled {
            return refuse(
                "no credentials for S3: AWS_EC2_METADATA_DISABLED forbids those of the instance".into(),
            );
        }
        if let Some([one, other]) = pairs.iter().find(|[one, _]| value(one).is_some()) {
            return refuse(format!("no credentials for S3: {one} needs {other}"));
        }
    }
    let mut builder = AmazonS3Builder::new().with_client_options(trust(value("AWS_CA_BUNDLE"))?);
    for name in environment.keys().filter(|name| name.starts_with("AWS_")) {
        // AWS's own tools and the library name this setting differently.
        let known = name.replace("AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_METADATA_ENDPOINT");
        let (Ok(key), Some(text)) = (known.to_ascii_lowercase().parse(), value(name)) else { continue };
        let text = if key == AmazonS3ConfigKey::MetadataEndpoint { text.trim_end_matches('/') } else { text };
        let is_address = matches!(key, AmazonS3ConfigKey::Endpoint | AmazonS3ConfigKey::S3Endpoint);
        if is_address || key == AmazonS3ConfigKey::MetadataEndpoint {
            let uri =
                text.parse::<http::Uri>().ok().filter(|uri| uri.host().is_some() && !text.contains('@'));
            match uri.as_ref().and_then(http::Uri::scheme_str) {
                Some("http") if is_address && value("AWS_ALLOW_HTTP").is_none() => {
                    return refuse(format!(
                        "{name} is an address without TLS: set AWS_ALLOW_HTTP=true to allow it"
                    ));
                }
                Some("http" | "https") => {}
                _ => return refuse(format!("{name} is no address such as https://HOST:PORT")),
            }
        }
        let is_region = matches!(key, AmazonS3ConfigKey::Region | AmazonS3ConfigKey::DefaultRegion);
        if text.contains(char::is_control) || (is_region && !is_word(text)) {
            return refuse(format!("{name} has characters that it cannot have"));
        }
        builder = builder.with_config(key, text);
    }
    let region = builder.get_config_value(&AmazonS3ConfigKey::Region).unwrap_or_default();
    if let (None, Some(endpoint)) = (value("AWS_ENDPOINT_URL_STS"), vendors::sts_endpoint(&region)) {
        builder = builder.with_config(AmazonS3ConfigKey::StsEndpoint, endpoint);
    }
    Ok(builder)
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

impl S3 {
    /// `place` is `BUCKET/PREFIX`.
    pub(super) fn open(
        place: &str,
        settings: &Settings,
        environment: &BTreeMap<String, String>,
    ) -> Result<Self> {
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        let Some(prefix) = Path::parse(prefix).ok().filter(|_| is_word(bucket)) else {
            let form = "s3://BUCKET/PREFIX; the address and the credentials are in AWS_* variables";
            return Err(BackupError::Input(format!("the URL of an S3 store is {form}")));
        };
        let backoff = BackoffConfig {
            init_backoff: Duration::from_millis(50),
            max_backoff: Duration::from_secs(1),
            base: 2.0,
        };
        let retry = RetryConfig { backoff, max_retries: 5, retry_timeout: settings.patience / 4 };
        // The library's limit of 30 s is for a whole transfer, which a unit may exceed on a slow line.
        let builder = configure(settings, environment)?
            .with_config(AmazonS3ConfigKey::Client(ClientConfigKey::Timeout), "24h")
            .with_bucket_name(bucket)
            .with_retry(retry);
        let is_conditional =
            builder.get_config_value(&AmazonS3ConfigKey::ConditionalPut).as_deref() != Some("disabled");
        let is_set = |name: &str| environment.get(name).is_some_and(|text| !text.trim().is_empty());
        let (mut builder, is_plain) = aim(builder, bucket, is_set("AWS_VIRTUAL_HOSTED_STYLE_REQUEST"))?;
        let mut client = builder.clone().build();
        // The library wants the system's authorities even where it uses no TLS.
        if client.is_err() && is_plain {
            builder =
                builder.with_config(AmazonS3ConfigKey::Client(ClientConfigKey::NoSystemCertificates), "true");
            client = builder.clone().build();
        }
        let unusable = |error: object_store::Error| {
            let why = describe(&error);
            let lacks_roots = why.contains("No CA certificates");
            let advice = if lacks_roots { "; install ca-certificates, or set AWS_CA_BUNDLE" } else { "" };
            BackupError::Input(format!("{why}{advice}"))
        };
        let client = client.map_err(unusable)?;
        let summing = builder.with_checksum_algorithm(Checksum::SHA256).build().map_err(unusable)?;
        let (is_conditional, needs_checksum) = (AtomicBool::new(is_conditional), AtomicBool::new(false));
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .thread_name("s3")
            .enable_all()
            .build();
        let runtime = runtime.map_err(|error| BackupError::Store(format!("no thread for S3: {error}")))?;
        let prefix = if prefix.as_ref().is_empty() { String::new() } else { format!("{prefix}/") };
        let (bucket, patience) = (bucket.to_owned(), settings.patience);
        Ok(Self {
            client,
            summing,
            needs_checksum,
            bucket,
            prefix,
            is_conditional,
            patience,
            runtime: Some(runtime),
        })
    }

    fn path(&self, name: &str) -> Result<Path> {
        Path::parse(format!("{}{name}", self.prefix)).map_err(|error| BackupError::Input(error.to_string()))
    }

    /// For how long the store may be silent in one attempt.
    fn limit(&self) -> Duration {
        self.patience / 2
    }

    /// Runs attempts on the store's own threads until one succeeds, or fails for good.
    fn request<T, F>(&self, name: &str, attempt: impl Fn(AmazonS3) -> F) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = std::result::Result<T, Failed>> + Send + 'static,
    {
        use object_store::Error::{PermissionDenied, Unauthenticated};
        let failed = |why: &str| {
            let why = vendors::explain(why).unwrap_or_else(|| why.chars().take(700).collect());
            BackupError::Store(format!("s3://{}/{}{name}: {why}", self.bucket, self.prefix))
        };
        let (begun, mut attempts) = (Instant::now(), 0);
        loop {
            let (answer, answered) = std::sync::mpsc::sync_channel(1);
            let attempt = attempt(self.client.clone());
            self.runtime
                .as_ref()
                .map(|runtime| runtime.spawn(async move { answer.send(attempt.await).is_ok() }));
            let why = match answered.recv() {
                Ok(Ok(value)) => return Ok(value),
                Ok(Err(Failed::Final(error))) => return Err(error),
                Ok(Err(Failed::Store(error @ (PermissionDenied { .. } | Unauthenticated { .. })))) => {
                    return Err(failed(&describe(&error)));
                }
                Ok(Err(Failed::Store(error))) => describe(&error),
                Ok(Err(Failed::Silent(limit))) => format!("no answer in {limit:.0?}"),
                Err(_) => return Err(failed("the request could not be made; check the AWS_* variables")),
            };
            attempts += 1;
            if attempts == ATTEMPTS || begun.elapsed() >= self.patience || vendors::explain(&why).is_some() {
                return Err(failed(&why));
            }
            std::thread::sleep(Duration::from_millis(50) * attempts);
        }
    }

    /// Lists what is right below `dir`, and repeats only the page that fails.
    fn pages(&self, dir: &str, after: &str, each: &mut dyn FnMut(ListResult)) -> Result<()> {
        let prefix = format!("{}{dir}{}", self.prefix, if dir.is_empty() { "" } else { "/" });
        let (offset, limit) = ((!after.is_empty()).then(|| format!("{prefix}{after}")), self.limit());
        let mut options = PaginatedListOptions { offset, delimiter: Some("/".into()), ..Default::default() };
        loop {
            let page = self.request(dir, |client| {
                let (prefix, options) =
                    (Some(prefix.clone()).filter(|prefix| !prefix.is_empty()), options.clone());
                async move { within(limit, client.list_paginated(prefix.as_deref(), options)).await }
            })?;
            each(page.result);
            match page.page_token.filter(|token| !token.is_empty()) {
                None => return Ok(()),
                token if token == options.page_token => {
                    return Err(BackupError::Store(format!("the listing of {prefix} repeats a page")));
                }
                token => options.page_token = token,
            }
        }
    }
}

/// Turns a missing object into `None`.
fn if_found<T>(result: std::result::Result<T, Failed>) -> std::result::Result<Option<T>, Failed> {
    match result {
        Err(Failed::Store(object_store::Error::NotFound { .. })) => Ok(None),
        other => other.map(Some),
    }
}

impl Backend for S3 {
    fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Option<(Bytes, u64)>> {
        let (path, limit) = (self.path(name)?, self.limit());
        self.request(name, |client| {
            let (name, path, start) =
                (name.to_owned(), path.clone(), range.as_ref().map(|range| range.start));
            let options = GetOptions { range: range.clone().map(Into::into), ..Default::default() };
            async move {
                let got = if_found(within(limit, client.get_opts(&path, options)).await);
                // A range that begins beyond the object's end is refused with an error like any other.
                if let (Err(Failed::Store(_)), Some(start)) = (&got, start)
                    && let Ok(found) = within(limit, client.head(&path)).await
                    && found.size <= start
                {
                    return Ok(Some((Bytes::new(), found.size)));
                }
                let Some(got) = got? else { return Ok(None) };
                let room =
                    room_for(&name, got.range.end.saturating_sub(got.range.start)).map_err(Failed::Final)?;
                let (size, mut content, mut body) =
                    (got.meta.size, Vec::with_capacity(room), got.into_stream());
                while let Some(part) = within(limit, body.try_next()).await? {
                    content.extend_from_slice(&part);
                }
                Ok(Some((content.into(), size)))
            }
        })
    }

    fn exists(&self, name: &str) -> Result<bool> {
        let (path, limit) = (self.path(name)?, self.limit());
        self.request(name, |client| {
            let path = path.clone();
            async move { Ok(if_found(within(limit, client.head(&path)).await)?.is_some()) }
        })
    }

    fn stamp(&self, name: &str) -> Result<Option<Stamp>> {
        let (path, limit) = (self.path(name)?, self.limit());
        let found = self.request(name, |client| {
            let path = path.clone();
            async move { if_found(within(limit, client.head(&path)).await) }
        })?;
        // The library gives 1970 for a store that states no time.
        let written_s = found.map(|object| object.last_modified.timestamp()).filter(|time| *time > 0);
        Ok(written_s.map(|written_s| Stamp::Object { written_s }))
    }

    fn put(&self, name: &str, content: Bytes, put: Put) -> Result<bool> {
        let is_conditional = put == Put::Create && self.is_conditional.load(Ordering::Relaxed);
        let has_checksum = self.needs_checksum.load(Ordering::Relaxed);
        let mode = match put {
            Put::Create if is_conditional => PutMode::Create,
            Put::Create if self.exists(name)? => return Ok(false),
            _ => PutMode::Overwrite,
        };
        let (path, limit) =
            (self.path(name)?, self.limit() + Duration::from_secs(content.len() as u64 / SLOWEST_UPLOAD));
        let answer = self.request(name, |client| {
            let client = if has_checksum { self.summing.clone() } else { client };
            let (path, content, mode) = (path.clone(), content.clone(), mode.clone());
            async move {
                match within(limit, client.put_opts(&path, content.into(), mode.into())).await {
                    // Also the answer while another writer's upload is under way, which may yet fail.
                    Err(Failed::Store(object_store::Error::AlreadyExists { .. })) if put == Put::Create => {
                        Ok(Ok(false))
                    }
                    Err(Failed::Store(error)) => match vendors::wish(&describe(&error)) {
                        Some(Wish::NoCondition) if is_conditional => Ok(Err(Wish::NoCondition)),
                        Some(Wish::Checksum) if !has_checksum => Ok(Err(Wish::Checksum)),
                        _ => Err(Failed::Store(error)),
                    },
                    other => other.map(|_| Ok(true)),
                }
            }
        })?;
        // Each wish is granted once, and for good.
        match answer {
            Ok(is_new) => return Ok(is_new),
            Err(Wish::NoCondition) => self.is_conditional.store(false, Ordering::Relaxed),
            Err(Wish::Checksum) => self.needs_checksum.store(true, Ordering::Relaxed),
        }
        self.put(name, content, put)
    }

    fn list(&self, dir: &str, after: &str, found: &mut dyn FnMut(&str, u64)) -> Result<()> {
        let own = self.path(dir)?;
        self.pages(dir, after, &mut |page| {
            // Some stores list a directory as an empty object.
            for object in page.objects.iter().filter(|object| object.location != own) {
                object
                    .location
                    .filename()
                    .filter(|name| *name > after)
                    .inspect(|name| found(name, object.size));
            }
        })
    }

    fn dirs(&self, dir: &str) -> Result<Vec<String>> {
        let mut dirs = std::collections::BTreeSet::new();
        self.pages(dir, "", &mut |page| {
            dirs.extend(page.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned));
        })?;
        Ok(dirs.into_iter().collect())
    }

    fn delete(&self, names: &[String]) -> Result<()> {
        let limit = self.limit();
        for names in names.chunks(DELETED_AT_ONCE) {
            let paths: Vec<_> = names.iter().map(|name| self.path(name)).collect::<Result<_>>()?;
            self.request(&names[0], |client| {
                let mut deleted = client.delete_stream(futures::stream::iter(paths.clone()).map(Ok).boxed());
                async move {
                    while !matches!(if_found(within(limit, deleted.try_next()).await)?, Some(None)) {}
                    Ok(())
                }
            })?;
        }
        Ok(())
    }
}

impl Drop for S3 {
    fn drop(&mut self) {
        // Waiting for its threads would panic inside another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No client is built, so no request is made.
    #[test]
    fn web_identity_in_china_uses_the_chinese_token_service() {
        for (region, given, expected) in [
            ("cn-north-1", "", Some("https://sts.cn-north-1.amazonaws.com.cn")),
            ("cn-north-1", "https://sts.example", Some("https://sts.example")),
            ("eu-west-1", "", None),
        ] {
            let variables = [("AWS_REGION", region), ("AWS_ENDPOINT_URL_STS", given)];
            let environment = variables.map(|(name, value)| (name.into(), value.into())).into();
            let settings = Settings { instance_credentials: true, ..Settings::default() };
            let builder = configure(&settings, &environment).expect("valid settings");
            assert_eq!(builder.get_config_value(&AmazonS3ConfigKey::StsEndpoint).as_deref(), expected);
        }
    }

    /// Only the settings are judged here: no client is built, so nothing can be asked of any address.
    #[test]
    fn settings_that_cannot_work_are_refused_by_name() {
        let (id, secret) = (("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret"));
        let plain = ("AWS_ENDPOINT", "http://127.0.0.1:1");
        for (variables, instance_credentials, refusal) in [
            (vec![], false, Some("--instance-credentials")),
            (vec![("AWS_ACCESS_KEY_ID", ""), ("AWS_SECRET_ACCESS_KEY", " ")], false, Some("no credentials")),
            (
                vec![("AWS_WEB_IDENTITY_TOKEN_FILE", "t"), ("AWS_ROLE_ARN", "r")],
                false,
                Some("no credentials"),
            ),
            (vec![("AWS_EC2_METADATA_DISABLED", "true")], true, Some("AWS_EC2_METADATA_DISABLED")),
            (vec![("AWS_EC2_METADATA_SERVICE_ENDPOINT", "nowhere")], true, Some("SERVICE_ENDPOINT")),
            (vec![("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:1")], true, Some("TOKEN_FILE")),
            (vec![id], true, Some("no credentials")),
            (vec![("AWS_METADATA_ENDPOINT", "http://127.0.0.1:1")], true, None),
            (vec![id, secret, plain], false, Some("AWS_ALLOW_HTTP")),
            (vec![id, secret, plain, ("AWS_ALLOW_HTTP", "true")], false, None),
            (vec![id, secret, ("AWS_ENDPOINT_URL", "127.0.0.1:1")], false, Some("AWS_ENDPOINT_URL")),
            (vec![id, secret, ("AWS_REGION", "eu west")], false, Some("AWS_REGION")),
            (vec![id, secret, ("AWS_SESSION_TOKEN", "a\nb")], false, Some("AWS_SESSION_TOKEN")),
        ] {
            let environment =
                variables.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
            let found =
                configure(&Settings { instance_credentials, ..Settings::default() }, &environment).err();
            match (found.map(|error| error.to_string()), refusal) {
                (Some(found), Some(expected)) => assert!(found.contains(expected), "{found}"),
                (found, expected) => assert_eq!(found.as_deref(), expected, "{variables:?}"),
            }
        }
    }
}
