//! Manages journal and run files by number: allocation, reuse, release, and the reserve (D5, D10).
//!
//! ```text
//! free-<old number> or reserve-<k> or nothing  --take-->  journal-<number>, run-<number>  --release-->  reserve-<k>, free-<n>, gone
//! ```
//! All files share one sequence of numbers, and no number is reused, so a row that names an old number finds no file (T47). Each
//! file has a companion `rows-<number>`, the table of its rows. Files are opened on use, and few are kept open, because a directory
//! may hold more files than a process may open. All calls block, and run on I/O threads.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use geminga_runtime::disk::{DiskFile, OpenMode, SharedDisk, is_refusal};
use parking_lot::Mutex;

use super::{checkpoint::remove_if_there, rows::EntryRow, table::Table};
use crate::{
    crash_points::{CrashPoint, CrashPoints},
    journal::format::{GROUP_HEADER_BYTES, Kind, Nonce, file_of},
};

/// Reserve files of a directory (D10).
pub(crate) const RESERVE_FILES: usize = 2;
/// The number of files, and of row tables, that are kept open for the next read. Opening a file costs far less than reading from
/// it.
const OPEN_FILES_MAX: usize = 24;
/// The size of a reserve file beyond a full journal file. It leaves space for the first groups of starts that copied a file
/// forward.
const RESERVE_SLACK_BYTES: u64 = 256 << 10;

/// The purpose for which a file is allocated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// For the journal: use a free file, or else a new one.
    Normal,
    /// For the journal at startup, and for fences and recovery adds on a full disk: use the reserve, or else a free file.
    Reserve,
    /// For a run: use a free file if the journal has enough, or else a new one.
    Run,
    /// For a run on a full disk: use a free file, or a reserve file if the reserve is complete. The files that the run replaces
    /// refill the reserve.
    RunFromReserve,
}

impl Purpose {
    fn kind(self) -> Kind {
        match self {
            Self::Normal | Self::Reserve => Kind::Journal,
            Self::Run | Self::RunFromReserve => Kind::Run,
        }
    }

    fn may_be_new(self) -> bool {
        matches!(self, Self::Normal | Self::Run)
    }
}

/// The rows of a file.
pub(crate) type Rows = Arc<Table<EntryRow>>;

/// A file with its number.
type Taken = (u64, Arc<dyn DiskFile>);

/// The files of one directory.
#[derive(Debug)]
pub(crate) struct Files {
    disk: SharedDisk,
    crash: CrashPoints,
    file_bytes: u64,
    /// The disk usage at which plain adds are refused.
    read_only_at: f64,
    /// The number of free files to keep; the others are removed.
    free_max: AtomicUsize,
    /// Held while the name of a reserve file changes: a slot that was just taken still has its file.
    naming: Mutex<()>,
    /// The journal's next file, which is named and has no group. Locked while a journal file is taken, so that the journal writes
    /// to its files in the order of their numbers.
    prepared: Mutex<Option<Taken>>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    files: BTreeMap<u64, Kind>,
    /// Files that are open, the one used last at the end.
    open: Vec<(u64, Arc<dyn DiskFile>)>,
    rows: Vec<(u64, Rows)>,
    /// With their lengths. A file that was sealed early, or a small run, is short.
    free: BTreeMap<String, u64>,
    reserve: BTreeSet<String>,
    next: u64,
}

/// Finds the open handle with this number, and marks it as most recently used.
fn kept_open<T: Clone>(open: &mut Vec<(u64, T)>, number: u64) -> Option<T> {
    let at = open.iter().position(|(known, _)| *known == number)?;
    let used = open.remove(at);
    let found = used.1.clone();
    open.push(used);
    Some(found)
}

/// Keeps a handle open, evicting an unused one.
fn keep_open<T: ?Sized>(open: &mut Vec<(u64, Arc<T>)>, number: u64, one: Arc<T>) {
    open.push((number, one));
    if open.len() > OPEN_FILES_MAX
        && let Some(unused) = open.iter().position(|(_, one)| !is_used(one))
    {
        open.remove(unused);
    }
}

/// Whether the handle is in use. If so, the file is not released (D5(b)).
fn is_used<T: ?Sized>(one: &Arc<T>) -> bool {
    Arc::strong_count(one) > 1
}

impl State {
    /// Whether the file is being read or written.
    fn is_pinned(&self, number: u64) -> bool {
        self.open.iter().any(|(open, file)| *open == number && is_used(file))
    }

