//! Flips one byte anywhere in the directory of a stopped single member. It must restart with the
//! same state or report the corruption: there is no other copy, so nothing may be dropped.

use std::path::Path;

use super::*;
use crate::tests::namespace;

const CASES: u64 = 120;

struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        (platform::splitmix64(&mut self.0) % bound as u64) as usize
    }
}

fn copy(from: &Path, to: &Path) {
    for (path, bytes) in content(from) {
        let target = to.join(path.strip_prefix(from).expect("below it"));
        std::fs::create_dir_all(target.parent().expect("in a directory")).expect("creates");
        std::fs::write(target, bytes).expect("writes");
    }
}

/// A single member's directory. If `short`, the WAL's prefix is truncated, so the engine is needed.
fn template(short: bool) -> (TempDir, NodeConfig) {
    let directory = tempfile::tempdir().expect("temporary directory");
    let mut config = config(directory.path(), &[]);
    config.log_segment_bytes = 8 << 10;
    config.memtable_bytes = 16 << 10;
    if short {
        config.log_retained_entries = Some(30);
    }
    let node = start(config.clone()).expect("starts");
    for id in 0..200 {
        write(std::slice::from_ref(&node), id);
    }
    node.stop();
    (directory, config)
}

/// Starts a node on the directory, and returns the hash of its documents or the error.
fn outcome(config: &NodeConfig) -> Result<String, String> {
    let node = start(config.clone()).map_err(|error| error.to_string())?;
    let (sender, ended) = crossbeam_channel::bounded(1);
    let waiting = node.clone();
    std::thread::spawn(move || sender.send(waiting.wait().to_string()));
    let shown = loop {
        if let Ok(reason) = ended.try_recv() {
            return Err(reason);
        }
        if node.status().writable && node.indices().applied == node.indices().last {
            let snapshot = node.reader().snapshot();
            let hash = snapshot.collection_hash(&namespace());
            break hash.map(|hash| format!("{hash:?}"));
        }
        std::thread::yield_now();
    };
    node.stop();
    shown.map_err(|fault| fault.to_string())
}

#[test]
fn a_flipped_byte_is_harmless_or_reported_as_corruption() {
    let seed = std::env::var("FLIPS_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    println!("FLIPS_SEED={seed}");
    let mut random = Random(seed);
    let (mut served, mut refused) = (0, 0);
    for short in [false, true] {
        let (directory, config) = template(short);
        let first = directory.path().join("wal/0000000000000001.wal");
        assert_eq!(first.exists(), !short);
        let in_copy = |change: &dyn Fn(&Path)| {
            let trial = tempfile::tempdir().expect("temporary directory");
            copy(directory.path(), trial.path());
            change(trial.path());
            outcome(&NodeConfig {
                data_dir: trial.path().to_owned(),
                ..config.clone()
            })
        };
        let expected = in_copy(&|_| {}).expect("whole");
        let files: Vec<(PathBuf, Vec<u8>)> = content(directory.path())
            .into_iter()
            .filter(|(_, bytes)| !bytes.is_empty())
            .collect();
        for _ in 0..CASES / 2 {
            let (path, bytes) = &files[random.below(files.len())];
            // Prefer a non-zero byte, because most of a WAL segment is unused zeros.
            let from = random.below(bytes.len());
            let at = (from..bytes.len())
                .find(|at| bytes[*at] != 0)
                .unwrap_or(from);
            let mask = 1 + random.below(255) as u8;
            let name = path.strip_prefix(directory.path()).expect("below it");
            let what = format!("{} at {at} ^ {mask}", name.display());
            println!("{what}");
            let shown = in_copy(&|trial| {
                let mut flipped = bytes.clone();
                flipped[at] ^= mask;
                std::fs::write(trial.join(name), flipped).expect("writes");
            });
            match shown {
                Ok(shown) => {
                    assert_eq!(shown, expected, "{what}");
                    served += 1;
                }
                Err(reason) => {
                    assert!(reason.contains("corrupt"), "{what}: {reason}");
                    refused += 1;
                }
            }
        }
    }
    assert!(
        served > 10 && refused > 10,
        "{served} served, {refused} refused"
    );
}
