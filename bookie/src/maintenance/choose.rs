//! Chooses the files to compact next. Pure.
//!
//! Interleaved journal files move to runs, which are sorted by ledger, and take small runs along. Other journal files stay as they
//! are. In addition, mostly dead files are compacted, so that disk usage stays below twice the live data. With thousands of active
//! ledgers, each has little data in a run; such runs are merged once, many at a time.

use std::time::Duration;

use crate::journal::format::Kind;

/// The statistics of a file whose rows are on disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct File {
    pub(super) number: u64,
    pub(super) kind: Kind,
    /// The time that its oldest entries have waited, as far as it is known.
    pub(super) age: Duration,
    /// Bytes of live entries.
    pub(super) live: u64,
    /// An interleaved journal file, or a run with little data per ledger on average.
    pub(super) is_short: bool,
    /// False for a file of the first format, whose live bytes are known only once it is moved.
    pub(super) is_counted: bool,
    /// It is damaged or about to be deleted, so no sort takes it along.
    pub(super) stays: bool,
    /// It can be sorted from the write cache, so it goes first, whatever its age.
    pub(super) is_in_memory: bool,
}

/// The thresholds for moving a file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Interleaved entries stay this long in their journal file.
    pub(super) move_after: Duration,
    /// Bytes of entries that one move takes.
    pub(super) move_bytes: u64,
    pub(super) file_bytes: u64,
    /// Interleaved files are moved sooner if their total size exceeds this.
    pub(super) journal_bytes: u64,
    /// Whether mostly dead files may be moved. False if the last such move freed nothing and no data has been deleted since.
    pub(super) may_free: bool,
    /// Whether the disk has space for a move that frees nothing.
    pub(super) may_sort: bool,
    /// The number of extra files for which the disk has space during a merge.
    pub(super) space_files: u64,
}

/// All files together may take this many tenths of the live bytes, plus a fixed number of files.
const TENTHS_MAX: u64 = 17;
const FILES_BEYOND: u64 = 8;
/// Files of one move.
const FILES_MAX: usize = 64;

/// Runs that are worth joining.
const JOIN_MIN: usize = 8;

/// The purpose of a move.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Aim {
    /// The files are interleaved.
    #[default]
    Sort,
    /// The files are mostly dead.
    Free,
    /// Makes each ledger's entries contiguous. The files may hold more bytes than one move keeps in memory.
    Join,
}

/// The files of the next move.
#[derive(Debug, Default)]
pub(super) struct Choice {
    /// Empty if no file is worth moving.
    pub(super) files: Vec<u64>,
    pub(super) aim: Aim,
}

/// Chooses the next move. `others` are files that cannot be moved yet.
pub(super) fn choose(mut files: Vec<File>, others: u64, limits: &Limits) -> Choice {
    let live: u64 = files.iter().map(|file| file.live).sum();
    let all = (files.len() as u64 + others) * limits.file_bytes;
    let most = live / 10 * TENTHS_MAX + FILES_BEYOND * limits.file_bytes;
    if all > most && limits.may_free {
        files.sort_by_key(|file| (file.live, file.number));
        let deadest = freeing((all - most).div_ceil(limits.file_bytes) + 1, &files, limits);
        if !deadest.is_empty() {
            return Choice { files: deadest, aim: Aim::Free };
        }
    }
    files.sort_by_key(|file| file.number);
    let (journal, runs): (Vec<File>, Vec<File>) =
        files.into_iter().partition(|file| file.kind == Kind::Journal);
    let unsorted = journal.iter().filter(|file| file.is_short);
    let crowded = unsorted.clone().count() as u64 * limits.file_bytes > limits.journal_bytes;
    let is_old = |file: &&File| crowded || file.age >= limits.move_after;
    let mut old: Vec<File> = unsorted.clone().filter(|file| file.is_in_memory).copied().collect();
    if old.is_empty() || !limits.may_sort {
        old = unsorted.filter(is_old).copied().collect();
    }
    if !limits.may_sort {
        let runs = runs.iter().filter(|_| limits.may_free);
        let mut all: Vec<File> = journal.iter().chain(runs).filter(is_old).copied().collect();
        all.sort_by_key(|file| (file.live, file.number));
        let deadest = freeing(u64::MAX, &all, limits);
        if !deadest.is_empty() {
            return Choice { files: deadest, aim: Aim::Free };
        }
        old.retain(|file| !file.is_counted);
    }
    if !old.is_empty() {
        old.truncate(fitting(&old, limits));
        return Choice { files: with_small_runs(old, runs, limits), aim: Aim::Sort };
    }
    let short = runs.iter().filter(|file| file.is_short).map(|file| file.number);
    let most = usize::try_from(limits.space_files).unwrap_or(FILES_MAX).min(FILES_MAX);
    let files: Vec<u64> = short.take(most).collect();
    if files.len() == most && most >= JOIN_MIN {
        return Choice { files, aim: Aim::Join };
    }
    Choice::default()
}