    /// The oldest of the longest free files. Behind a file's end, the journal has to write zeroes first.
    fn take_longest_free(&mut self) -> Option<(String, u64)> {
        let name = self.free.iter().rev().max_by_key(|(_, length)| **length)?.0.clone();
        self.free.remove_entry(&name)
    }

    fn forget(&mut self, number: u64) -> Option<Kind> {
        self.open.retain(|(open, _)| *open != number);
        self.rows.retain(|(open, _)| *open != number);
        self.files.remove(&number)
    }
}

fn file_name(kind: Kind, number: u64) -> String {
    match kind {
        Kind::Journal => format!("journal-{number:016x}"),
        Kind::Run => format!("run-{number:016x}"),
    }
}

/// The name of a file's rows.
pub(crate) fn rows_name(number: u64) -> String {
    format!("rows-{number:016x}")
}

fn number(name: &str, prefix: &str) -> Option<u64> {
    let digits = name.strip_prefix(prefix)?;
    (digits.len() == 16).then(|| u64::from_str_radix(digits, 16).ok())?
}

impl Files {
    /// Lists the directory's files. No number is reused, not even that of a file which became a reserve, because the file may still
    /// hold groups written under it.
    pub(crate) fn open(
        disk: SharedDisk,
        crash: CrashPoints,
        nonce: &Nonce,
        (file_bytes, free_max): (u64, usize),
        read_only_at: f64,
    ) -> io::Result<Self> {
        let mut state = State { next: 1, ..State::default() };
        for name in disk.list()? {
            let file = [Kind::Journal, Kind::Run].into_iter().find_map(|kind| {
                let prefix = file_name(kind, 0);
                Some((number(&name, &prefix[..prefix.len() - 16])?, kind))
            });
            if let Some((number, kind)) = file {
                state.files.insert(number, kind);
                state.next = state.next.max(number + 1);
            } else if let Some(number) = number(&name, "free-") {
                state.next = state.next.max(number + 1);
                let length = disk.open(&name, OpenMode::Read).and_then(|file| file.len());
                state.free.insert(name, length.unwrap_or(0));
            } else if name.starts_with("reserve-") {
                let mut first = [0; GROUP_HEADER_BYTES];
                if let Err(error) = disk.open(&name, OpenMode::Read)?.read_at(&mut first, 0) {
                    tracing::warn!(name, %error, "reserve file cannot be read and is removed");
                    disk.remove(&name)?; // this also deletes the groups with its number
                    continue;
                }
                state.next = state.next.max(file_of(&first, nonce).map_or(1, |number| number + 1));
                state.reserve.insert(name);
            }
        }
        let files = Self {
            disk,
            crash,
            file_bytes,
            read_only_at,
            free_max: free_max.into(),
            naming: Mutex::default(),
            prepared: Mutex::default(),
            state: Mutex::new(state),
        };
        files.lengthen_reserve()?;
        Ok(files)
    }

    /// Extends reserve files that were created when the disk, and so each file, was smaller. They stay unchanged if there is no
    /// space.
    fn lengthen_reserve(&self) -> io::Result<()> {
        if self.is_nearly_full()? {
            return Ok(()); // checkpoints need the remaining space, or nothing is ever released
        }
        let reserve = self.state.lock().reserve.clone();
        for name in reserve {
            let file = self.open_file(&name, OpenMode::ReadWrite)?;
            let length = file.len()?;
            if length < self.file_bytes {
                self.fill(&*file, length)?;
            }
        }
        Ok(())
    }

    fn is_nearly_full(&self) -> io::Result<bool> {
        let space = self.disk.space()?;
        Ok(space.total.saturating_sub(space.free) as f64 >= space.total as f64 * self.read_only_at)
    }

    /// Whether a new file would take from the space above the read-only threshold, while a reserve file can be spared.
    pub(crate) fn should_use_reserve(&self) -> io::Result<bool> {
        let is_whole = self.state.lock().reserve.len() == RESERVE_FILES;
        Ok(is_whole && self.is_nearly_full()?)
    }

    /// The numbers of all files of a kind, oldest first.
    pub(crate) fn all(&self, kind: Kind) -> Vec<u64> {
        let state = self.state.lock();
        state.files.iter().filter(|(_, known)| **known == kind).map(|(number, _)| *number).collect()
    }

