//! A non-blocking line writer. It writes on a dedicated thread, so that a slow reader delays no
//! request. Lines that do not fit into its bounded queue are dropped and counted.

use std::io::{self, BufWriter, Write};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::Duration;

use prometheus::IntCounter;

/// The capacity of the queue: two seconds of 4,000 lines a second, or about 2 MB.
const MAX_WAITING: usize = 8192;

/// A handle to the writer thread. Clones share the queue.
#[derive(Clone)]
pub(crate) struct Lines {
    messages: SyncSender<Message>,
    dropped: IntCounter,
}

enum Message {
    Line(Vec<u8>),
    /// Acknowledged when all earlier lines are written.
    Flush(SyncSender<()>),
}

impl Lines {
    /// Starts the writer thread with this `name`. If a write fails, the thread calls `failed` and
    /// drops all later lines.
    pub(crate) fn to(
        writer: impl Write + Send + 'static,
        name: &str,
        dropped: IntCounter,
        failed: impl FnOnce(io::Error) + Send + 'static,
    ) -> io::Result<Self> {
        let (sender, messages) = sync_channel(MAX_WAITING);
        let lost = dropped.clone();
        let write = move || {
            let Err(error) = write_all(&messages, BufWriter::new(writer)) else {
                return;
            };
            failed(error);
            lost.inc();
            // Count all later lines as lost. The queue accepts them as long as this thread
            // receives.
            for message in messages {
                if let Message::Line(_) = message {
                    lost.inc();
                }
            }
        };
        let thread = std::thread::Builder::new().name(name.to_owned());
        thread.spawn(write)?;
        Ok(Self {
            messages: sender,
            dropped,
        })
    }

    /// Queues a line, which must end with a newline. Drops it if the queue is full.
    pub(crate) fn write(&self, line: Vec<u8>) {
        if self.messages.try_send(Message::Line(line)).is_err() {
            self.dropped.inc();
        }
    }

    /// Blocks until all lines are written, for one second at most.
    pub(crate) fn flush(&self) {
        let messages = self.messages.clone();
        let (sender, is_written) = sync_channel(1);
        // Sending blocks without a timeout while the queue is full, so it needs a thread of its
        // own.
        std::thread::spawn(move || messages.send(Message::Flush(sender)));
        let _ = is_written.recv_timeout(Duration::from_secs(1));
    }
}

/// Writes all messages until the last sender is gone. Flushes whenever no message is waiting.
fn write_all(messages: &Receiver<Message>, mut writer: impl Write) -> io::Result<()> {
    loop {
        let mut message = messages.try_recv();
        if let Err(TryRecvError::Empty) = message {
            writer.flush()?;
            message = messages.recv().map_err(TryRecvError::from);
        }
        match message {
            Ok(Message::Line(line)) => writer.write_all(&line)?,
            Ok(Message::Flush(sender)) => {
                writer.flush()?;
                // The receiver may have given up.
                let _ = sender.send(());
            }
            Err(_) => return writer.flush(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counter() -> IntCounter {
        IntCounter::new("dropped", "dropped").unwrap()
    }

    #[test]
    fn lines_are_counted_as_lost_when_the_output_fails() {
        let dropped = counter();
        let full = io::Cursor::new([0_u8; 0]);
        let (report, failures) = sync_channel(1);
        let failed = move |error| report.send(error).unwrap();
        let lines = Lines::to(full, "test", dropped.clone(), failed).unwrap();
        for count in 1..=3 {
            lines.write(b"a\n".to_vec());
            let written = std::time::Instant::now();
            while dropped.get() < count {
                assert!(
                    written.elapsed().as_secs() < 60,
                    "line {count} is not counted"
                );
                std::thread::yield_now();
            }
        }
        assert_eq!(dropped.get(), 3);
        assert!(
            failures.recv_timeout(Duration::from_secs(60)).is_ok() && failures.try_recv().is_err()
        );
    }

    /// Blocks until the other end of the channel is dropped.
    struct Stuck(Receiver<()>);

    impl Write for Stuck {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let _ = self.0.recv();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn lines_are_counted_as_lost_when_the_reader_is_too_slow() {
        let (release, is_released) = sync_channel(0);
        let dropped = counter();
        let lines = Lines::to(Stuck(is_released), "test", dropped.clone(), drop).unwrap();
        let written = 10 * MAX_WAITING;
        (0..written).for_each(|_| lines.write(b"a\n".to_vec()));
        let lost = dropped.get() as usize;
        assert!(lost > 0 && lost < written, "{lost}");
        drop(release);
    }
}
