//! Gates, at which workers wait until a test opens them.

use std::future::poll_fn;
use std::pin::pin;
use std::task::ready;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use kvorum_disk::{FaultyDisk, Op};
use tokio::sync::watch;

use super::script::{PlannedFault, block_until};

/// Clones are the same gate.
#[derive(Clone, Default)]
pub struct Gate {
    is_closed: watch::Sender<bool>,
    hang: Option<PlannedFault>,
}

impl Gate {
    /// A closed gate before the chosen operations of a disk: they hang until it is opened.
    #[track_caller]
    pub fn before(
        disk: &FaultyDisk,
        is_held: impl Fn(&Op) -> bool + Send + Sync + 'static,
    ) -> Gate {
        let hang = PlannedFault::here();
        let gate = Gate { is_closed: watch::Sender::new(true), hang: Some(hang.clone()) };
        let hook = gate.clone();
        disk.set_hook(move |op| {
            if *hook.is_closed.borrow() && is_held(op) {
                hang.record();
                block_until(hook.opened());
            }
        });
        gate
    }

    pub fn close(&self) {
        self.is_closed.send_replace(true);
    }

    pub fn open(&self) {
        self.is_closed.send_replace(false);
    }

    /// Waits until an operation of the disk hangs.
    pub async fn reached(&self) {
        self.hang.as_ref().expect("the gate of a disk").happened().await;
    }

    /// Runs a task while the gate is open.
    pub(super) async fn run(self, mut task: BoxFuture<'static, ()>) {
        let mut opened = pin!(self.opened());
        poll_fn(|context| {
            if *self.is_closed.borrow() {
                opened.set(self.opened());
                ready!(opened.poll_unpin(context));
            }
            task.poll_unpin(context)
        })
        .await;
    }

    async fn opened(&self) {
        drop(self.is_closed.subscribe().wait_for(|is_closed| !is_closed).await);
    }
}
