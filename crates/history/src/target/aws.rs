//! The settings of a bucket, from the variables and shared files that the AWS SDKs read.

mod credentials;
mod profile;
#[cfg(test)]
mod tests;

use super::connections::Connections;
use credentials::{Provider, Source};
use object_store::RetryConfig;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting, Checksum};
use profile::Profile;
use rusd_transport::proxy::HttpsProxy;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use url::{Host, Url};

/// The ECS agent, to which `AWS_CONTAINER_CREDENTIALS_RELATIVE_URI` is relative.
const ECS_AGENT: &str = "169.254.170.2";
/// The hosts besides loopback that may serve container credentials without TLS: the agents of ECS
/// and of EKS Pod Identity.
const CONTAINER_AGENTS: [&str; 3] = [ECS_AGENT, "169.254.170.23", "fd00:ec2::23"];
/// EC2's instance metadata service.
const METADATA_IPV4: &str = "http://169.254.169.254";
const METADATA_IPV6: &str = "http://[fd00:ec2::254]";

/// Environment variables. An empty one counts as unset, as in the SDKs: manifests often have them.
#[derive(Clone)]
pub struct Env(BTreeMap<String, String>);

impl Env {
    pub fn of_process() -> Env {
        let text = |name: std::ffi::OsString| name.into_string().ok();
        Env::new(std::env::vars_os().filter_map(|(name, value)| text(name).zip(text(value))))
    }

