//! The conformance suite of cold storage, which every implementation passes.

mod credentials;
mod emulators;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use geminga_runtime::tasks::Tasks;
use object_store::memory::InMemory;

use super::{
    faulty::{FaultyObjects, ObjectFault},
    faulty_proxy::{self, Fate},
    leftovers::note_of,
    *,
};

fn bytes(length: usize) -> Bytes {
    (0..length).map(|n| (n * 7 % 251) as u8).collect::<Vec<_>>().into()
}

/// Objects, without what unfinished uploads left beside them.
async fn listed(cold: &ColdStorage, prefix: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    cold.list(prefix, |one| found.push((one.rest, one.name))).await.expect("listed");
    found.retain(|(rest, _)| Leftover::parse(rest).is_none());
    found.sort();
    found
}

async fn run_suite(cold: &ColdStorage) {
    let small = bytes(1_000);
    cold.put("00a/0/x-1/0", small.clone()).await.expect("written");
    assert_eq!(cold.size("00a/0/x-1/0").await.expect("there"), 1_000);
    assert_eq!(cold.read("00a/0/x-1/0", 0..1_000).await.expect("read"), small);
    assert_eq!(cold.read("00a/0/x-1/0", 990..1_000).await.expect("read"), small.slice(990..));
    let beyond = cold.read("00a/0/x-1/0", 990..1_010).await;
    assert!(beyond.is_err(), "never fewer bytes than asked for");

    // A name is taken once: the same again is an earlier try of ours, anything else is refused.
    cold.put("00a/0/x-1/0", small.clone()).await.expect("it is there");
    let other = cold.put("00a/0/x-1/0", bytes(7)).await;
    assert!(matches!(other, Err(ColdError::Conflict { .. })), "{other:?}");
    assert_eq!(cold.read("00a/0/x-1/0", 0..1_000).await.expect("unchanged"), small);

    let missing = cold.read("00a/0/x-1/1", 0..10).await;
    assert!(matches!(missing, Err(ColdError::NotFound { .. })), "{missing:?}");
    assert!(matches!(cold.size("00a/0/x-1/1").await, Err(ColdError::NotFound { .. })));

    // In parts, the last one short; and one that ends with a part.
    for (name, length) in [("00a/0/x-2/0", 12_000_001usize), ("00a/0/x-2/1", 10 << 20)] {
        let large = bytes(length);
        let mut write = ObjectWrite::new(cold, name.to_owned());
        for chunk in large.chunks(700_000) {
            write.write(Bytes::copy_from_slice(chunk)).await.expect("written");
        }
        write.finish().await.expect("whole");
        assert_eq!(cold.size(name).await.expect("there"), length as u64);
        assert_eq!(cold.read(name, 0..length as u64).await.expect("read"), large);
    }
    // One that is never finished is never there.
    let mut write = ObjectWrite::new(cold, "00a/0/x-3/0".to_owned());
    write.write(bytes(6 << 20)).await.expect("written");
    drop(write);
    assert!(matches!(cold.size("00a/0/x-3/0").await, Err(ColdError::NotFound { .. })));

    cold.put("00a/01/x-4/0", bytes(1)).await.expect("written");
    let names: Vec<_> = listed(cold, "00a/0").await;
    let rests: Vec<_> = names.iter().map(|(rest, _)| rest.as_str()).collect();
    assert_eq!(rests, ["x-1/0", "x-2/0", "x-2/1"], "one segment's, not its neighbour's");
    assert_eq!(names[0].1, "00a/0/x-1/0");

    cold.delete("00a/0/x-1/0").await.expect("gone");
    cold.delete("00a/0/x-1/0").await.expect("gone already");
    assert_eq!(listed(cold, "00a/0").await.len(), 2);
}

fn config() -> ColdStorageConfig {
    let retry_pause = Duration::from_millis(1);
    ColdStorageConfig { part_bytes: 5 << 20, retry_pause, ..ColdStorageConfig::default() }
}

#[tokio::test]
async fn memory_keeps_the_contract() {
    let store = Arc::new(InMemory::new());
    run_suite(&ColdStorage::over(store.clone(), "", "one", config())).await;
    run_suite(&ColdStorage::over_parts(store, "/a/prefix/", "two", config())).await;
}

#[tokio::test]
async fn a_directory_keeps_the_contract() {
    let directory = tempfile::tempdir().expect("a directory");
    let url = format!("file://{}", directory.path().join("new").display());
    run_suite(&ColdStorage::from_url(&url, "cluster", config()).expect("a store")).await;
}

