//! Judges the receiver of a snapshot by its progress. A large snapshot may take hours, so no fixed deadline fits it.
//!
//! | stage | progress | minimum rate |
//! |---|---|---|
//! | transfer | bytes acknowledged | 30 KiB/s, over 30 s |
//! | index | records indexed | 1,000 a second, over a minute |
//! | switch | its end | 20,000 records a second, after a first minute |
//!
//! A receiver before version 0.5.0 reports no progress after the last chunk. It is waited for as long as it answers.

use std::io;
use std::time::Duration;

use kvorum_proto::peer::{CatchUpProgress, CatchUpStage};

use super::min_rate::{RateMeter, TooSlow};

/// The lowest rate of the transfer, counting only the time spent waiting for the receiver. It is a quarter of 1 Mbit/s, because
/// a link that narrow also carries entries, and perhaps a snapshot for another member.
const BYTES_PER_SECOND_MIN: u64 = 30 * 1024;
const TRANSFER_WINDOW: Duration = Duration::from_secs(30);

/// The lowest rate of indexing, about a thousandth of the usual one. The window also covers the sync of the last segment, and
/// the reading of one key table, during which no record is indexed.
const INDEXED_PER_SECOND_MIN: u64 = 1_000;
const INSTALL_WINDOW: Duration = Duration::from_secs(60);

/// The lowest rate of the switch. It visits only keys with a lease or a quota, but those may be all.
const SWITCHED_PER_SECOND_MIN: u64 = 20_000;

/// The check of one receiver.
///
/// - `stage` never goes back, so a receiver cannot begin a new window by itself.
pub(super) struct ReceiverRate {
    stage: CatchUpStage,
    pub(super) meter: RateMeter,
}

impl ReceiverRate {
    /// Begins to measure the stage that `progress` is in.
    pub(super) fn new(progress: CatchUpProgress, now: Duration) -> ReceiverRate {
        let stage = progress.stage();
        let (per_second, window) = match stage {
            CatchUpStage::Transfer => (BYTES_PER_SECOND_MIN, TRANSFER_WINDOW),
            CatchUpStage::Index => (INDEXED_PER_SECOND_MIN, INSTALL_WINDOW),
            // Nothing is reported as done, so the first window is the last.
            CatchUpStage::Switch | CatchUpStage::Replay | CatchUpStage::Unspecified => {
                let work_time = Duration::from_secs(progress.total / SWITCHED_PER_SECOND_MIN);
                (SWITCHED_PER_SECOND_MIN, INSTALL_WINDOW + work_time)
            }
        };
        ReceiverRate {
            stage,
            meter: RateMeter::starting_at(progress.done, per_second, window, now),
        }
    }

    /// Fails if the receiver is below the minimum rate of its stage.
    pub(super) fn check(&mut self, progress: CatchUpProgress, now: Duration) -> io::Result<()> {
        if progress.stage() > self.stage {
            *self = ReceiverRate::new(progress, now);
        }
        self.meter.check(now, progress.done).map_err(|TooSlow { taken_count, waited }| {
            let work = match self.stage {
                CatchUpStage::Transfer => format!("{taken_count} bytes"),
                CatchUpStage::Index => format!("{taken_count} records indexed"),
                _ => "no switch to the new state".to_owned(),
            };
            let what = format!("the receiver is too slow: {work} in {} s", waited.as_secs());
            io::Error::new(io::ErrorKind::TimedOut, what)
        })
    }
}

#[cfg(test)]
mod tests {
    use kvorum_policy::catch_up::progress;

    use super::CatchUpStage::{Index, Switch, Transfer};
    use super::*;

    const RECORD_COUNT: u64 = 100_000_000;

    /// The second within a day at which a receiver with this rate is dropped, and the reason.
    fn dropped(stage: CatchUpStage, per_second: u64) -> Option<(u64, String)> {
        let mut rate = ReceiverRate::new(progress(Transfer, 0, 1), Duration::ZERO);
        (0..24 * 3600).find_map(|second| {
            let progress = progress(stage, second * per_second, RECORD_COUNT);
            Some((second, rate.check(progress, Duration::from_secs(second)).err()?.to_string()))
        })
    }

    #[test]
    fn a_receiver_is_dropped_only_below_the_rate_of_its_stage() {
        let slow = |second, work: &str| Some((second, format!("the receiver is too slow: {work}")));
        assert_eq!(dropped(Transfer, 30 * 1024), None);
        assert_eq!(dropped(Transfer, 30_000), slow(30, "900000 bytes in 30 s"));
        assert_eq!(dropped(Index, 1_000), None);
        assert_eq!(dropped(Index, 999), slow(60, "59940 records indexed in 60 s"));
        assert_eq!(dropped(Switch, 0), slow(5060, "no switch to the new state in 5060 s"));
    }

    #[test]
    fn bytes_of_an_earlier_transfer_do_not_count() {
        let resumed = progress(Transfer, 1 << 30, 1 << 31);
        let mut rate = ReceiverRate::new(resumed, Duration::ZERO);
        assert!(rate.check(resumed, TRANSFER_WINDOW).is_err());
    }
}