    fn new(variables: impl Iterator<Item = (String, String)>) -> Env {
        Env(variables.filter(|(_, value)| !value.is_empty()).collect())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    fn is(&self, name: &str, value: &str) -> bool {
        self.get(name).is_some_and(|found| found.eq_ignore_ascii_case(value))
    }
}

/// A client of `bucket`. Invalid settings fail here, before any request is sent.
pub fn client(bucket: &str, env: &Env, retry: RetryConfig) -> Result<AmazonS3, String> {
    let found = Profile::load(env);
    let profile = found.clone().unwrap_or_default();
    let mut settings = settings(env, &profile).with_bucket_name(bucket).with_retry(retry);
    check(&settings)?;
    let ca_file = env.get("AWS_CA_BUNDLE").or(profile.get("ca_bundle")).map(Into::into);
    let direct = Connections::new(ca_file);
    let endpoint =
        [Setting::S3Endpoint, Setting::Endpoint].map(|it| settings.get_config_value(&it));
    let is_plain = endpoint.iter().flatten().next().is_some_and(|url| url.starts_with("http://"));
    let proxy = match HttpsProxy::from_env(|name| env.get(name)) {
        Err(_) if is_plain => None,
        proxy => proxy.map_err(|error| error.to_string())?,
    };
    settings = settings.with_http_connector(direct.clone().through(proxy));
    let build = |settings: AmazonS3Builder| settings.build().map_err(|error| error.to_string());
    let source = match choose(env, found)? {
        Choice::Source(source) => source,
        Choice::WebIdentity { token_file, role } => {
            let mut own = settings.clone().with_config(Setting::RoleArn, role);
            own = own.with_config(Setting::WebIdentityTokenFile, token_file);
            Source::Library(build(own)?.credentials().clone())
        }
    };
    build(settings.with_credentials(Arc::new(Provider::new(source, direct))))
}

/// Everything but the credentials. A variable takes precedence over the profile.
fn settings(env: &Env, profile: &Profile) -> AmazonS3Builder {
    let mut settings = AmazonS3Builder::new();
    // Buckets with Object Lock reject a put without a checksum.
    let calculation = env.get("AWS_REQUEST_CHECKSUM_CALCULATION");
    let calculation = calculation.or(profile.get("request_checksum_calculation"));
    if !calculation.is_some_and(|when| when.eq_ignore_ascii_case("when_required")) {
        settings = settings.with_checksum_algorithm(Checksum::SHA256);
    }
    for (name, value) in env.0.iter().filter(|(name, _)| name.starts_with("AWS_")) {
        match name.to_ascii_lowercase().parse() {
            Ok(Setting::AccessKeyId | Setting::SecretAccessKey | Setting::Token) | Err(_) => {}
            Ok(setting) => settings = settings.with_config(setting, value),
        }
    }
    for (setting, value) in [
        (Setting::Region, profile.get("region")),
        (Setting::Endpoint, profile.get("s3.endpoint_url").or(profile.get("endpoint_url"))),
        (Setting::RoleSessionName, profile.get("role_session_name")),
    ] {
        if let Some(value) = value.filter(|_| settings.get_config_value(&setting).is_none()) {
            settings = settings.with_config(setting, value);
        }
    }
    settings
}

/// Rejects settings that do not fit into URLs, which the library takes for granted.
fn check(settings: &AmazonS3Builder) -> Result<(), String> {
    let get = |setting: &Setting| settings.get_config_value(setting);
    let in_name = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    for (setting, what) in [(Setting::Bucket, "bucket"), (Setting::Region, "region")] {
        if get(&setting).is_some_and(|name| name.is_empty() || !name.chars().all(in_name)) {
            return Err(format!("the name of the {what} is not valid"));
        }
    }
    check_encryption(settings)?;
    let endpoints = [Setting::Endpoint, Setting::S3Endpoint, Setting::StsEndpoint];
    endpoints.iter().filter_map(get).try_for_each(|endpoint| parse_url(&endpoint).map(drop))
}

/// Rejects settings of server-side encryption that the library would ignore.
fn check_encryption(settings: &AmazonS3Builder) -> Result<(), String> {
    const KIND: &str = "AWS_SERVER_SIDE_ENCRYPTION";
    let get = |name: &str| settings.get_config_value(&name.to_ascii_lowercase().parse().ok()?);
    let kind = get(KIND).unwrap_or_default();
    if !["", "AES256", "aws:kms", "aws:kms:dsse", "sse-c"].contains(&&*kind) {
        return Err(format!("{KIND} is AES256, aws:kms, aws:kms:dsse or sse-c, not {kind:?}"));
    }
    for (name, needed) in [
        ("AWS_SSE_KMS_KEY_ID", "aws:kms"),
        ("AWS_SSE_BUCKET_KEY_ENABLED", "aws:kms"),
        ("AWS_SSE_CUSTOMER_KEY_BASE64", "sse-c"),
    ] {
        if get(name).is_some_and(|value| value != "false") && !kind.starts_with(needed) {
            return Err(format!("{name} needs {KIND}={needed}"));
        }
    }
    Ok(())
}

fn parse_url(text: &str) -> Result<Url, String> {
    let uri: http::Uri = text.parse().unwrap_or_default();
    let url = Url::parse(text).ok().filter(|_| matches!(uri.scheme_str(), Some("http" | "https")));
    url.ok_or_else(|| format!("the endpoint {text:?} is no URL like https://HOST:PORT"))
}

/// The way to the credentials.
enum Choice {
    Source(Source),
    /// The library exchanges the token with STS.
    WebIdentity {
        token_file: String,
        role: String,
    },
}

/// The first configured way, in the SDKs' order. One that is incomplete or unsupported is an
/// error, because the next might act as somebody else.
fn choose(env: &Env, profile: Result<Profile, String>) -> Result<Choice, String> {
    let (id, secret) = (env.get("AWS_ACCESS_KEY_ID"), env.get("AWS_SECRET_ACCESS_KEY"));
    if id.is_some() || secret.is_some() {
        let token = env.get("AWS_SESSION_TOKEN").or(env.get("AWS_TOKEN"));
        return Ok(Choice::Source(Source::Keys(credentials::keys(id, secret, token)?)));
    }
    let web_identity = |(token_file, role): (&str, &str)| Choice::WebIdentity {
        token_file: token_file.to_owned(),
        role: role.to_owned(),
    };
    if let Some(token_file) = env.get("AWS_WEB_IDENTITY_TOKEN_FILE") {
        let role =
            env.get("AWS_ROLE_ARN").ok_or("AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN")?;
        return Ok(web_identity((token_file, role)));
    }
    let profile = profile?;
    if let Some(both) = profile.get("web_identity_token_file").zip(profile.get("role_arn")) {
        return Ok(web_identity(both));
    }
    if profile.keys()?.is_some() {
        return Ok(Choice::Source(Source::Profile(env.clone())));
    }
    let source = match container(env)? {
        Some(source) => source,
        None => instance(env, &profile)?.ok_or(
            "no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE; for \
             an EC2 instance role, set AWS_EC2_METADATA_DISABLED=false",
        )?,
    };
    Ok(Choice::Source(source))
}

fn container(env: &Env) -> Result<Option<Source>, String> {
    let relative = env.get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    let relative =
        relative.map(|path| format!("http://{ECS_AGENT}/{}", path.trim_start_matches('/')));
    let full = || env.get("AWS_CONTAINER_CREDENTIALS_FULL_URI").map(str::to_owned);
    let Some(url) = relative.or_else(full) else { return Ok(None) };
    let parsed = parse_url(&url)?;
    let is_trusted = |ip: IpAddr| ip.is_loopback() || CONTAINER_AGENTS.contains(&&*ip.to_string());
    let is_local = match parsed.host() {
        Some(Host::Ipv4(ip)) => is_trusted(ip.into()),
        Some(Host::Ipv6(ip)) => is_trusted(ip.into()),
        host => host == Some(Host::Domain("localhost")),
    };
    if parsed.scheme() != "https" && !is_local {
        let name = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
        return Err(format!("{name} must use https, or name loopback or the ECS or EKS agent"));
    }
    Ok(Some(Source::Container {
        url,
        token_file: env.get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(Into::into),
        token: env.get("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(Into::into),
    }))
}

/// Unlike the SDKs, this uses the metadata service only if a setting mentions it. Outside EC2 the
/// attempt would be a long wait for a puzzling error.
fn instance(env: &Env, profile: &Profile) -> Result<Option<Source>, String> {
    if env.is("AWS_EC2_METADATA_DISABLED", "true") {
        return Ok(None);
    }
    let setting =
        |name: &str| env.get(&format!("AWS_{}", name.to_uppercase())).or(profile.get(name));
    let named = env.get("AWS_METADATA_ENDPOINT").or(setting("ec2_metadata_service_endpoint"));
    let endpoint = match (named, setting("ec2_metadata_service_endpoint_mode")) {
        (Some(endpoint), _) => endpoint,
        (None, Some(mode)) if mode.eq_ignore_ascii_case("ipv4") => METADATA_IPV4,
        (None, Some(mode)) if mode.eq_ignore_ascii_case("ipv6") => METADATA_IPV6,
        (None, Some(mode)) => {
            return Err(format!("the metadata mode {mode:?} is not IPv4 or IPv6"));
        }
        (None, None) if env.is("AWS_EC2_METADATA_DISABLED", "false") => METADATA_IPV4,
        (None, None) => return Ok(None),
    };
    parse_url(endpoint)?;
    let is_v1_disabled = setting("ec2_metadata_v1_disabled");
    Ok(Some(Source::Instance {
        endpoint: endpoint.trim_end_matches('/').to_owned(),
        allows_v1: !is_v1_disabled.is_some_and(|value| value.eq_ignore_ascii_case("true")),
    }))
}