/// Adds the smallest runs while they fit into the last run that the sort writes anyway. Each is at most twice the size of all before
/// it, so the number of small runs and the number of times that an entry moves are both logarithmic. A run of a quarter of a file stays,
/// since taking it along would mean reading it.
fn with_small_runs(mut files: Vec<File>, mut runs: Vec<File>, limits: &Limits) -> Vec<u64> {
    let mut bytes: u64 = files.iter().map(|file| file.live).sum();
    let bytes_max = bytes.next_multiple_of(limits.file_bytes * 15 / 16).min(limits.move_bytes);
    runs.retain(|run| !run.stays && run.live < limits.file_bytes / 4);
    runs.sort_by_key(|run| (run.live, run.number));
    for run in runs {
        if run.live > 2 * bytes || bytes + run.live > bytes_max || files.len() >= FILES_MAX {
            break;
        }
        bytes += run.live;
        files.push(run);
    }
    files.iter().map(|file| file.number).collect()
}

/// The number of these files that fit into one move.
fn fitting(files: &[File], limits: &Limits) -> usize {
    let mut bytes = 0;
    let more = files.iter().take(FILES_MAX).take_while(|file| {
        bytes += file.live;
        bytes <= limits.move_bytes
    });
    more.count().max(1).min(files.len())
}

