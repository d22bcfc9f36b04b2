//! Uploads while this member leads. Its term is the **generation** in the names of its objects.
//!
//! The uploader keeps nothing but what it can list, so the next leader goes on where the location ends. Changes are
//! uploaded on the caller's thread. A full backup or the maintenance runs beside them on another.

mod session;

use std::io::{self, Read};
use std::time::{Duration, Instant};

use kvorum_machine::Pin;
use kvorum_types::ClusterId;

use self::session::Session;
use crate::error::Error;
use crate::keys::Recipients;
use crate::location::Location;
use crate::retention::Retention;

/// The longest time until a member sees that it leads.
const STANDBY_INTERVAL: Duration = Duration::from_millis(500);

/// The member whose state is uploaded.
pub trait Source: Sync {
    /// The id of its cluster.
    fn cluster(&self) -> ClusterId;

    /// The term in which it leads, as far as it knows.
    fn generation(&self) -> Option<u64>;

    /// True if a quorum confirms that it still leads in this term.
    fn confirm(&self, generation: u64) -> bool;

    /// Its current state.
    fn pin(&self) -> io::Result<Pin>;

    /// The backup file of a state.
    fn backup(&self, pin: Pin) -> io::Result<Box<dyn Read + '_>>;

    /// Its wall clock, in seconds since the Unix epoch.
    fn unix_seconds(&self) -> u64;

    /// Its monotonic clock.
    fn now(&self) -> Duration;

    /// Is told what the uploader does.
    fn report(&self, event: Event<'_>);
}

/// A step of the uploader.
#[derive(Debug)]
pub enum Event<'a> {
    /// This member has become the uploader, or is that no longer.
    Leads(bool),
    /// The changes after this revision are still to be uploaded.
    Needs(i64),
    /// The location can restore the current state, which has this revision.
    Saved(i64),
    /// A full backup is complete.
    SavedFull,
    /// So many more bytes have arrived.
    Sent(u64),
    /// The chain cannot be continued after this revision. A full backup begins the next one.
    Gap(i64),
    /// A step has failed, and is repeated later.
    Failed(&'a Error),
}

/// The settings of an uploader.
#[derive(Clone, Copy)]
pub struct Uploader<'a> {
    /// The member.
    pub source: &'a dyn Source,
    /// The place of the objects.
    pub location: &'a Location,
    /// Sleeps. Fails when the uploader has to stop.
    pub sleep: &'a (dyn Fn(Duration) -> Result<(), Error> + Sync),
    /// The keys to which they are encrypted.
    pub recipients: &'a Recipients,
    /// The time between two uploads of changes.
    pub interval: Duration,
    /// The states that are kept.
    pub retention: Retention,
}

impl Uploader<'_> {
    /// Runs until the location is cancelled.
    pub fn run(&self) {
        while (self.sleep)(STANDBY_INTERVAL.min(self.interval)).is_ok() {
            if let Some(generation) = self.source.generation() {
                self.source.report(Event::Leads(true));
                std::thread::scope(|scope| self.lead(scope, generation));
                self.source.report(Event::Leads(false));
            }
        }
    }

    fn lead<'scope>(&'scope self, scope: &'scope std::thread::Scope<'scope, '_>, generation: u64) {
        let mut session = None;
        while self.source.generation() == Some(generation) {
            let began = Instant::now();
            let stepped = match &mut session {
                Some(session) => Session::step(session),
                None => Session::open(*self, scope, generation)
                    .and_then(|opened| session.insert(opened).step()),
            };
            self.report_failure(stepped);
            if (self.sleep)(self.interval.saturating_sub(began.elapsed())).is_err() {
                return;
            }
        }
    }

    fn report_failure(&self, result: Result<(), Error>) {
        match result {
            Ok(()) | Err(Error::Cancelled) => {}
            Err(error) => self.source.report(Event::Failed(&error)),
        }
    }
}
