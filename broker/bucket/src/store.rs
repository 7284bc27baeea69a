//! The bucket implementation, which runs the shards' requests on a dedicated Tokio runtime.

use std::error::Error;
use std::fs::Permissions;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{GetOptions, GetResultPayload, MultipartUpload, ObjectStore, ObjectStoreExt};
use protocol::redact;
use storage::remote::{Bucket, BucketFuture, Checksummed, RemoteError, Upload};
use tokio::runtime::{Builder, Runtime};

use crate::Location;
use crate::error::{OpenError, PermissionsError};
use crate::keys::Keys;
use crate::location::Connection;
use crate::writer::Writer;

/// The directory in which each node announces itself before it writes anything else.
const NODES: &str = "nodes";
/// The directories whose objects hold records, znodes or credentials.
const PRIVATE_DIRECTORIES: [&str; 3] = ["chunks", "packs", "points"];
/// The permission bits of users outside the file's group.
const OTHERS: u32 = 0o007;
const NICE: i32 = 10;
/// In a directory, `object_store` writes a new object under this suffix, and hides it from listings.
const STAGING_SUFFIX: &str = "#1";
/// Threads for the file I/O of a `file://` bucket, and for DNS.
const BLOCKING_THREADS: usize = 16;

static RUNTIME: OnceLock<Runtime> = OnceLock::new();

/// A bucket. Clones share their connections.
#[derive(Debug, Clone)]
pub struct ObjectBucket {
    store: Arc<dyn ObjectStore>,
    writer: Arc<Writer>,
    prefix: Path,
    keys: Arc<Keys>,
    /// The directory of a `file://` bucket.
    root: Option<PathBuf>,
}

impl ObjectBucket {
    /// Checks the settings and reads the credentials. The error names the setting.
    pub fn open(location: Location<'_>, key_file: Option<&std::path::Path>) -> Result<Self, OpenError> {
        let keys = Arc::new(key_file.map(Keys::read).transpose()?.unwrap_or_default());
        let root = location.url.strip_prefix("file://").map(PathBuf::from);
        let Connection { store, checksummed, prefix } = location.connect()?;
        let writer = Arc::new(Writer::new(Arc::clone(&store), checksummed));
        Ok(ObjectBucket { store, writer, prefix, keys, root })
    }

    /// For a `file://` bucket, removes other users' access to existing data. The umask protects new objects.
    /// The error names the path.
    pub fn exclude_others(&self) -> Result<(), PermissionsError> {
        let Some(root) = &self.root else { return Ok(()) };
        for path in PRIVATE_DIRECTORIES.map(|name| root.join(name)) {
            let mode = path.metadata().map_or(0, |metadata| metadata.permissions().mode());
            if mode & OTHERS != 0 {
                std::fs::set_permissions(&path, Permissions::from_mode(mode & !OTHERS))
                    .map_err(|error| PermissionsError { path, error })?;
            }
        }
        Ok(())
    }

    /// Starts the threads of all buckets, which inherit the caller's CPU affinity and signal mask. Must
    /// precede any request. Later calls have no effect.
    pub fn start_threads(count: usize) -> std::io::Result<()> {
        if RUNTIME.get().is_some() {
            return Ok(());
        }
        let mut builder = Builder::new_multi_thread();
        builder
            .worker_threads(count)
            .max_blocking_threads(BLOCKING_THREADS)
            .thread_name("bucket")
            .enable_all();
        // SAFETY: takes no pointers. On Linux it affects only the calling thread.
        builder.on_thread_start(|| _ = unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICE) });
        drop(RUNTIME.set(builder.build()?));
        Ok(())
    }

    /// A write creates its directories, and would succeed on the disk beneath a lost mount.
    fn check_mounted(&self, name: &str) -> impl Future<Output = Result<(), BoxError>> + use<> {
        let sentinel = self.root.as_ref().map(|root| root.join(NODES)).filter(|_| !name.starts_with(NODES));
        async move {
            let Some(sentinel) = sentinel else { return Ok(()) };
            let is_mounted = tokio::task::spawn_blocking(move || sentinel.exists()).await?;
            is_mounted.then_some(()).ok_or_else(|| "the directory is empty or not mounted".into())
        }
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.parts().chain(name.split('/').map(Into::into)).collect()
    }
}