/// The leading files whose move frees `wanted` files, or as many as possible. It moves no more, because a half-dead file may soon
/// be fully dead.
fn freeing(wanted: u64, files: &[File], limits: &Limits) -> Vec<u64> {
    let (mut live, mut best, mut count) = (0, 0, 0);
    for (at, file) in files[..fitting(files, limits)].iter().enumerate() {
        live += file.live;
        let freed = (at as u64 + 1).saturating_sub(live.div_ceil(limits.file_bytes * 15 / 16));
        if freed > best {
            (best, count) = (freed, at + 1);
        }
        if best >= wanted {
            break;
        }
    }
    files[..count].iter().map(|file| file.number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(files: Vec<File>, others: u64, limits: &Limits) -> Vec<u64> {
        super::choose(files, others, limits).files
    }

    const LIMITS: Limits = Limits {
        move_after: Duration::from_secs(3_600),
        move_bytes: 200,
        file_bytes: 100,
        journal_bytes: 1 << 40,
        may_free: true,
        may_sort: true,
        space_files: 0,
    };

    fn file(number: u64, kind: Kind, minutes: u64, live: u64) -> File {
        File {
            number,
            kind,
            age: Duration::from_secs(60 * minutes),
            live,
            is_short: kind == Kind::Journal,
            is_counted: true,
            stays: false,
            is_in_memory: false,
        }
    }

    #[test]
    fn young_files_wait_and_old_ones_move_oldest_first() {
        let journal = |number, minutes, live| file(number, Kind::Journal, minutes, live);
        assert!(choose(vec![journal(1, 59, 90), journal(2, 50, 90)], 1, &LIMITS).is_empty());
        let files = vec![journal(2, 61, 90), journal(1, 62, 90), journal(3, 60, 90)];
        assert_eq!(choose(files, 1, &LIMITS), [1, 2], "as many as one move takes");
        let contiguous = File { is_short: false, ..journal(1, 999, 90) };
        assert!(choose(vec![contiguous], 1, &LIMITS).is_empty());
        assert!(choose(vec![file(1, Kind::Run, 999, 90)], 1, &LIMITS).is_empty());
    }

    #[test]
    fn files_in_memory_are_sorted_at_once_and_before_older_ones() {
        let cached = File { is_in_memory: true, ..file(2, Kind::Journal, 0, 90) };
        let files = vec![file(1, Kind::Journal, 600, 90), cached];
        assert_eq!(choose(files, 1, &LIMITS), [2]);
        assert!(choose(vec![cached], 1, &Limits { may_sort: false, ..LIMITS }).is_empty());
    }

    #[test]
    fn a_sort_takes_along_the_small_runs_of_about_its_size() {
        let run = |number, live| file(number, Kind::Run, 0, live);
        let files = vec![run(1, 45), run(2, 12), run(3, 5), file(4, Kind::Journal, 60, 3)];
        assert_eq!(choose(files, 1, &LIMITS), [4, 3, 2]);
        let files = vec![run(1, 25), file(2, Kind::Journal, 60, 30)];
        assert_eq!(choose(files, 1, &LIMITS), [2], "it is not small");
        let files = vec![run(1, 20), file(2, Kind::Journal, 60, 80)];
        assert_eq!(choose(files, 1, &LIMITS), [2], "they would need two runs");
    }

    #[test]
    fn without_free_space_only_moves_that_may_free_a_file_are_chosen() {
        let limits = Limits { may_sort: false, ..LIMITS };
        let old = |number, live| file(number, Kind::Journal, 600, live);
        assert!(choose(vec![old(1, 90), old(2, 65)], 1, &limits).is_empty());
        assert_eq!(choose(vec![old(1, 90), old(2, 30), old(3, 40)], 1, &limits), [2, 3]);
        let unknown = File { is_counted: false, ..old(2, 100) };
        assert_eq!(choose(vec![old(1, 90), unknown], 1, &limits), [2]);
    }

    /// `choose_sources` gives a file that is about to go by itself the age 0.
    #[test]
    fn a_file_that_is_about_to_go_does_not_hold_up_the_older_ones_behind_it() {
        let journal = |number, minutes| file(number, Kind::Journal, minutes, 90);
        let files = vec![journal(1, 0), journal(2, 600), journal(3, 590)];
        assert_eq!(choose(files, 1, &LIMITS), [2, 3]);
    }

    #[test]
    fn files_that_are_mostly_dead_move_whatever_their_age() {
        let files: Vec<_> = (0..12).map(|n| file(n, Kind::Run, 1, 10 + n)).collect();
        assert_eq!(choose(files.clone(), 0, &LIMITS), [0, 1, 2], "as many as are too much");
        assert!(choose(files[..8].to_vec(), 0, &LIMITS).is_empty(), "eight files are no waste");
    }

    #[test]
    fn a_large_journal_moves_before_its_time() {
        let limits = Limits { journal_bytes: 250, ..LIMITS };
        let files: Vec<_> = (0..3).map(|n| file(n, Kind::Journal, 1, 95)).collect();
        assert_eq!(choose(files, 0, &limits), [0, 1]);
    }

    #[test]
    fn runs_with_little_of_each_ledger_are_joined_as_far_as_space_allows() {
        let run = |number| File { is_short: number != 3, ..file(number, Kind::Run, 1, 90) };
        let joined = |runs: u64, space_files| {
            let limits = Limits { space_files, ..LIMITS };
            super::choose((0..runs).map(run).collect(), 0, &limits)
        };
        assert!(joined(64, 100).files.is_empty(), "one more is to come");
        let choice = joined(65, 100);
        assert_eq!((choice.files.len(), choice.aim), (64, Aim::Join));
        assert_eq!(joined(20, 9).files, [0, 1, 2, 4, 5, 6, 7, 8, 9]);
        assert!(joined(20, 7).files.is_empty());
    }

    /// A file's number and kind, the minute in which it was filled, and for each part when it dies and its bytes.
    type Filled = (u64, Kind, u64, Vec<(u64, u64)>);

    /// Ledgers of all lifetimes, a file a minute, for two weeks.
    #[test]
    fn use_stays_below_twice_what_lives_and_short_lives_are_written_once() {
        use geminga_runtime::random::Random;
        // Share of the bytes, and how many minutes they live.
        let mixes: [&[(f64, u64)]; 4] = [
            &[(1.0, 10)],
            &[(0.99, 10), (0.01, 1 << 40)],
            &[(0.7, 10), (0.2, 360), (0.1, 3_000)],
            &[(0.5, 300), (0.5, 1_000)],
        ];
        for (seed, mix) in mixes.iter().enumerate() {
            let random = Random::from_seed(seed as u64);
            let mut files: Vec<Filled> = Vec::new();
            let (mut next, mut moved, mut written) = (0, 0u64, 0u64);
            for minute in 0..20_000u64 {
                let parts = mix.iter().map(|(share, life)| {
                    let life = life / 2 + random.below(*life);
                    (minute + life, (share * 1_000_000.0) as u64)
                });
                files.push((next, Kind::Journal, minute, parts.collect()));
                (next, written) = (next + 1, written + 1_000_000);
                let limits = Limits { move_bytes: 2_000_000, file_bytes: 1_000_000, ..LIMITS };
                loop {
                    for file in &mut files {
                        file.3.retain(|part| part.0 > minute);
                    }
                    files.retain(|file| !file.3.is_empty());
                    let live = |parts: &[(u64, u64)]| parts.iter().map(|part| part.1).sum();
                    let seen = files.iter().map(|(number, kind, filled, parts)| {
                        self::file(*number, *kind, minute - filled, live(parts))
                    });
                    let chosen = choose(seen.collect(), 0, &limits);
                    if chosen.is_empty() {
                        break;
                    }
                    let mut parts = Vec::new();
                    files.retain_mut(|file| {
                        let goes = chosen.contains(&file.0);
                        if goes {
                            parts.append(&mut file.3);
                        }
                        !goes
                    });
                    while !parts.is_empty() {
                        let mut run = Vec::new();
                        let mut disk_level = limits.file_bytes;
                        while let Some(part) = parts.pop() {
                            let taken = part.1.min(disk_level);
                            (disk_level, moved) = (disk_level - taken, moved + taken);
                            run.push((part.0, taken));
                            if taken < part.1 {
                                parts.push((part.0, part.1 - taken));
                                break;
                            }
                        }
                        files.push((next, Kind::Run, minute, run));
                        next += 1;
                    }
                }
                let live: u64 = files.iter().flat_map(|file| &file.3).map(|part| part.1).sum();
                let used = files.len() as u64 * limits.file_bytes;
                assert!(used <= 2 * live + 8 * limits.file_bytes, "{mix:?}: {used} for {live}");
            }
            let again = moved as f64 / written as f64;
            let long: f64 = mix.iter().filter(|part| part.1 > 60).map(|part| part.0).sum();
            assert!(again <= 1.5 * long + 0.05, "{mix:?}: {again} of what was written is moved");
        }
    }
}
