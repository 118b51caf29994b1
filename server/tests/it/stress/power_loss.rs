//! Cuts the power of a server during writes, and starts servers on the states in which its disk could then be (I12).

use std::cell::Cell;
use std::fs;

use futures::future::join_all;
use kalam_testkit::short_or_long;
use serde_json::json;

use super::disk::{Disk, WriteFault};
use crate::backup::files;
use crate::harness::{ServerProcess, Session, eventually};
use crate::text_generator::SeededRng;

const WRITERS: u64 = 3;

/// Enough synced commits for the log to be preallocated.
const SYNCED_COMMITS_MIN: u64 = 400;

const SCHEMA: &str = "
    CREATE SHARED TABLE a (writer INT, step INT, body TEXT, PRIMARY KEY (writer, step));
    CREATE SHARED TABLE b (writer INT, step INT, body TEXT, PRIMARY KEY (writer, step));
    CREATE STREAM TABLE events (writer INT, step INT, body TEXT) WITH (TTL_SECONDS = 86400)";

/// Each step of a writer commits two rows.
const SYNCED: &str =
    "BEGIN; INSERT INTO a VALUES ($1, $2, $3); INSERT INTO b VALUES ($1, $2, ''); COMMIT";
const UNSYNCED: &str = "INSERT INTO events VALUES ($1, $2, $3), ($1, $2, '')";

const STEPS: &str = "
    WITH rows AS (SELECT writer, step FROM a UNION ALL SELECT writer, step FROM b UNION ALL SELECT writer, step FROM events)
    SELECT writer, max(step), count(DISTINCT step)::INT, count(*)::INT FROM rows GROUP BY writer ORDER BY writer";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn i12_a_power_loss_keeps_every_synced_commit_and_none_after_a_lost_one() {
    let (crashes, losses) = short_or_long((3, 4), (48, 21));
    for seed in 0..crashes {
        let (disk, mut random) = (Disk::new(), SeededRng::seeded(seed));
        let (server, durable) = write_until_crash(&disk, seed, &mut random).await;
        for loss in 0..losses {
            let (data, dir) = (server.data(), tempfile::tempdir().unwrap());
            let copy = dir.path().join("data");
            for path in files(&data) {
                let target = copy.join(path.strip_prefix(&data).unwrap());
                fs::create_dir_all(target.parent().unwrap()).unwrap();
                fs::copy(path, target).unwrap();
            }
            disk.lose_unsynced_sectors(&data, &copy, &mut random);
            let case = format!("crash {seed}, loss {loss}");
            let started = ServerProcess::try_start_on(dir).await;
            let restarted = started.unwrap_or_else(|log| panic!("{case}: {log}"));
            let found = restarted.sql_ok(STEPS).await["results"][0]["rows"].take();
            let found: Vec<[u64; 4]> = serde_json::from_value(found).unwrap();
            assert_eq!(found.len(), durable.len(), "{case}");
            for ([writer, last, steps, rows], durable) in found.into_iter().zip(&durable) {
                assert!(
                    last >= *durable,
                    "{case}: writer {writer} has {last} of {durable} steps"
                );
                assert_eq!((steps, rows), (last, 2 * last), "{case}: writer {writer}");
            }
        }
    }
}

/// Returns the killed server, and the last step of each writer that was acknowledged as durable.
async fn write_until_crash(
    disk: &Disk,
    seed: u64,
    random: &mut SeededRng,
) -> (ServerProcess, Vec<u64>) {
    let of_disk = disk.settings();
    let mut settings = Vec::from_iter(of_disk.iter().map(|(name, value)| (*name, value.as_str())));
    settings.push(("LD_PRELOAD", &disk.library));
    settings.push(("KALAMDB_STORAGE_WRITE_BUFFER_BYTES", "4194304"));
    let mut server = ServerProcess::start(&settings).await;
    server.sql_ok(SCHEMA).await;
    let (session, synced, synced_one_in) = (server.session(), Cell::new(0), Cell::new(1));
    let writers = Vec::from_iter((0..WRITERS).map(|writer| {
        let random = SeededRng::seeded(random.next());
        write(&session, writer, random, &synced, &synced_one_in)
    }));
    let crash = async {
        let wait_for = async |count| {
            eventually("synced commits", async || {
                (synced.get() >= count).then_some(())
            })
            .await;
        };
        wait_for(SYNCED_COMMITS_MIN).await;
        synced_one_in.set(random.pick(&[1, 4, 100]));
        match seed % 3 {
            0 => disk.set_fault(WriteFault::CrashInManifest),
            1 => {
                // A synced commit would sync the closed log too.
                synced_one_in.set(u64::MAX);
                disk.set_fault(WriteFault::CrashInClosedLog);
            }
            _ => {
                wait_for(synced.get() + 2).await;
                server.kill();
            }
        }
    };
    let (durable, ()) = tokio::join!(join_all(writers), crash);
    server.kill();
    (server, durable)
}

/// Writes until the server stops responding, and returns the last acknowledged synced step.
async fn write(
    session: &Session,
    writer: u64,
    mut random: SeededRng,
    synced: &Cell<u64>,
    synced_one_in: &Cell<u64>,
) -> u64 {
    let (mut step, mut durable) = (0, 0);
    loop {
        step += 1;
        assert!(step < 20_000, "the server has not crashed");
        let is_synced = random.one_in(synced_one_in.get());
        let bytes_max = random.pick(&[50, 1_000, 8_000]);
        let params = json!([writer, step, "x".repeat(random.below(bytes_max) as usize)]);
        let sql = if is_synced { SYNCED } else { UNSYNCED };
        let Some(response) = session.try_sql(sql, params).await else {
            return durable;
        };
        assert_eq!(response["status"], "success", "{response}");
        if is_synced {
            durable = step;
            synced.set(synced.get() + 1);
        }
    }
}
