//! How S3 stores differ: in their addresses, and in what their refusals mean. Pure.
//!
//! Invariant: an endpoint that shows another bucket than the URL's is never used.

/// Begins the reason why an object in an archive tier cannot be read.
pub(crate) const COLD: &str = "it is in a cold storage class";

/// These take no bucket in the path.
const HOSTED_ONLY: [&str; 3] = [".aliyuncs.com", ".myqcloud.com", ".myhuaweicloud.com"];

/// What a refusal asks of a writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wish {
    NoCondition,
    Checksum,
}

/// How a bucket is reached.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Address {
    /// As the library would by itself.
    Usual,
    /// The bucket follows this endpoint.
    Path(String),
    /// This endpoint is the bucket's own.
    Hosted(String),
    /// The endpoint is that of this other bucket.
    Foreign(String),
}

/// Whether a host's name begins like that of a whole service, as `s3.` and `oss-cn-beijing.` do.
fn is_service(host: &str) -> bool {
    host.split(['.', '-']).next().is_some_and(|word| ["s3", "oss", "cos", "obs", "localhost"].contains(&word))
}

pub(super) fn address(
    endpoint: Option<&str>,
    region: &str,
    is_hosted: Option<bool>,
    bucket: &str,
) -> Address {
    let china = region.starts_with("cn-").then(|| format!("https://s3.{region}.amazonaws.com.cn"));
    let endpoint = endpoint.or(china.as_deref()).unwrap_or_default().trim_end_matches('/');
    let Some((scheme, rest)) = endpoint.split_once("://") else { return Address::Usual };
    let host = rest.split([':', '/']).next().unwrap_or(rest);
    if !is_hosted.unwrap_or_else(|| HOSTED_ONLY.iter().any(|domain| host.ends_with(domain))) {
        return Address::Path(endpoint.to_owned());
    }
    // The S3-compatible endpoint of Alibaba OSS. A bucket's name has at least three characters, so `s3` is none.
    if host.starts_with("s3.oss-") && !rest.ends_with(&format!("/{bucket}")) {
        return Address::Hosted(format!("{scheme}://{bucket}.{rest}"));
    }
    let has_bucket = host.starts_with(&format!("{bucket}.")) || rest.ends_with(&format!("/{bucket}"));
    match host.split_once('.') {
        _ if has_bucket => Address::Hosted(endpoint.to_owned()),
        Some((other, service)) if is_service(service) => Address::Foreign(other.to_owned()),
        _ if is_service(host) => Address::Hosted(format!("{scheme}://{bucket}.{rest}")),
        // A bucket may have a domain of its own.
        _ => Address::Hosted(endpoint.to_owned()),
    }
}

/// The endpoint that exchanges web identity tokens in a region where the library's default is wrong.
pub(super) fn sts_endpoint(region: &str) -> Option<String> {
    region.starts_with("cn-").then(|| format!("https://sts.{region}.amazonaws.com.cn"))
}

/// What a store that refuses a put with this text wants instead.
pub(super) fn wish(refusal: &str) -> Option<Wish> {
    if refusal.contains("NotImplemented") || refusal.contains("501 Not Implemented") {
        return Some(Wish::NoCondition);
    }
    let lower = refusal.to_ascii_lowercase();
    let names_it = lower.contains("content-md5") || lower.contains("object lock");
    (names_it && lower.contains("400 bad request")).then_some(Wish::Checksum)
}

/// The cause and remedy of a failure that no repetition mends.
pub(super) fn explain(failure: &str) -> Option<String> {
    let has = |words: &[&str]| words.iter().any(|word| failure.contains(word));
    if has(&["InvalidObjectState"]) {
        let class = failure.split_once("<StorageClass>").and_then(|(_, rest)| rest.split_once('<'));
        let class = class.map_or("InvalidObjectState", |(class, _)| class);
        Some(format!("{COLD} ({class}): restore it with the store's tools, and end that lifecycle rule"))
    } else if has(&["UnknownIssuer"]) {
        Some("its certificate has an UnknownIssuer: install ca-certificates, or set AWS_CA_BUNDLE".into())
    } else if has(&["PathStyleDomainForbidden", "SecondLevelDomainForbidden", "VirtualHostDomainRequired"]) {
        Some("the store wants the bucket in the host: set AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true".into())
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bucket_has_an_address_of_its_own() {
        let (path, hosted) =
            (|text: &str| Address::Path(text.into()), |text: &str| Address::Hosted(text.into()));
        for (endpoint, region, style, expected) in [
            (None, "eu-west-1", None, Address::Usual),
            (None, "cn-north-1", None, path("https://s3.cn-north-1.amazonaws.com.cn")),
            (Some("https://s3.example/"), "", None, path("https://s3.example")),
            (Some("https://s3.example:9"), "", Some(true), hosted("https://south.s3.example:9")),
            (Some("https://south.s3.example"), "", Some(true), hosted("https://south.s3.example")),
            (Some("https://north.s3.example"), "", Some(true), Address::Foreign("north".into())),
            (Some("https://vault.bank.example"), "", Some(true), hosted("https://vault.bank.example")),
            (Some("https://oss-cn.aliyuncs.com"), "", None, hosted("https://south.oss-cn.aliyuncs.com")),
            (
                Some("https://s3.oss-cn.aliyuncs.com"),
                "",
                None,
                hosted("https://south.s3.oss-cn.aliyuncs.com"),
            ),
            (Some("https://north.s3.oss-cn.aliyuncs.com"), "", None, Address::Foreign("north".into())),
        ] {
            assert_eq!(address(endpoint, region, style, "south"), expected);
        }
    }
}