type BoxError = Box<dyn Error + Send + Sync>;

/// Starts a request immediately. Dropping the returned future does not cancel it.
fn run<T: Send + 'static>(
    action: &'static str,
    name: &str,
    request: impl Future<Output = Result<T, BoxError>> + Send + 'static,
) -> BucketFuture<T> {
    let (task, name) = (RUNTIME.get().expect("the threads are started").spawn(request), name.to_owned());
    Box::pin(async move {
        task.await.unwrap_or_else(|error| Err(error.into())).map_err(|error| RemoteError::Request {
            action,
            name,
            cause: describe(&*error),
        })
    })
}

/// Formats an error as one line, including the root cause that HTTP clients omit. Signatures in URLs are
/// redacted.
pub(crate) fn describe(error: &dyn Error) -> String {
    let text = error.to_string();
    let root =
        std::iter::successors(error.source(), |error| (*error).source()).last().map(ToString::to_string);
    let text =
        root.filter(|root| !text.contains(root)).map_or(text.clone(), |root| format!("{text}: {root}"));
    redact::message(&text).chars().take(1_000).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

impl Bucket for ObjectBucket {
    fn put(&self, name: &str, bytes: Bytes) -> BucketFuture<()> {
        let (writer, path) = (Arc::clone(&self.writer), self.path(name));
        let mounted = self.check_mounted(name);
        run("write", name, async move {
            mounted.await?;
            Ok(writer.put(&path, bytes).await?)
        })
    }

    fn begin_upload(&self, name: &str) -> BucketFuture<Box<dyn Upload>> {
        let (writer, path, owned) = (Arc::clone(&self.writer), self.path(name), name.to_owned());
        let mounted = self.check_mounted(name);
        let upload = run("write", name, async move {
            mounted.await?;
            Ok(Multipart { name: owned, upload: Some(writer.begin_upload(&path).await?), writer })
        });
        Box::pin(async move { Ok(Box::new(upload.await?) as Box<dyn Upload>) })
    }

    fn read(&self, name: &str, position: u64, lengths: Vec<usize>) -> BucketFuture<Vec<Checksummed>> {
        let (store, path) = (Arc::clone(&self.store), self.path(name));
        run("read", name, async move {
            let range = position..position + lengths.iter().sum::<usize>() as u64;
            match store
                .get_opts(&path, GetOptions { range: Some(range.into()), ..GetOptions::default() })
                .await?
                .payload
            {
                GetResultPayload::File(file, _) => {
                    Ok(tokio::task::spawn_blocking(move || read_file(&file, position, &lengths)).await??)
                }
                GetResultPayload::Stream(body) => read_body(body, &lengths).await,
            }
        })
    }

    fn get(&self, name: &str, max_bytes: usize) -> BucketFuture<Option<Bytes>> {
        let (store, path) = (Arc::clone(&self.store), self.path(name));
        run("read", name, async move {
            let object = store.get(&path).await?;
            Ok(if object.meta.size > max_bytes as u64 { None } else { Some(object.bytes().await?) })
        })
    }

    fn encrypt(&self, plaintext: &[u8]) -> Option<Bytes> {
        self.keys.encrypt(plaintext)
    }

    fn decrypt(&self, ciphertext: &[u8]) -> Option<Bytes> {
        self.keys.decrypt(ciphertext)
    }

    fn list_sizes(&self, directory: &str) -> BucketFuture<Vec<(String, u64)>> {
        let (store, path) = (Arc::clone(&self.store), self.path(directory));
        run("list", directory, async move {
            Ok(store
                .list(Some(&path))
                .map_ok(|object| (object.location.filename().unwrap_or_default().to_owned(), object.size))
                .try_collect()
                .await?)
        })
    }

    fn list_unfinished(&self, directory: &str) -> BucketFuture<Vec<String>> {
        let path = self.root.as_ref().map(|root| root.join(directory));
        let list = move || {
            let entries = path.into_iter().flat_map(std::fs::read_dir).flatten().flatten();
            entries
                .filter_map(|entry| {
                    Some(entry.file_name().to_str()?.strip_suffix(STAGING_SUFFIX)?.to_owned())
                })
                .collect()
        };
        run("list", directory, async move { Ok(tokio::task::spawn_blocking(list).await?) })
    }

    fn list_directories(&self, directory: &str) -> BucketFuture<Vec<String>> {
        let (store, path) = (Arc::clone(&self.store), self.path(directory));
        run("list", directory, async move {
            let listed = store.list_with_delimiter(Some(&path)).await?;
            Ok(listed.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect())
        })
    }

    fn delete(&self, names: &[String]) -> BucketFuture<()> {
        let staged: Vec<_> = names
            .iter()
            .filter_map(|name| Some(self.root.as_ref()?.join(format!("{name}{STAGING_SUFFIX}"))))
            .collect();
        let (store, paths) =
            (Arc::clone(&self.store), names.iter().map(|name| Ok(self.path(name))).collect::<Vec<_>>());
        run("delete", names.first().map_or("", String::as_str), async move {
            tokio::task::spawn_blocking(move || {
                staged.iter().for_each(|path| drop(std::fs::remove_file(path)))
            })
            .await?;
            let mut results = store.delete_stream(stream::iter(paths).boxed());
            while let Some(result) = results.next().await {
                if !matches!(result, Err(object_store::Error::NotFound { .. })) {
                    result?;
                }
            }
            Ok(())
        })
    }
}

fn read_file(
    file: &std::fs::File,
    mut position: u64,
    lengths: &[usize],
) -> std::io::Result<Vec<Checksummed>> {
    let read = |length: &usize| {
        let mut block = vec![0; *length];
        file.read_exact_at(&mut block, position)?;
        position += *length as u64;
        Ok(Checksummed::new(block.into()))
    };
    lengths.iter().map(read).collect()
}

async fn read_body(
    mut body: stream::BoxStream<'static, object_store::Result<Bytes>>,
    lengths: &[usize],
) -> Result<Vec<Checksummed>, BoxError> {
    let (mut blocks, mut received) = (Vec::new(), Bytes::new());
    for &length in lengths {
        let mut block = Vec::with_capacity(length);
        while block.len() < length {
            if received.is_empty() {
                received = body.try_next().await?.ok_or("the object is truncated")?;
            }
            block.extend_from_slice(&received.split_to(received.len().min(length - block.len())));
        }
        blocks.push(Checksummed::new(block.into()));
    }
    Ok(blocks)
}

struct Multipart {
    name: String,
    writer: Arc<Writer>,
    /// `None` once the upload is complete.
    upload: Option<Box<dyn MultipartUpload>>,
}

impl Upload for Multipart {
    fn put_part(&mut self, bytes: Bytes) -> BucketFuture<()> {
        let part = self.upload.as_mut().expect("completing consumes it").put_part(bytes.into());
        let writer = Arc::clone(&self.writer);
        run(
            "write",
            &self.name,
            async move { Ok(part.await.inspect_err(|error| _ = writer.note_error(error))?) },
        )
    }

    fn complete(mut self: Box<Self>) -> BucketFuture<()> {
        run("write", &self.name.clone(), async move {
            self.upload.as_mut().expect("it is completed once").complete().await?;
            self.upload = None;
            Ok(())
        })
    }
}

impl Drop for Multipart {
    fn drop(&mut self) {
        if let Some(mut upload) = self.upload.take() {
            drop(run("abort", &self.name, async move { Ok(upload.abort().await?) }));
        }
    }
}
