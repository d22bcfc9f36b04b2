//! The uploader of one member, through all terms in which that leads.

use std::sync::Arc;
use std::time::Duration;

use super::job::{Done, Job, JobKind, Outcome, Work};
use super::maintenance::REFUSAL_ROUNDS;
use super::session::Session;
use super::source::{Event, UploadOptions};
use crate::error::Error;

/// The longest time between two steps while a full backup is about to begin.
const URGENT_WAIT: Duration = Duration::from_millis(250);

/// The time until a failed step is repeated. It doubles with each failure, up to the interval.
const RETRY_WAIT_MIN: Duration = Duration::from_secs(5);

/// Uploads whenever its member leads.
pub struct Uploader {
    options: Arc<UploadOptions>,
    /// The term in which the member was last seen to lead.
    generation: Option<u64>,
    /// None until the folder has been listed in that term.
    session: Option<Session>,
    running: Option<JobKind>,
    /// The requests for a full backup that has not begun.
    requests: Vec<u64>,
    /// The time of the monotonic clock from which a step is due.
    step_from: Duration,
    retry_wait: Duration,
    /// True if the last step or full backup has failed.
    has_failed: bool,
    /// The time from which a failure starts a job that frees space. None once that has succeeded in this term.
    free_space_from: Option<Duration>,
}

impl Uploader {
    /// Makes no request.
    pub fn new(options: Arc<UploadOptions>) -> Uploader {
        Uploader {
            options,
            generation: None,
            session: None,
            running: None,
            requests: Vec::new(),
            step_from: Duration::ZERO,
            retry_wait: RETRY_WAIT_MIN,
            has_failed: false,
            free_space_from: None,
        }
    }

    /// The time until the next step is due, if the member leads.
    pub fn wait(&self) -> Option<Duration> {
        self.generation.map(|_| self.step_from.saturating_sub(self.options.source.now()))
    }

    /// Uploads what has changed, if that is due. The result of a returned job has to be passed to [`Uploader::finish`].
    pub fn step(&mut self) -> Option<Job> {
        let generation = self.follow_leadership()?;
        let began_at = self.options.source.now();
        if began_at < self.step_from {
            return None;
        }
        if let Some(job) = self.free_space_job(generation, began_at) {
            return Some(job);
        }
        let stepped = self.try_step(generation);
        self.has_failed = stepped.is_err();
        match stepped {
            Ok(job) => {
                self.running = job.as_ref().map(Job::kind).or(self.running);
                let is_urgent = self.running.is_none() && self.is_urgent();
                let wait = if is_urgent {
                    self.options.interval.min(URGENT_WAIT)
                } else {
                    self.options.interval
                };
                self.step_from = began_at + wait;
                self.retry_wait = RETRY_WAIT_MIN;
                job
            }
            Err(error) => {
                // The store needs a time without pins to free what is compacted.
                let wait = self.retry_wait.min(self.options.interval);
                self.step_from = self.options.source.now() + wait;
                self.retry_wait = wait.saturating_mul(2);
                self.fail(&error);
                None
            }
        }
    }

    /// Takes the result of a job.
    pub fn finish(&mut self, Done { generation, outcome }: Done) {
        self.running = None;
        self.step_from = Duration::ZERO;
        if self.generation != Some(generation) {
            return;
        }
        match outcome {
            Outcome::Full(None) => self.has_failed = true,
            Outcome::FreeSpace(Ok(())) => self.free_space_from = None,
            Outcome::FreeSpace(Err(Error::Refused(_))) => {
                let pause = self.options.listing_interval().saturating_mul(REFUSAL_ROUNDS);
                self.free_space_from = Some(self.options.source.now().saturating_add(pause));
            }
            _ => {}
        }
        if let Some(session) = &mut self.session {
            session.finish(outcome);
        }
    }

    /// Asks for a full backup that is read back. [`Event::Answered`] follows, unless the member ceases to lead.
    pub fn request_full(&mut self, request: u64) {
        self.requests.push(request);
        self.step_from = Duration::ZERO;
    }

    /// Makes the next step due at once.
    pub fn hurry(&mut self) {
        self.step_from = Duration::ZERO;
    }

    /// Uploads what the location lacks, before the member stops. It need not lead.
    pub fn upload_rest(&mut self) -> Result<(), Error> {
        if self.session.is_none()
            && let Some(generation) = self.options.source.generation()
        {
            self.session = Session::open(&self.options, generation).ok();
        }
        let uploaded = match &mut self.session {
            Some(session) => session.last_step(),
            None => Session::append_alone(&self.options),
        };
        match uploaded {
            // A later leader has taken the timeline over, and uploads the rest.
            Err(Error::Cancelled) => Ok(()),
            uploaded => uploaded,
        }
    }

    fn follow_leadership(&mut self) -> Option<u64> {
        let generation = self.options.source.generation();
        if std::mem::replace(&mut self.generation, generation) != generation {
            self.session = None;
            self.requests.clear();
            self.has_failed = false;
            self.free_space_from = Some(Duration::ZERO);
            self.step_from = Duration::ZERO;
            self.options.source.report(Event::Leads(generation.is_some()));
        }
        generation
    }

    /// The maintenance follows only an upload, and a full location takes none.
    fn free_space_job(&mut self, generation: u64, now: Duration) -> Option<Job> {
        if !self.has_failed || self.running.is_some() || now < self.free_space_from? {
            return None;
        }
        self.free_space_from = Some(now + self.options.listing_interval());
        let job = Job { generation, work: Work::FreeSpace(self.options.clone()) };
        self.running = Some(job.kind());
        Some(job)
    }

    fn try_step(&mut self, generation: u64) -> Result<Option<Job>, Error> {
        let session = match &mut self.session {
            Some(session) => session,
            none => none.insert(Session::open(&self.options, generation)?),
        };
        let stepped = session.step(self.running, &mut self.requests);
        self.session.take_if(|session| session.is_outdated);
        stepped
    }

    fn is_urgent(&self) -> bool {
        !self.requests.is_empty() || self.session.as_ref().is_some_and(Session::is_urgent)
    }

    fn fail(&mut self, error: &Error) {
        self.options.report_failure(error);
        if let Error::Diverged(_) = error {
            self.session = None;
        }
        if !matches!(error, Error::Cancelled) {
            for request in self.requests.drain(..) {
                self.options.source.report(Event::Answered(request, Err(error)));
            }
        }
    }
}
