//! A bucket of S3 as a target, set up by the variables that Amazon's tools read.

use super::connections::Connections;
use super::{Habits, Target};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting};
use object_store::path::Path;
use object_store::{Error, GetOptions, ObjectStore as _, PutMode, RetryConfig};
use std::io;
use std::time::Duration;
use tokio::runtime::Runtime;

/// A bucket costs by the request: this makes half a million a month.
const INTERVAL: Duration = Duration::from_secs(5);
/// Pieces are small and far away.
const READERS: usize = 16;
/// How often a request is repeated, and for how long, before its caller hears of it.
const RETRIES_MAX: usize = 8;
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// The ways to credentials, each with what it needs. With none of them the library would ask the
/// cloud's metadata address, which outside a cloud is a long wait for a puzzling error.
const CREDENTIALS: [&[Setting]; 5] = [
    &[Setting::AccessKeyId, Setting::SecretAccessKey],
    &[Setting::WebIdentityTokenFile, Setting::RoleArn],
    &[Setting::ContainerCredentialsRelativeUri],
    &[Setting::ContainerCredentialsFullUri, Setting::ContainerAuthorizationTokenFile],
    &[Setting::MetadataEndpoint],
];

/// Not to be dropped within a runtime, since it has one.
pub struct Bucket {
    store: AmazonS3,
    prefix: Path,
    runtime: Runtime,
}

impl Bucket {
    /// `place` is `BUCKET` or `BUCKET/PREFIX`.
    pub fn new(place: &str) -> io::Result<Bucket> {
        let (name, prefix) = place.split_once('/').unwrap_or((place, ""));
        let settings = AmazonS3Builder::from_env().with_bucket_name(name);
        check(&settings).map_err(io::Error::other)?;
        let retry = RetryConfig {
            max_retries: RETRIES_MAX,
            retry_timeout: RETRY_TIMEOUT,
            ..RetryConfig::default()
        };
        let connections = Connections::new(std::env::var_os("AWS_CA_BUNDLE").map(Into::into));
        let store = settings.with_retry(retry).with_http_connector(connections).build()?;
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build()?;
        Ok(Bucket { store, prefix: Path::parse(prefix).map_err(io::Error::other)?, runtime })
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    fn remove_all(&self, paths: BoxStream<'static, Result<Path, Error>>) -> io::Result<()> {
        self.runtime.block_on(async {
            let mut removed = self.store.delete_stream(paths);
            while let Some(one) = removed.next().await {
                if !matches!(one, Err(Error::NotFound { .. })) {
                    one?;
                }
            }
            Ok(())
        })
    }
}

impl Target for Bucket {
    fn create(&self, name: &str, bytes: Bytes) -> io::Result<bool> {
        let path = self.path(name);
        let put = self.store.put_opts(&path, bytes.into(), PutMode::Create.into());
        match self.runtime.block_on(put) {
            Ok(_) => Ok(true),
            Err(Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn read(&self, name: &str, bytes_max: Option<usize>) -> io::Result<Bytes> {
        let range = bytes_max.map(|bytes| (0..bytes as u64).into());
        let options = GetOptions { range, ..GetOptions::default() };
        let read = async { self.store.get_opts(&self.path(name), options).await?.bytes().await };
        Ok(self.runtime.block_on(read)?)
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let folder = self.path(folder);
        let found = self.runtime.block_on(self.store.list_with_delimiter(Some(&folder)))?;
        let files = found.objects.iter().map(|object| &object.location);
        let all = files.chain(&found.common_prefixes);
        Ok(all.filter_map(Path::filename).map(str::to_owned).collect())
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        let paths: Vec<_> = names.iter().map(|name| Ok(self.path(name))).collect();
        self.remove_all(stream::iter(paths).boxed())
    }

    fn remove_folder(&self, folder: &str) -> io::Result<()> {
        let objects = self.store.list(Some(&self.path(folder)));
        self.remove_all(objects.map_ok(|object| object.location).boxed())
    }

    /// Each object is one request, of which a half leaves nothing.
    fn sweep(&self) -> io::Result<()> {
        Ok(())
    }

    fn habits(&self) -> Habits {
        // Not /tmp, which is often in memory.
        let scratch = std::env::var_os("TMPDIR").unwrap_or_else(|| "/var/tmp".into()).into();
        Habits { interval: INTERVAL, readers: READERS, scratch }
    }
}

/// The library takes for granted that settings fit into URLs and headers.
fn check(settings: &AmazonS3Builder) -> Result<(), String> {
    let get = |setting: &Setting| settings.get_config_value(setting);
    let in_name = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    for (setting, what) in [(Setting::Bucket, "bucket"), (Setting::Region, "region")] {
        if get(&setting).is_some_and(|name| name.is_empty() || !name.chars().all(in_name)) {
            return Err(format!("the name of the {what} is not valid"));
        }
    }
    for endpoint in [Setting::Endpoint, Setting::S3Endpoint].iter().filter_map(get) {
        let uri: http::Uri = endpoint.parse().unwrap_or_default();
        if !matches!(uri.scheme_str(), Some("http" | "https"))
            || url::Url::parse(&endpoint).is_err()
        {
            return Err(format!("the endpoint {endpoint:?} is no URL like https://HOST:PORT"));
        }
    }
    let mut sent = [Setting::AccessKeyId, Setting::Token].iter().filter_map(get);
    if sent.any(|text| !text.chars().all(|c| c.is_ascii_graphic())) {
        return Err("the access key or the token has a space, a line's end or the like".to_owned());
    }
    if !CREDENTIALS.iter().any(|way| way.iter().all(|setting| get(setting).is_some())) {
        return Err("no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_refused_before_anything_is_asked() {
        let half = AmazonS3Builder::new().with_bucket_name("b").with_access_key_id("id");
        let good = || half.clone().with_secret_access_key("key");
        assert_eq!(check(&good().with_endpoint("http://127.0.0.1:1")), Ok(()));
        for (settings, why) in [
            (half.clone(), "no credentials"),
            (good().with_bucket_name("a b"), "bucket"),
            (good().with_endpoint("127.0.0.1:1"), "no URL"),
            (good().with_endpoint("http://127.0.0.1:99999"), "no URL"),
            (good().with_access_key_id("id\n"), "a line's end"),
        ] {
            assert!(check(&settings).unwrap_err().contains(why), "{why}");
        }
    }
}