#[test]
fn the_folder_of_a_cluster_is_closed_to_others_and_the_directory_above_it_stays_as_it_is() {
    use std::{fs, os::unix::fs::PermissionsExt};
    let directory = tempfile::tempdir().expect("a directory");
    let url = format!("file://{}", directory.path().display());
    for name in ["", "old"] {
        let path = directory.path().join(name);
        fs::create_dir_all(&path).expect("created");
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("ours");
    }
    for cluster in ["old", "new"] {
        ColdStorage::from_url(&url, cluster, config()).expect("a store");
    }
    let mode =
        |name| fs::metadata(directory.path().join(name)).expect("there").permissions().mode();
    assert_eq!([mode("") & 0o777, mode("old") & 0o777, mode("new") & 0o007], [0o755, 0o750, 0]);
}

#[tokio::test]
async fn an_s3_bucket_keeps_the_contract() {
    let directory = tempfile::tempdir().expect("a directory");
    let tasks = Tasks::new("test");
    let server = s3_server::start(directory.path(), &tasks).await;
    run_suite(&bucket(&server)).await;
    tasks.abort();
}

/// No emulator of GCS has the uploads of its XML API.
#[tokio::test]
async fn the_gcs_client_keeps_the_contract_with_a_stand_in() {
    let directory = tempfile::tempdir().expect("a directory");
    let tasks = Tasks::new("test");
    let server = s3_server::start_as_gcs(directory.path(), &tasks).await;
    run_suite(&credentials::gcs(&server, directory.path())).await;
    tasks.abort();
}

fn bucket(address: &str) -> ColdStorage {
    let store = connect::s3(s3_server::at(address), s3_server::BUCKET);
    ColdStorage::over_parts(Arc::new(store.expect("a store")), "prefix", "cluster", config())
}

/// Writes an object of three parts.
async fn write_three(cold: &ColdStorage, name: &str) -> Result<Bytes, ColdError> {
    let whole = bytes(11 << 20);
    let mut write = ObjectWrite::new(cold, name.to_owned());
    write.write(whole.clone()).await?;
    write.finish().await?;
    Ok(whole)
}

#[tokio::test]
async fn a_server_that_slows_down_loses_answers_and_reports_conflicts_gets_every_object() {
    let directory = tempfile::tempdir().expect("a directory");
    let tasks = Tasks::new("test");
    let server = s3_server::start(directory.path(), &tasks).await;
    let (proxy, fates) = faulty_proxy::start(server, &tasks).await;
    let cold = bucket(&proxy);
    let all = [
        ("POST", "uploads", Fate::Status(503)),
        ("PUT", "partNumber=1", Fate::Status(503)),
        ("PUT", "partNumber=2", Fate::Lost),
        ("PUT", "partNumber=2", Fate::Status(503)),
        ("PUT", "partNumber=2", Fate::Status(500)),
        ("PUT", "partNumber=2", Fate::Status(429)),
        ("PUT", "partNumber=2", Fate::Status(503)),
        ("POST", "uploadId", Fate::Status(503)),
        ("POST", "uploadId", Fate::Lost),
        ("PUT", "small", Fate::Status(409)),
        ("PUT", "small", Fate::Status(503)),
        ("PUT", "small", Fate::Lost),
    ];
    fates.lock().extend(all);
    let whole = write_three(&cold, "a/0/b/0").await.expect("written");
    assert_eq!(cold.read("a/0/b/0", 0..whole.len() as u64).await.expect("read"), whole);
    let note = cold.size(&note_of("a/0/b/0")).await;
    assert!(matches!(note, Err(ColdError::NotFound { .. })), "nothing is left beside it");
    cold.put("a/0/b/small", bytes(9)).await.expect("409 says: again");
    assert_eq!(cold.read("a/0/b/small", 0..9).await.expect("read"), bytes(9));
    assert!(fates.lock().is_empty(), "{:?}", fates.lock());
    tasks.abort();
}

