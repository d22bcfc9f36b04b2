//! The clients of a run, together.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::client::Client;
use super::keep_alive::Renewer;
use super::recorder::Recorder;
use super::throttle::Throttle;
use super::transport::Channel;
use super::work::Work;

/// Clients that share work and connections.
pub struct Load<'a> {
    pub work: Work,
    pub clients: usize,
    /// Timeout of one operation.
    pub timeout: Duration,
    pub channels: &'a [Rc<Channel>],
}

impl Load<'_> {
    /// Runs until the end of the throttle, and waits for operations that have begun.
    pub async fn run(self, throttle: Rc<Throttle>, recorder: Rc<RefCell<Recorder>>) {
        let is_streamed = self.work.is_streamed();
        let work = Rc::new(RefCell::new(self.work));
        let mut clients = JoinSet::new();
        for number in 0..self.clients {
            let client = Client {
                channel: self.channels[number % self.channels.len()].clone(),
                work: work.clone(),
                throttle: throttle.clone(),
                recorder: recorder.clone(),
                timeout: self.timeout,
            };
            if is_streamed {
                clients.spawn_local(Renewer::of(client).run());
            } else {
                clients.spawn_local(client.run());
            }
        }
        while clients.join_next().await.is_some() {}
    }
}
