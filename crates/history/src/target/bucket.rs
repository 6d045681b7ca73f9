//! An S3 bucket as a target.

use super::aws::{self, Env};
use super::connections::REQUESTS_MAX;
use super::{Habits, Target};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::{
    Error, GetOptions, ObjectStore as _, ObjectStoreExt as _, PutMode, RetryConfig,
};
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::runtime::Runtime;

/// A bucket costs by the request: this makes half a million a month.
const INTERVAL: Duration = Duration::from_secs(5);
/// How often a request is repeated, and for how long, before its caller hears of it.
const RETRIES_MAX: usize = 8;
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// The first pause after a put has conflicted with a concurrent one. It doubles with each of the
/// [`RETRIES_MAX`] retries, to 13 s in all.
const CONFLICT_PAUSE: Duration = Duration::from_millis(50);
/// The default directory for temporary snapshots. `/tmp` is often in memory.
const SCRATCH: &str = "/var/tmp";

/// Not to be dropped within a runtime, since it has one.
pub struct Bucket {
    store: AmazonS3,
    prefix: Path,
    scratch: PathBuf,
    runtime: Runtime,
}

impl Bucket {
    /// `place` is `BUCKET` or `BUCKET/PREFIX`.
    pub fn new(place: &str) -> io::Result<Bucket> {
        let (name, prefix) = place.split_once('/').unwrap_or((place, ""));
        let retry = RetryConfig {
            max_retries: RETRIES_MAX,
            retry_timeout: RETRY_TIMEOUT,
            ..RetryConfig::default()
        };
        let env = Env::of_process();
        let store = aws::client(name, &env, retry).map_err(io::Error::other)?;
        let scratch = env.get("TMPDIR").unwrap_or(SCRATCH).into();
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build()?;
        Ok(Bucket {
            store,
            prefix: Path::parse(prefix).map_err(io::Error::other)?,
            scratch,
            runtime,
        })
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(Path::from(name).parts()).collect()
    }

    /// Creates an object, and returns false if it exists.
    ///
    /// The library reports both 412 and 409 as `AlreadyExists`, the first with its own error as the
    /// source. But 409 (`ConditionalRequestConflict`) means only that another request for the name
    /// was in flight, which may have failed.
    async fn put_if_absent(&self, path: &Path, bytes: Bytes) -> Result<bool, Error> {
        let mut pauses = (0..RETRIES_MAX).map(|retry| CONFLICT_PAUSE * (1 << retry));
        loop {
            let put = self.store.put_opts(path, bytes.clone().into(), PutMode::Create.into());
            let conflict = match put.await {
                Ok(_) => return Ok(true),
                Err(Error::AlreadyExists { source, .. }) if source.is::<Error>() => {
                    return Ok(false);
                }
                Err(Error::AlreadyExists { source, .. }) => source,
                Err(error) => return Err(error),
            };
            // Some other servers respond with 409 for an object that exists.
            if self.store.head(path).await.is_ok() {
                return Ok(false);
            }
            let pause = pauses.next().ok_or(Error::Generic { store: "S3", source: conflict })?;
            tokio::time::sleep(pause).await;
        }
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
        self.runtime.block_on(self.put_if_absent(&self.path(name), bytes)).map_err(io_error)
    }

    fn read(&self, name: &str, bytes_max: Option<usize>) -> io::Result<Bytes> {
        let range = bytes_max.map(|bytes| (0..bytes as u64).into());
        let options = GetOptions { range, ..GetOptions::default() };
        let (store, path) = (self.store.clone(), self.path(name));
        // On the runtime's thread, which reuses its buffers. The allocator would keep megabytes for
        // each of the many threads that call this.
        let read =
            self.runtime.spawn(async move { store.get_opts(&path, options).await?.bytes().await });
        match self.runtime.block_on(read)? {
            // No range fits an empty object.
            Err(error) if bytes_max.is_some() && has_code(&error, "InvalidRange") => {
                Ok(Bytes::new())
            }
            read => read.map_err(io_error),
        }
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        let folder = self.path(folder);
        let found = self
            .runtime
            .block_on(self.store.list_with_delimiter(Some(&folder)))
            .map_err(io_error)?;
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
        Habits { interval: INTERVAL, readers: REQUESTS_MAX, scratch: self.scratch.clone() }
    }
}

/// Whether S3 has responded with this error code. The library passes on only the response's text.
fn has_code(error: &Error, code: &str) -> bool {
    error.to_string().contains(&format!("<Code>{code}</Code>"))
}

/// Keeps a missing bucket from passing for a missing object: the status of both is 404.
fn io_error(error: Error) -> io::Error {
    match has_code(&error, "NoSuchBucket") {
        true => io::Error::other("the bucket does not exist (NoSuchBucket)"),
        false => error.into(),
    }
}