    /// Whether there is a file of this number.
    pub(crate) fn has(&self, number: u64) -> bool {
        self.state.lock().files.contains_key(&number)
    }

    /// The number of the next file.
    pub(crate) fn next(&self) -> u64 {
        self.state.lock().next
    }

    /// Prevents reuse of numbers below this one. A checkpoint stores the number, because the files that had it may be gone.
    pub(crate) fn begin_at(&self, next: u64) {
        let mut state = self.state.lock();
        state.next = state.next.max(next);
    }

    /// Opens the file with this number for reading. It is not released while the handle is held (D5(b)).
    ///
    /// # Errors
    /// `NotFound` if there is no such file; a refusal if no file descriptor is left; any I/O error.
    pub(crate) fn get(&self, number: u64) -> io::Result<Arc<dyn DiskFile>> {
        let kind = {
            let mut state = self.state.lock();
            if let Some(file) = kept_open(&mut state.open, number) {
                return Ok(file);
            }
            *state.files.get(&number).ok_or(io::ErrorKind::NotFound)?
        };
        let file = self.open_file(&file_name(kind, number), OpenMode::ReadJournal)?;
        let mut state = self.state.lock();
        if !state.files.contains_key(&number) {
            return Err(io::ErrorKind::NotFound.into()); // released meanwhile
        }
        keep_open(&mut state.open, number, Arc::clone(&file));
        Ok(file)
    }

    /// The rows of the file of this number.
    ///
    /// # Errors
    /// As [`Self::get`]; `InvalidData` for damage.
    pub(crate) fn rows(&self, number: u64) -> io::Result<Rows> {
        if let Some(rows) = kept_open(&mut self.state.lock().rows, number) {
            return Ok(rows);
        }
        let file = self.open_file(&rows_name(number), OpenMode::Read)?;
        let rows = Arc::new(Table::open(number, vec![file])?);
        keep_open(&mut self.state.lock().rows, number, Arc::clone(&rows));
        Ok(rows)
    }

    /// Removes row tables whose file is gone, unless they are still wanted as a record of its contents.
    pub(crate) fn remove_rows_except(&self, is_wanted: impl Fn(u64) -> bool) -> io::Result<()> {
        for name in self.disk.list()? {
            let file = number(&name, "rows-");
            if file.is_some_and(|file| !self.has(file) && !is_wanted(file)) {
                self.disk.remove(&name)?;
            }
        }
        Ok(())
    }

    /// Opens a new, empty file for the rows of this number, in place of what was there.
    pub(crate) fn new_rows(&self, number: u64) -> io::Result<Arc<dyn DiskFile>> {
        self.state.lock().rows.retain(|(open, _)| *open != number);
        let name = rows_name(number);
        remove_if_there(&*self.disk, &name)?;
        self.open_file(&name, OpenMode::CreateNew)
    }

