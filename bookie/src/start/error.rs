//! The errors of a bookie's startup.

use std::io;

use geminga_metadata::StoreError;

use crate::{cookie::CookieError, newer::is_newer};

/// The reason why a bookie did not start. It has served no request.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another process, or another bookie of this one, holds the directory: stop it first.
    #[error("the bookie's directory is in use by another process")]
    Locked,
    /// The directory and the metadata store do not match, and an operator must decide (D7).
    #[error(transparent)]
    Cookie(#[from] CookieError),
    /// Both checkpoints are unreadable: flags and sets are lost, and with them the incarnation (D5(c)). Start with
    /// `take_new_incarnation` to continue as a new incarnation.
    #[error("no readable checkpoint is left: the incarnation is lost")]
    IncarnationLost,
    /// The metadata store did not answer in time: try again.
    #[error("the metadata store is needed to start: {0}")]
    Store(String),
    /// There is no space for the first group of this start. Free some space and start again.
    #[error(
        "no space for the first journal group: free some disk space or enlarge the disk, then start again"
    )]
    NoSpace,
    /// This process, or the machine, has reached its limit of open files: raise the limit, or try again.
    #[error("no file can be opened now: {0}")]
    NoDescriptors(#[source] io::Error),
    /// A newer version wrote to the directory: start that one. Nothing was changed, even with `take_new_incarnation`.
    #[error("the bookie's directory is of a newer version: {0}")]
    Newer(#[source] io::Error),
    /// The cluster can still be rolled back to a version whose bookies have one disk (U2).
    #[error(
        "several disks need feature level {needed}, and the cluster is at {found}: finish its upgrade, or start this bookie with one disk"
    )]
    SeveralDisks { needed: u32, found: u32 },
    /// The disk failed (D3).
    #[error("disk: {0}")]
    Io(#[source] io::Error),
    /// A directory cannot be opened.
    #[error(transparent)]
    Directory(io::Error),
    /// One of several disks failed, or has no readable checkpoint.
    #[error("the start failed on disk {disk}")]
    OnDisk { disk: usize, source: Box<Self> },
    /// One of several disks is unusable, and is not given up yet: try again (D17).
    #[error("{0}")]
    WaitsForDisk(String),
}

impl StartError {
    /// Names the disk in an error that is its fault, if the bookie has several.
    pub(crate) fn on_disk(self, disk: usize, count: usize) -> Self {
        match self {
            Self::Io(_) | Self::IncarnationLost if count > 1 => {
                Self::OnDisk { disk, source: Box::new(self) }
            }
            error => error,
        }
    }

    pub(crate) fn directory(error: io::Error) -> Self {
        match Self::from(error) {
            Self::Io(error) => Self::Directory(error),
            error => error,
        }
    }
}

impl From<io::Error> for StartError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::ResourceBusy => Self::NoDescriptors(error),
            _ if is_newer(&error) => Self::Newer(error),
            _ => Self::Io(error),
        }
    }
}

impl From<StoreError> for StartError {
    fn from(error: StoreError) -> Self {
        Self::Store(error.to_string())
    }
}
