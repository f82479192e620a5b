//! Values that are built from small files, and rebuilt when the files change. The files are compared when the value is used, which
//! also detects the symlink swap with which Kubernetes updates a volume.

use std::{
    collections::BTreeMap,
    fmt,
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;

use crate::counts::GlobalRwLock;

const LOOK_EVERY: Duration = Duration::from_secs(1);
const FILE_BYTES_MAX: u64 = 1024 * 1024;
const DIRECTORY_FILES_MAX: usize = 64;

/// A file that cannot be used. Nothing of its content is in this.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} cannot be used: {why}", path.display())]
pub struct FileError {
    pub path: PathBuf,
    pub why: String,
}

impl FileError {
    pub fn new(path: &Path, why: impl fmt::Display) -> Self {
        Self { path: path.to_owned(), why: why.to_string() }
    }
}

/// The text of a small file, also as Windows saves it.
///
/// # Errors
/// [`FileError`].
pub fn read_text(path: &Path) -> Result<String, FileError> {
    // A pipe could be read once only, or never.
    if !fs::metadata(path).map_err(|error| FileError::new(path, error))?.is_file() {
        return Err(FileError::new(path, "it is no regular file"));
    }
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| FileError::new(path, error))? as u64 > FILE_BYTES_MAX {
        return Err(FileError::new(path, "it has more than 1 MiB"));
    }
    Ok(text_of(&bytes))
}

/// The text in UTF-8, or in UTF-16 with a byte order mark, without such marks. Invalid sequences become U+FFFD.
#[must_use]
pub fn text_of(bytes: &[u8]) -> String {
    let wide = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&bytes.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    let text = match bytes {
        [0xff, 0xfe, ..] => wide(u16::from_le_bytes),
        [0xfe, 0xff, ..] => wide(u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    text.replace('\u{feff}', "")
}

/// The texts of a directory's files, by name. It skips hidden entries, such as those that Kubernetes adds to a volume.
///
/// # Errors
/// [`FileError`].
pub fn read_directory(path: &Path) -> Result<BTreeMap<String, String>, FileError> {
    let mut texts = BTreeMap::new();
    for entry in fs::read_dir(path).map_err(|error| FileError::new(path, error))? {
        let entry = entry.map_err(|error| FileError::new(path, error))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || entry.path().is_dir() {
            continue;
        }
        if texts.len() == DIRECTORY_FILES_MAX {
            return Err(FileError::new(
                path,
                format!("it has more than {DIRECTORY_FILES_MAX} files"),
            ));
        }
        texts.insert(name, read_text(&entry.path())?);
    }
    Ok(texts)
}

type Make<T> = Box<dyn Fn() -> Result<T, FileError> + Send + Sync>;
type Contents = Vec<Option<String>>;

/// The last value that could be built. Files that are half written or missing do not change it.
pub struct Reread<T> {
    files: Vec<PathBuf>,
    make: Make<T>,
    state: GlobalRwLock<State<T>>,
}

struct State<T> {
    value: Arc<T>,
    contents: Contents,
    has_failed: bool,
    looked_at: Instant,
}

impl<T> fmt::Debug for Reread<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Reread").field(&self.files).finish()
    }
}

fn contents(files: &[PathBuf]) -> Contents {
    let directory = |path: &Path| read_directory(path).ok().map(|texts| format!("{texts:?}"));
    files.iter().map(|file| read_text(file).ok().or_else(|| directory(file))).collect()
}

impl<T> Reread<T> {
    /// A directory in `files` stands for the files in it.
    ///
    /// # Errors
    /// The error that `make` returns the first time.
    pub fn new(
        files: Vec<PathBuf>,
        make: impl Fn() -> Result<T, FileError> + Send + Sync + 'static,
    ) -> Result<Self, FileError> {
        let contents = contents(&files);
        let state = State {
            contents,
            has_failed: false,
            value: Arc::new(make()?),
            looked_at: Instant::now(),
        };
        Ok(Self { files, make: Box::new(make), state: GlobalRwLock::new(state) })
    }

    /// As the files were at most a second ago.
    pub fn get(&self) -> Arc<T> {
        self.no_older_than(LOOK_EVERY)
    }

    /// As the files are now.
    pub fn fresh(&self) -> Arc<T> {
        self.no_older_than(Duration::ZERO)
    }

    fn no_older_than(&self, age: Duration) -> Arc<T> {
        {
            let state = self.state.read();
            if state.looked_at.elapsed() < age {
                return Arc::clone(&state.value);
            }
        }
        let mut state = self.state.write();
        if state.looked_at.elapsed() >= age {
            state.looked_at = Instant::now();
            let now = contents(&self.files);
            let is_news = now != state.contents;
            if is_news || state.has_failed {
                let made = (self.make)();
                (state.contents, state.has_failed) = (now, made.is_err());
                match made {
                    Ok(value) => {
                        tracing::info!(files = ?self.files, "reloaded changed files");
                        state.value = Arc::new(value);
                    }
                    Err(error) if is_news => {
                        tracing::warn!(%error, "cannot reload changed files; keeping the previous contents")
                    }
                    Err(_) => {}
                }
            }
        }
        Arc::clone(&state.value)
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, thread};

    use super::*;

    #[test]
    fn callers_get_a_recent_value_at_the_same_time() {
        let value = Reread::new(Vec::new(), || Ok(7_u32)).expect("built");
        let (sender, got) = mpsc::sync_channel(1);
        thread::scope(|threads| {
            let _another_caller = value.state.read();
            threads.spawn(|| sender.send(*value.no_older_than(Duration::MAX)));
            assert_eq!(got.recv_timeout(Duration::from_secs(60)), Ok(7));
        });
    }
}
