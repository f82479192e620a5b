//! The locations and names of a bookie's directories (D17).

use std::path::Path;

use crate::cookie::COOKIE;

/// The prefix of a subdirectory that serves as a lost disk. The disk's number follows it (D17).
const SUBSTITUTE: &str = "disk-";

/// The location of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The number of the configured directory, from 0.
    pub volume: usize,
    /// None for that directory itself. Otherwise its subdirectory that serves as this disk.
    pub substitute_for: Option<usize>,
}

impl Place {
    /// The configured directory of a disk.
    #[must_use]
    pub fn own(volume: usize) -> Self {
        Self { volume, substitute_for: None }
    }

    /// The number of the disk that the directory may serve as.
    pub(super) fn disk(self) -> usize {
        self.substitute_for.unwrap_or(self.volume)
    }

    /// The name of the subdirectory, which is part of the stored format.
    #[must_use]
    pub fn subdirectory(self) -> Option<String> {
        self.substitute_for.map(|disk| format!("{SUBSTITUTE}{disk}"))
    }
}

/// Whether no bookie has served from this directory yet, nor from a substitute in it (D17). Blocking.
#[must_use]
pub fn is_new(directory: &Path) -> bool {
    let entries = directory.read_dir().into_iter().flatten().flatten();
    let substitutes =
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(SUBSTITUTE));
    let mut all = substitutes.map(|entry| entry.path()).chain([directory.to_owned()]);
    !all.any(|directory| directory.join(COOKIE).exists())
}
