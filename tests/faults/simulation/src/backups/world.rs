//! The cluster and its location, and the passing of time.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kvorum_backup::{Identities, Recipients, Retention};
use kvorum_random::Random;

use super::bucket::{Bucket, Faults, UNREADABLE};
use super::cluster::Cluster;
use super::member::Flags;
use super::time::{DAY, HOUR, MINUTE, Time};

/// Public and secret keys of `age`, for this simulation only.
pub(super) const KEYS: [(&str, &str); 2] = [
    (
        "age1zmnfkehaxtj8xrushpu8sqexafzae7c7ld8n36matj6jwuk9e9psa2tdqd",
        "AGE-SECRET-KEY-1EZLJM5MJA7AHW94TP2842PNR22ZVF5RFKF2NYWCZA6ENF5SQWDTQGXXAG4",
    ),
    (
        "age1guzn4gwpx58my4mkt46mxcx52226hgmxnc4y943a0mtg3sej99msurw87a",
        "AGE-SECRET-KEY-1UR7GEDVDA59J5TG3H6RPFR3DZRXPV736DCWAZY9PR8MGRJ3ZDDUS8AHTSU",
    ),
];

/// The rule that is broken, and how.
pub(super) type CheckResult = Result<(), String>;

pub(super) struct World {
    pub(super) time: Time,
    pub(super) began: u64,
    pub(super) random: Random,
    /// The bucket of each member. They are one, unless `is_unshared`.
    pub(super) buckets: [Bucket; 3],
    pub(super) is_unshared: bool,
    /// True if the bucket may lose objects.
    pub(super) has_losses: bool,
    pub(super) production: Cluster,
    /// The index in [`KEYS`] of the recipient, and all secret keys.
    pub(super) recipient: Option<usize>,
    pub(super) identities: Identities,
    /// The average time between two requests of clients. None while they are idle.
    pub(super) request_seconds: Option<u64>,
    /// The seconds by which production's clocks have jumped in all.
    pub(super) jumped: i64,
    pub(super) counts: BTreeMap<&'static str, u64>,
    pub(super) story: Vec<String>,
}

impl World {
    pub(super) fn draw(seed: u64) -> World {
        let mut random = Random::new(seed);
        let time = Time::new(1_800_000_000 + random.below(DAY));
        let is_unshared = random.one_in(12);
        let first = Bucket::new(&time, random.number());
        let buckets = [(); 3].map(|()| match is_unshared {
            true => Bucket::new(&time, random.number()),
            false => first.clone(),
        });
        let recipient = random.one_in(6).then_some(0);
        let window = Duration::from_secs([2 * HOUR, DAY, DAY][random.in_range(0..3)]);
        let flags = Flags {
            interval: Duration::from_secs(random.in_range(5..=30) * MINUTE),
            retention: Retention { window, days: [0, 3, 7, 7][random.in_range(0..4)] },
            recipients: recipients(recipient),
        };
        if random.coin() {
            let foreign =
                [format!("{UNREADABLE}/file"), "notes/todo".to_owned(), "README".to_owned()];
            first.content().objects.extend(foreign.map(|name| (name, Bytes::from("foreign"))));
        }
        let clients = Random::new(random.number());
        World {
            production: Cluster::start(&flags, &buckets, &time, clients),
            began: time.now(),
            time,
            has_losses: random.one_in(3),
            random,
            buckets,
            is_unshared,
            recipient,
            identities: Identities::parse(&KEYS.map(|(_, secret)| secret).join("\n"))
                .expect("keys"),
            request_seconds: Some(HOUR),
            jumped: 0,
            counts: BTreeMap::new(),
            story: Vec::new(),
        }
    }

    pub(super) fn bucket(&self) -> &Bucket {
        &self.buckets[0]
    }

    pub(super) fn interval_seconds(&self) -> u64 {
        self.production.flags.interval.as_secs()
    }

    pub(super) fn count(&mut self, name: &'static str) {
        *self.counts.entry(name).or_default() += 1;
    }

    /// Adds an episode to the story.
    pub(super) fn tell(&mut self, name: &'static str, detail: impl std::fmt::Display) {
        self.count(name);
        let revision = self.production.replicated().model.revision();
        self.story.push(format!("{} revision {revision}: {name} {detail}", self.time.now()));
    }

    /// Lets members and clients work for a time.
    pub(super) fn pass(&mut self, seconds: u64) {
        let end = self.time.now() + seconds;
        let mut request_at = self.next_request();
        loop {
            if self.time.now() >= request_at {
                self.production.serve();
                request_at = self.next_request();
            }
            let wait = self.production.step();
            let now = self.time.now();
            if now >= end {
                return;
            }
            let next = wait.map_or(end, |wait| now + wait).min(request_at).min(end);
            self.time.advance(next.saturating_sub(now).max(1));
        }
    }

    /// Ends all faults but those of clocks and refused deletes, and waits until the backups have caught up with idle clients.
    pub(super) fn settle(&mut self) {
        self.buckets.iter().for_each(|bucket| bucket.content().faults = Faults::default());
        self.production.members.iter().for_each(|it| *it.connection.requests_left.lock() = None);
        if let Some(number) = self.production.without_location.take() {
            self.production.restart(number);
        }
        if self.production.leader().is_none() {
            self.production.elect(Some(0), 0);
        }
        let request_seconds = self.request_seconds.take();
        // A failed full backup waits for 12 intervals, and a listing for an hour.
        self.pass(15 * self.interval_seconds() + 3 * HOUR);
        self.request_seconds = request_seconds;
    }

    /// Some requests come in one second, or in the next.
    fn next_request(&mut self) -> u64 {
        let Some(average) = self.request_seconds else { return u64::MAX };
        let bound = if self.random.one_in(3) { 2 } else { 3 * average };
        self.time.now() + self.random.below(bound)
    }
}

pub(super) fn recipients(index: Option<usize>) -> Recipients {
    let texts = Vec::from_iter(index.map(|index| KEYS[index].0.to_owned()));
    Recipients::parse(&texts).expect("a public key")
}

/// Fails with the name of a rule, and what has happened.
pub(super) fn require(holds: bool, rule: &str, what: impl FnOnce() -> String) -> CheckResult {
    if holds { Ok(()) } else { Err(format!("{rule}: {}", what())) }
}