    /// Opens a file. If no descriptor is left, the files that are only kept open are closed first.
    pub(crate) fn open_file(&self, name: &str, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        match self.disk.open(name, mode) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                {
                    let mut state = self.state.lock();
                    state.open.retain(|(_, file)| is_used(file));
                    state.rows.clear();
                }
                self.disk.open(name, mode)
            }
            opened => opened,
        }
    }

    /// Bytes of free files: they count as free (D10).
    pub(crate) fn free_bytes(&self) -> u64 {
        self.state.lock().free.values().sum()
    }

    /// Sets the number of free files to keep.
    pub(crate) fn set_free_max(&self, files: usize) {
        self.free_max.store(files, Ordering::Relaxed);
    }

    /// Removes one free file, if there are more than are kept.
    ///
    /// # Errors
    /// A refusal, in which case the file is kept. Any other error is fatal (D3).
    pub(crate) fn remove_one(&self) -> io::Result<()> {
        let last = {
            let mut state = self.state.lock();
            let too_many = state.free.len() > self.free_max.load(Ordering::Relaxed);
            if too_many { state.free.pop_last() } else { None }
        };
        // If a power cut undoes the removal, only a free file remains, so no sync is needed.
        let Some((name, length)) = last else { return Ok(()) };
        let removed = self.disk.remove(&name);
        if removed.is_err() {
            self.state.lock().free.insert(name, length);
        }
        removed
    }

    /// Takes the journal's next file ahead of time, unless there is one, or the journal is taking one itself.
    ///
    /// # Errors
    /// As [`Self::take`].
    pub(crate) fn prepare(&self) -> io::Result<()> {
        if let Some(mut prepared) = self.prepared.try_lock()
            && prepared.is_none()
        {
            *prepared = Some(self.take(Purpose::Normal)?);
        }
        Ok(())
    }

    /// As [`Self::take`], for a journal that is in use.
    pub(crate) fn take_for_journal(&self, purpose: Purpose) -> io::Result<Taken> {
        let mut prepared = self.prepared.lock();
        if let Some((number, file)) = prepared.take() {
            if purpose == Purpose::Normal {
                return Ok((number, file));
            }
            drop(file);
            self.discard(number)?;
        }
        self.take(purpose)
    }

    /// Takes a file under the next number and makes its name durable (D1).
    ///
    /// # Errors
    /// A refusal for lack of space or of file descriptors, which only uses up the number. Any other error is fatal (D3).
    pub(crate) fn take(&self, purpose: Purpose) -> io::Result<Taken> {
        let naming = self.naming.lock();
        let (number, old) = {
            let mut state = self.state.lock();
            let old = match purpose {
                // Overwriting blocks is fast, and the journal needs that speed more than a run does.
                Purpose::Run if state.free.len() < self.free_max.load(Ordering::Relaxed) => None,
                Purpose::Normal => state.take_longest_free(),
                Purpose::Run => state.free.pop_first(),
                Purpose::Reserve => state
                    .reserve
                    .pop_first()
                    .zip(Some(self.file_bytes))
                    .or_else(|| state.free.pop_first()),
                Purpose::RunFromReserve => state.free.pop_first().or_else(|| {
                    let whole = state.reserve.len() == RESERVE_FILES;
                    if whole { state.reserve.pop_last().zip(Some(self.file_bytes)) } else { None }
                }),
            };
            let number = state.next;
            state.next += 1;
            (number, old)
        };
        let file = match self.named(number, old.as_ref().map(|(name, _)| name.as_str()), purpose) {
            Err(error) if is_refusal(&error) => {
                let mut state = self.state.lock();
                match old {
                    Some((old, _)) if old.starts_with("reserve-") => {
                        state.reserve.insert(old);
                    }
                    Some((old, length)) => drop(state.free.insert(old, length)),
                    None => {}
                }
                return Err(error);
            }
            file => file?,
        };
        drop(naming);
        self.crash.pass(CrashPoint::FileTaken)?;
        self.disk.sync_dir()?;
        self.crash.pass(CrashPoint::FileNamed)?;
        let mut state = self.state.lock();
        state.files.insert(number, purpose.kind());
        keep_open(&mut state.open, number, Arc::clone(&file));
        Ok((number, file))
    }

    /// Gives the file `old`, or a new file, the name for this number. The file is opened first, so that a refusal changes nothing.
    fn named(
        &self,
        number: u64,
        old: Option<&str>,
        purpose: Purpose,
    ) -> io::Result<Arc<dyn DiskFile>> {
        let name = file_name(purpose.kind(), number);
        match old {
            Some(old) => {
                let file = self.open_file(old, OpenMode::Journal { new: false })?;
                self.disk.rename(old, &name)?;
                Ok(file)
            }
            None if !purpose.may_be_new() => Err(io::ErrorKind::StorageFull.into()),
            None => self.open_file(&name, OpenMode::Journal { new: true }),
        }
    }

    /// Releases a file that is no longer needed (D5(b)). It refills the reserve first, then the free files, and its rows are
    /// deleted. Returns false if a reader holds it.
    ///
    /// # Errors
    /// A refusal, in which case the file remains to be released later. Any other error is fatal (D3).
    pub(crate) fn release(&self, number: u64) -> io::Result<bool> {
        let (kind, reserve_slot, keep) = {
            let mut state = self.state.lock();
            if !state.files.contains_key(&number) {
                return Ok(true);
            }
            if state.is_pinned(number) {
                return Ok(false);
            }
            let kind = state.forget(number).unwrap_or_default(); // from here on no reader opens it
            let slot =
                (0..RESERVE_FILES).map(reserve_name).find(|name| !state.reserve.contains(name));
            (kind, slot, state.free.len() < self.free_max.load(Ordering::Relaxed))
        };
        let moved = self.move_away((kind, number), reserve_slot, keep);
        if moved.is_err() {
            self.state.lock().files.insert(number, kind); // it is still there
        }
        let (kept, reserve, length) = moved?;
        remove_if_there(&*self.disk, &rows_name(number))?;
        self.crash.pass(CrashPoint::FileReleased)?;
        self.disk.sync_dir()?;
        let mut state = self.state.lock();
        match kept {
            Some(kept) if reserve => drop(state.reserve.insert(kept)),
            Some(kept) => drop(state.free.insert(kept, length)),
            None => {}
        }
        Ok(true)
    }

    /// Renames a file to the reserve's slot if it can be filled, else to a free file's name, or removes it. Returns its new name,
    /// whether that is the reserve's, and its length.
    fn move_away(
        &self,
        (kind, number): (Kind, u64),
        reserve_slot: Option<String>,
        keep: bool,
    ) -> io::Result<(Option<String>, bool, u64)> {
        let name = file_name(kind, number);
        let file = match self.open_file(&name, OpenMode::ReadWrite) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((None, false, 0)),
            file => file?,
        };
        let length = file.len()?;
        // A file from before files became smaller, or with one huge entry, would waste space.
        let is_usual = length <= 2 * (self.file_bytes + RESERVE_SLACK_BYTES);
        let reserve = match reserve_slot {
            Some(slot) if is_usual => self.fill(&*file, length)?.then_some(slot),
            _ => None,
        };
        let length = file.len()?; // a fill that ran out of space has lengthened it
        drop(file);
        let is_reserve = reserve.is_some();
        let kept = reserve.or_else(|| (keep && is_usual).then(|| format!("free-{number:016x}")));
        let _naming = self.naming.lock();
        match &kept {
            Some(kept) => self.disk.rename(&name, kept)?,
            None => self.disk.remove(&name)?,
        }
        Ok((kept, is_reserve, length))
    }

    /// Discards a file that was allocated but could not be filled for lack of space. Nothing in it is valid.
    pub(crate) fn discard(&self, number: u64) -> io::Result<()> {
        let Some(kind) = self.state.lock().forget(number) else { return Ok(()) };
        self.disk.remove(&file_name(kind, number))?;
        remove_if_there(&*self.disk, &rows_name(number))?;
        self.crash.pass(CrashPoint::FileDiscarded)?;
        self.disk.sync_dir()
    }

    /// Deletes a free file, so that a checkpoint can be written. Returns false if there is none.
    pub(crate) fn make_space(&self) -> io::Result<bool> {
        let Some((name, _)) = self.state.lock().free.pop_last() else { return Ok(false) };
        self.disk.remove(&name).map(|()| true)
    }

    /// Writes the missing reserve files, to their full length (D10). Stops without an error if the disk refuses.
    pub(crate) fn fill_reserve(&self) -> io::Result<()> {
        for name in (0..RESERVE_FILES).map(reserve_name) {
            if self.state.lock().reserve.contains(&name) {
                continue;
            }
            let part = "part-reserve";
            remove_if_there(&*self.disk, part)?;
            let file = match self.open_file(part, OpenMode::CreateNew) {
                Err(error) if is_refusal(&error) => return Ok(()),
                file => file?,
            };
            if !self.fill(&*file, 0)? {
                return remove_if_there(&*self.disk, part);
            }
            {
                let _naming = self.naming.lock();
                self.disk.rename(part, &name)?;
            }
            self.crash.pass(CrashPoint::ReserveNamed)?;
            self.disk.sync_dir()?;
            self.state.lock().reserve.insert(name);
        }
        Ok(())
    }

    /// Writes and syncs a file from `position` up to the length of a reserve file. Returns false if there is no space.
    fn fill(&self, file: &dyn DiskFile, mut position: u64) -> io::Result<bool> {
        let zeroes = vec![0u8; 256 << 10];
        let end = self.file_bytes + RESERVE_SLACK_BYTES;
        let mut write = || {
            while position < end {
                let length =
                    zeroes.len().min(usize::try_from(end - position).unwrap_or(usize::MAX));
                file.write_all_at(&zeroes[..length], position)?;
                position += length as u64;
            }
            self.crash.pass(CrashPoint::ReserveWritten)?;
            file.sync()
        };
        match write() {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(false),
            Err(error) => Err(error),
        }
    }
}

