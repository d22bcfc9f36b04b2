//! A client of a run, which has one request in flight at a time.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

use super::recorder::Recorder;
use super::throttle::Throttle;
use super::transport::{Channel, Sender};
use super::work::Work;

/// Pause of a client that could not reconnect.
const RECONNECT_PAUSE: Duration = Duration::from_millis(10);

/// A client that sends a request, waits for the answer, and repeats.
pub struct Client {
    pub channel: Rc<Channel>,
    pub work: Rc<RefCell<Work>>,
    pub throttle: Rc<Throttle>,
    pub recorder: Rc<RefCell<Recorder>>,
    pub timeout: Duration,
}

impl Client {
    /// Runs until the end of the throttle.
    pub async fn run(self) {
        let mut sender: Option<Sender> = None;
        while let Some(begun) = self.throttle.next().await {
            let Some(connected) = self.connected(sender.take()).await else { continue };
            sender = self.operate(connected, begun).await;
        }
    }

    /// Returns a connection. A failure to connect counts as a failed operation.
    pub async fn connected(&self, sender: Option<Sender>) -> Option<Sender> {
        if sender.is_some() {
            return sender;
        }
        match self.channel.sender().await {
            Ok(sender) => Some(sender),
            Err(error) => {
                self.recorder.borrow_mut().failure(error);
                sleep(RECONNECT_PAUSE).await;
                None
            }
        }
    }

    /// Runs one operation. Returns the connection if it can be used again.
    async fn operate(&self, mut sender: Sender, begun: Instant) -> Option<Sender> {
        let call = self.work.borrow_mut().next();
        let name = call.method.name();
        let put = call.put;
        let answer = timeout(self.timeout, self.channel.call(&mut sender, call)).await;
        let now = Instant::now();
        match answer {
            Ok(Ok(bytes)) => {
                self.recorder.borrow_mut().success(name, now - begun, bytes, now);
                if let Some(put) = put {
                    self.work.borrow_mut().answered(put);
                }
                Some(sender)
            }
            Ok(Err(error)) => {
                let text = self.channel.failed(&sender, &error).await;
                self.recorder.borrow_mut().failure(text);
                (!error.is_broken()).then_some(sender)
            }
            Err(_) => {
                self.recorder.borrow_mut().failure("context deadline exceeded".into());
                Some(sender)
            }
        }
    }
}
