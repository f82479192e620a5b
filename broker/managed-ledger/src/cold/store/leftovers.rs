//! The leftovers of unfinished uploads: parts without an object. A bucket does not list them, and a directory holds them under
//! names that are not object names.
//!
//! ```text
//! 0a/0/ledger-uuid/3          an object
//! 0a/0/ledger-uuid/3.parts    a note: the id of the upload that will be object 3
//! 0a/0/ledger-uuid/3#1        in a directory: what was written of object 3
//! ```

use std::{io::ErrorKind, path::Path as FilePath};

use object_store::Error as StoreError;

use super::{ColdError, ColdStorage, Failed, Found};

/// Ends the name of a note.
const NOTE: &str = ".parts";
/// The separator in the name of a file that is being written in a directory.
const STAGED: char = '#';

/// The name of the note next to an object that is being uploaded.
pub(super) fn note_of(object: &str) -> String {
    format!("{object}{NOTE}")
}

/// The leftover of a missing object, as identified by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leftover {
    Note,
    Staged,
}

impl Leftover {
    /// Parses a leftover's name into its kind and its object; none if it is not a leftover.
    pub(crate) fn parse(name: &str) -> Option<(Self, &str)> {
        let staged = || {
            let (object, number) = name.rsplit_once(STAGED)?;
            number.parse::<u32>().ok().map(|_| (Self::Staged, object))
        };
        name.strip_suffix(NOTE).map(|object| (Self::Note, object)).or_else(staged)
    }
}

impl ColdStorage {
    /// The current and abandoned partial writes in a directory below `prefix`; empty for a bucket.
    pub async fn staged(&self, prefix: &str) -> Result<Vec<Found>, ColdError> {
        let Some(directory) = &self.directory else { return Ok(Vec::new()) };
        let unread = |error: std::io::Error| Failed::Later(error.to_string()).into_error(prefix);
        let mut found = Vec::new();
        let mut uploads = match read(&directory.join(self.path(prefix).as_ref())).await {
            Some(uploads) => uploads.map_err(unread)?,
            None => return Ok(found),
        };
        while let Some(upload) = uploads.next_entry().await.map_err(unread)? {
            let folder = upload.file_name().to_string_lossy().into_owned();
            let Some(files) = read(&upload.path()).await else { continue };
            let mut files = files.map_err(unread)?;
            while let Some(file) = files.next_entry().await.map_err(unread)? {
                let name = file.file_name().to_string_lossy().into_owned();
                let Some((Leftover::Staged, _)) = Leftover::parse(&name) else { continue };
                // A file that is gone by now has become an object, or was given up.
                let Ok(written) = file.metadata().await.and_then(|meta| meta.modified()) else {
                    continue;
                };
                let written = written.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
                let rest = format!("{folder}/{name}");
                let modified_ms = written.as_millis() as u64;
                found.push(Found { name: format!("{prefix}/{rest}"), rest, modified_ms });
            }
        }
        Ok(found)
    }

    /// Removes a leftover and the upload that it represents. A missing leftover is not an error. Only for the janitor (X4) and
    /// the collector of staging objects (DL3).
    pub async fn clear(&self, leftover: Leftover, name: &str) -> Result<(), ColdError> {
        match (leftover, &self.directory, &self.client().uploads) {
            (Leftover::Staged, Some(directory), _) => {
                let file = directory.join(self.root.as_ref()).join(name);
                match tokio::fs::remove_file(&file).await {
                    Err(error) if error.kind() != ErrorKind::NotFound => {
                        Err(Failed::Later(error.to_string()).into_error(name))
                    }
                    _ => Ok(()),
                }
            }
            (Leftover::Note, _, Some(uploads)) => {
                let size = match self.size(name).await {
                    Err(ColdError::NotFound { .. }) => return Ok(()),
                    size => size?,
                };
                if size == 0 {
                    return self.delete(name).await; // it names no upload
                }
                let id = self.read(name, 0..size).await?;
                let id = String::from_utf8_lossy(&id).into_owned();
                let object = name.strip_suffix(NOTE).unwrap_or(name);
                let path = self.path(object);
                let end = || async {
                    match uploads.0.abort_multipart(&path, &id).await {
                        // It became an object, or was ended before.
                        Err(StoreError::NotFound { .. }) => Ok(()),
                        ended => ended,
                    }
                };
                let ended = self.retry(name, self.config.tries, end).await;
                ended.map_err(|failed| failed.into_error(name))?;
                self.delete(name).await
            }
            _ => Ok(()),
        }
    }

    /// Removes the folder of `prefix` if it is empty. Unlike a bucket, a directory goes on listing it.
    pub async fn remove_empty_folder(&self, prefix: &str) {
        if let Some(directory) = &self.directory {
            let folder = directory.join(self.path(prefix).as_ref());
            let _or_it_has_files = tokio::fs::remove_dir(folder).await;
        }
    }
}

/// A directory's files; none if the path is not a directory.
async fn read(directory: &FilePath) -> Option<std::io::Result<tokio::fs::ReadDir>> {
    match tokio::fs::read_dir(directory).await {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            None
        }
        read => Some(read),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leftover_names_its_object_and_an_object_is_none() {
        assert_eq!(Leftover::parse("a/3.parts"), Some((Leftover::Note, "a/3")));
        assert_eq!(Leftover::parse("a/3#12"), Some((Leftover::Staged, "a/3")));
        for other in ["a/3", "a/3#", "a/3#x", "a/3.part", ""] {
            assert_eq!(Leftover::parse(other), None, "{other}");
        }
    }
}