fn reserve_name(slot: usize) -> String {
    format!("reserve-{slot}")
}

#[cfg(test)]
mod tests {
    use geminga_runtime::{
        disk::{BlockBuffer, Disk, MemoryDisk},
        random::Random,
    };

    use super::*;
    use crate::{hooked_disk::HookedDisk, journal::format::GroupBuilder};

    #[test]
    fn the_number_of_a_file_that_became_a_reserve_does_not_come_again() {
        let nonce = [7; 16];
        let disk: SharedDisk = Arc::new(MemoryDisk::new(1 << 20, Random::from_seed(1)));
        let reserve = disk.open("reserve-0", OpenMode::CreateNew).expect("new");
        let group = GroupBuilder::new(BlockBuffer::default()).finish(&nonce, 7, 40, 40);
        reserve.write_all_at(&group, 0).expect("written");
        let open =
            |nonce| Files::open(Arc::clone(&disk), CrashPoints::default(), nonce, (4096, 1), 0.9);
        let (number, _file) =
            open(&nonce).expect("listed").take(Purpose::Reserve).expect("a reserve is there");
        assert_eq!(number, 8, "a group of file 7 may still lie in it");
    }

    #[test]
    fn a_disk_is_nearly_full_from_its_read_only_threshold() {
        let disk: SharedDisk = Arc::new(MemoryDisk::new(1 << 20, Random::from_seed(1)));
        let file = disk.open("other", OpenMode::CreateNew).expect("new");
        file.write_all_at(&vec![1; 1 << 19], 0).expect("written");
        for (read_only_at, is_nearly_full) in [(0.4, true), (0.9, false)] {
            let (disk, crash) = (Arc::clone(&disk), CrashPoints::default());
            let files = Files::open(disk, crash, &[7; 16], (4096, 1), read_only_at);
            assert_eq!(files.expect("listed").is_nearly_full().expect("measured"), is_nearly_full);
        }
    }

