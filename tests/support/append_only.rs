//! The append-only file of a Redis server: rewrites, and damage to it.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::PathBuf;

use super::{RedisServer, wait_until};

impl RedisServer {
    /// Starts a server that syncs every write, with more arguments.
    pub fn start_durable(arguments: &[&str]) -> Self {
        Self::start_with(
            &[
                &["--appendonly", "yes", "--appendfsync", "always"],
                arguments,
            ]
            .concat(),
        )
    }

    /// Returns the files to which the server has appended: one, except during a rewrite.
    fn append_only_files(&self) -> Vec<PathBuf> {
        // Redis 7 has a directory with several files, older versions have one file.
        let Ok(entries) = fs::read_dir(self.directory().join("appendonlydir")) else {
            return vec![self.directory().join("appendonly.aof")];
        };
        let paths = entries.map(|entry| entry.unwrap().path());
        paths
            .filter(|path| path.to_string_lossy().ends_with(".incr.aof"))
            .collect()
    }

    pub fn append_only_file(&self) -> PathBuf {
        let [file] = self.append_only_files().try_into().unwrap();
        file
    }

    /// Truncates the append-only file of a stopped server, as a power failure does with unsynced
    /// writes.
    pub fn lose_the_end_of_its_log(&self) {
        for path in self.append_only_files() {
            let log = OpenOptions::new().write(true).open(path).unwrap();
            let length = log.metadata().unwrap().len();
            log.set_len(length - length.min(8 * 1024)).unwrap();
        }
    }

    /// Restarts the server with a command in its file that fails in the replay.
    pub fn restart_with_failed_replay(&mut self) {
        self.kill();
        let mut file = OpenOptions::new()
            .append(true)
            .open(self.append_only_file())
            .unwrap();
        let failing = redis::cmd("INCR").arg("redlockd:node").get_packed_command();
        file.write_all(&failing).unwrap();
        self.restart();
        assert_ne!(self.info("unexpected_error_replies"), "0");
    }

    /// Rewrites the append-only file, and waits until that is done.
    pub fn rewrite(&self) {
        self.run::<()>(&["BGREWRITEAOF"]);
        wait_until("the rewrite is over", || {
            self.info("aof_rewrite_in_progress") == "0"
        });
    }

    /// Starts a rewrite with `command`. It takes a minute for each key.
    pub fn start_slow_rewrite(&self, command: &[&str]) -> SlowRewrite<'_> {
        self.run::<()>(&["CONFIG", "SET", "rdb-key-save-delay", "60000000"]);
        self.run::<()>(command);
        SlowRewrite(self)
    }
}

/// Ends a rewrite on drop, by turning `appendonly` off. Its process would outlive the server.
pub struct SlowRewrite<'a>(&'a RedisServer);

impl Drop for SlowRewrite<'_> {
    fn drop(&mut self) {
        self.0.run::<()>(&["CONFIG", "SET", "appendonly", "no"]);
    }
}
