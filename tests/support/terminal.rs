//! A pseudo-terminal for tests of interactive behavior.

use std::io::{Read, Write};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};

use super::{eventually, program};

/// A shell command in a terminal. It is killed on drop.
pub struct Terminal {
    script: Child,
    output: Arc<Mutex<Vec<u8>>>,
    /// The length of the output that [`Terminal::until`] has consumed.
    seen: usize,
}

impl Terminal {
    /// Starts `command`, which can use `redlockd`. Its gateway is `server`.
    pub fn start(directory: &Path, server: &str, command: &str) -> Self {
        // Resets SIGINT: tests that run as a background job of a shell ignore it, and their child
        // processes would inherit that.
        let mut script = program("env", directory);
        script.args([
            "--default-signal=INT",
            "script",
            "--quiet",
            "--flush",
            "--return",
            "--command",
            command,
            "/dev/null",
        ]);
        script
            .env("REDLOCKD_SERVER", server)
            .env("PS1", "$ ")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut script = script.spawn().unwrap();
        let (mut stdout, output) = (
            script.stdout.take().unwrap(),
            Arc::<Mutex<Vec<u8>>>::default(),
        );
        let theirs = Arc::clone(&output);
        std::thread::spawn(move || {
            let mut bytes = [0; 1024];
            while let Ok(length @ 1..) = stdout.read(&mut bytes) {
                theirs.lock().unwrap().extend_from_slice(&bytes[..length]);
            }
        });
        Self {
            script,
            output,
            seen: 0,
        }
    }

    /// Types keys. `\x1a` is Ctrl-Z.
    pub fn enter(&mut self, keys: &str) {
        self.script
            .stdin
            .as_mut()
            .unwrap()
            .write_all(keys.as_bytes())
            .unwrap();
    }

    /// Waits until the terminal shows `text` after the match of the previous call.
    pub fn until(&mut self, text: &str) {
        self.seen = eventually(&format!("the terminal shows {text:?}"), || {
            self.shown()[self.seen..]
                .find(text)
                .map(|at| self.seen + at + text.len())
        });
    }

    /// Returns everything that the terminal has shown.
    pub fn shown(&self) -> String {
        String::from_utf8_lossy(&self.output.lock().unwrap()).into_owned()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("the terminal has shown {:?}", self.shown());
        }
        // This ends the programs in the terminal.
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}