    #[test]
    fn a_short_free_file_counts_only_its_own_bytes_as_free() {
        let disk: SharedDisk = Arc::new(MemoryDisk::new(1 << 24, Random::from_seed(1)));
        let open = || {
            Files::open(Arc::clone(&disk), CrashPoints::default(), &[7; 16], (64 << 10, 4), 0.9)
                .expect("listed")
        };
        let files = open();
        files.fill_reserve().expect("capacity");
        let (number, file) = files.take(Purpose::Normal).expect("capacity");
        file.write_all_at(&[1; 4096], 0).expect("written");
        drop(file);
        assert!(files.release(number).expect("released"));
        assert_eq!((files.free_bytes(), open().free_bytes()), (4096, 4096));
    }

    type Hook = Box<dyn FnOnce() + Send>;

    /// The journal takes a reserve file on its thread while a checkpoint releases a file on another: on a full disk both happen.
    #[test]
    fn writes_to_a_reserve_file_survive_a_concurrent_release() {
        let nonce = [7; 16];
        let memory = MemoryDisk::new(1 << 24, Random::from_seed(1));
        let meanwhile = Arc::new(Mutex::new(None::<Hook>));
        let hook = Arc::clone(&meanwhile);
        let disk = HookedDisk::after_opens(memory.clone(), move |name, mode| {
            if name.starts_with("reserve-") && mode == (OpenMode::Journal { new: false }) {
                let hook = hook.lock().take();
                hook.into_iter().for_each(|hook| hook());
            }
        });
        let files = Files::open(Arc::new(disk), CrashPoints::default(), &nonce, (64 << 10, 4), 0.9);
        let files = Arc::new(files.expect("opened"));
        files.fill_reserve().expect("capacity");
        let (dead, file) = files.take(Purpose::Normal).expect("capacity");
        drop(file);
        let releasing = Arc::clone(&files);
        *meanwhile.lock() = Some(Box::new(move || {
            let (done, released) = std::sync::mpsc::channel();
            std::thread::spawn(move || done.send(releasing.release(dead).expect("capacity")));
            let _perhaps_it_has_to_wait = released.recv_timeout(std::time::Duration::from_secs(1));
        }));
        let (number, file) = files.take(Purpose::Reserve).expect("a reserve is there");
        let group = GroupBuilder::new(BlockBuffer::default()).finish(&nonce, number, 40, 40);
        file.write_all_at(&group, 0).expect("written");
        file.sync().expect("synced"); // and answered
        drop((file, files));
        memory.crash();
        let mut found = vec![0; group.len()];
        let again = memory.open(&file_name(Kind::Journal, number), OpenMode::Read).expect("named");
        again.read_at(&mut found, 0).expect("readable");
        assert!(found == group[..], "a synced group is gone: it went to a file without a name");
    }
}