#[tokio::test]
async fn the_parts_of_a_killed_upload_are_found_and_aborted() {
    let directory = tempfile::tempdir().expect("a directory");
    let tasks = Tasks::new("test");
    let server = s3_server::start(&directory.path().join("s3"), &tasks).await;
    let in_a_directory = format!("file://{}", directory.path().join("files").display());
    let in_a_directory = ColdStorage::from_url(&in_a_directory, "cluster", config());
    for cold in [bucket(&server), in_a_directory.expect("a store")] {
        let mut write = ObjectWrite::new(&cold, "00a/0/x-1/0".to_owned());
        write.write(bytes(11 << 20)).await.expect("written");
        std::mem::forget(write); // as kill -9
        assert!(stored_bytes(directory.path()) > 10 << 20);
        let mut found = cold.staged("00a/0").await.expect("listed");
        cold.list("00a/0", |one| found.push(one)).await.expect("listed");
        let [left] = &found[..] else { panic!("{found:?}") };
        let (leftover, object) = Leftover::parse(&left.rest).expect("a leftover");
        assert_eq!(object, "x-1/0");
        assert!(left.modified_ms > 0);
        for _twice in 0..2 {
            cold.clear(leftover, &left.name).await.expect("ended");
        }
        assert!(stored_bytes(directory.path()) < 1 << 20);
        assert!(cold.staged("00a/0").await.expect("listed").is_empty());
        cold.list("00a/0", |one| panic!("{one:?} is left")).await.expect("listed");
    }
    tasks.abort();
}

/// Of all files below a directory.
fn stored_bytes(directory: &std::path::Path) -> u64 {
    let Ok(files) = std::fs::read_dir(directory) else { return 0 };
    let size = |file: std::fs::DirEntry| match file.metadata() {
        Ok(meta) if meta.is_dir() => stored_bytes(&file.path()),
        meta => meta.map_or(0, |meta| meta.len()),
    };
    files.filter_map(Result::ok).map(size).sum()
}

#[tokio::test(start_paused = true)]
async fn the_faulty_form_without_faults_keeps_the_contract() {
    let faulty = FaultyObjects::new(Arc::new(InMemory::new()));
    run_suite(&ColdStorage::over_parts(Arc::new(faulty), "", "cluster", config())).await;
}

#[tokio::test(start_paused = true)]
async fn transient_failures_are_retried_and_completed_writes_count() {
    let faulty = FaultyObjects::new(Arc::new(InMemory::new()));
    let cold = ColdStorage::over(Arc::new(faulty.clone()), "", "cluster", config());
    faulty.fail_writes([ObjectFault::Refused, ObjectFault::DoneThenLost]);
    cold.put("a/0/b/0", bytes(100)).await.expect("the third try finds it");
    faulty.fail_reads([
        ObjectFault::Truncated,
        ObjectFault::Refused,
        ObjectFault::Slow(Duration::from_secs(3600)),
    ]);
    assert_eq!(cold.read("a/0/b/0", 10..90).await.expect("read"), bytes(100).slice(10..90));

    faulty.set_down(true);
    let before = faulty.requests();
    let refused = cold.read("a/0/b/0", 0..1).await;
    assert!(matches!(refused, Err(ColdError::Unavailable { .. })), "{refused:?}");
    assert_eq!(faulty.requests() - before, u64::from(config().tries));
}

#[test]
fn only_urls_without_credentials_are_understood() {
    let refused = |url: &str| {
        let error = ColdStorage::from_url(url, "cluster", config()).expect_err(url);
        assert!(matches!(error, ColdStorageError::Url { .. }), "{error}");
    };
    for url in ["", "cold", "ftp://host/x", "s3://", "s3:///prefix", "file://relative"] {
        refused(url);
    }
    refused("s3://key:secret@bucket/prefix");
    refused("s3://bucket/prefix?secret=x");
}

#[tokio::test]
async fn a_listing_with_a_wrong_key_or_bucket_is_refused_and_not_to_be_tried_again() {
    let directory = tempfile::tempdir().expect("a directory");
    let tasks = Tasks::new("test");
    let server = s3_server::start(directory.path(), &tasks).await;
    let wrong_key = s3_server::at(&server).with_secret_access_key("mistyped");
    for (builder, bucket) in [(wrong_key, s3_server::BUCKET), (s3_server::at(&server), "clod")] {
        let store = Arc::new(connect::s3(builder, bucket).expect("a store"));
        let cold = ColdStorage::over(store, "", "", config());
        for listed in [cold.folders("").await.map(drop), cold.list("a", drop).await] {
            assert!(matches!(listed, Err(ColdError::Refused { .. })), "{listed:?}");
        }
    }
    tasks.abort();
}
