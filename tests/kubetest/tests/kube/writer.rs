//! kubeload, which writes objects through the API server until it is stopped, and then reads every
//! acknowledged write.

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::Value;
use testkit::eventually;

/// A running `kubeload writes`. It also ends if the test panics, because its standard input ends.
#[derive(Debug)]
pub(crate) struct Writer {
    child: Child,
    /// The number of acknowledged writes.
    acknowledged: Arc<AtomicU64>,
    /// Reads the output; returns its last line.
    reader: JoinHandle<String>,
}

impl Writer {
    pub(crate) fn start(mut command: Command) -> Self {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("kubeload can be started");
        let stdout = BufReader::new(child.stdout.take().expect("the pipe exists"));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let latest = Arc::clone(&acknowledged);
        let reader = std::thread::spawn(move || {
            let mut last = String::new();
            for line in stdout.lines().map_while(Result::ok) {
                let count = line.strip_prefix("acknowledged ");
                if let Some(count) = count.and_then(|number| number.parse().ok()) {
                    latest.store(count, Ordering::Relaxed);
                }
                last = line;
            }
            last
        });
        Self { child, acknowledged, reader }
    }

    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits until this number of further writes is acknowledged.
    pub(crate) fn wait_for_writes(&mut self, count: u64) {
        const TIMEOUT: Duration = Duration::from_secs(120);
        let goal = self.acknowledged() + count;
        eventually(&format!("{goal} acknowledged writes"), TIMEOUT, || {
            if self.reader.is_finished() {
                panic!("kubeload ended: {}", self.stderr());
            }
            match self.acknowledged() {
                count if count >= goal => Ok(()),
                count => Err(format!("{count} writes")),
            }
        });
    }

    /// Stops the writes. kubeload then fails if an acknowledged write is missing. Returns its
    /// result.
    pub(crate) fn finish(mut self) -> Value {
        drop(self.child.stdin.take());
        let stderr = self.stderr();
        let status = self.child.wait().expect("a child process can be waited for");
        assert!(status.success(), "kubeload writes: {stderr}");
        let line = self.reader.join().expect("the thread does not panic");
        serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error} in {line:?}"))
    }

    fn stderr(&mut self) -> String {
        let mut text = String::new();
        if let Some(mut stderr) = self.child.stderr.take() {
            let _ = stderr.read_to_string(&mut text);
        }
        text
    }
}
