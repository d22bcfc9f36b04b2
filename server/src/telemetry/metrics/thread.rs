//! The thread that renders the metrics page and answers scrapes.

use std::io;

use tokio::runtime::{self, EnterGuard, Runtime};

use crate::telemetry::dispatch::Logs;

/// A runtime with its own thread, so that rendering a page never delays requests or consensus.
pub(crate) struct MetricsThread(Option<Runtime>);

impl MetricsThread {
    pub(crate) fn start(prefix: &str, logs: &Logs) -> io::Result<MetricsThread> {
        let runtime = logs
            .on_runtime(&mut runtime::Builder::new_multi_thread())
            .worker_threads(1)
            .thread_name(format!("{prefix}metrics"))
            .enable_all()
            .build()?;
        Ok(MetricsThread(Some(runtime)))
    }

    /// Runs a task on the metrics thread.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(runtime) = &self.0 {
            runtime.spawn(task);
        }
    }

    /// Makes sockets opened while the guard lives belong to this runtime.
    pub(crate) fn enter(&self) -> Option<EnterGuard<'_>> {
        self.0.as_ref().map(Runtime::enter)
    }

    /// Stops the runtime, and waits up to `time_max`.
    pub(crate) fn shut_down(mut self, time_max: std::time::Duration) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_timeout(time_max);
        }
    }
}

impl Drop for MetricsThread {
    fn drop(&mut self) {
        // Drop may run inside another runtime, where blocking is not allowed.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
