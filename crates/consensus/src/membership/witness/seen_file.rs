//! The file with the newest change of the holder that this member has seen. A record from before it was restored.

use std::io;
use std::sync::Arc;

use kvorum_types::MemberId;
use kvorum_witness::WitnessId;

use super::WitnessTasks;
use crate::environment::{Environment, SmallFile, small_file};
use crate::raft::witness::Seen;
use crate::storage::Transfers;

/// The file's name in the member's directory. It has the record's id, its counter, and the holder or 0, in hexadecimal.
pub(crate) const FILE: &str = "witness";

/// Reads the file. A missing or damaged one says that nothing was seen.
pub(crate) fn load(file: &SmallFile) -> io::Result<Seen> {
    let text = small_file::read_text(&*file.disk, &file.path)?;
    Ok(text.as_deref().and_then(parse).unwrap_or_default())
}

fn parse(text: &str) -> Option<Seen> {
    let mut numbers = text.split_whitespace().map(|number| u64::from_str_radix(number, 16).ok());
    let id = WitnessId(numbers.next()??);
    let counter = numbers.next()??;
    let holder = Some(MemberId(numbers.next()??)).filter(|holder| holder.0 != 0);
    Some(Seen { id, counter, holder })
}

fn encode(Seen { id, counter, holder }: Seen) -> String {
    format!("{id} {counter:x} {}\n", holder.unwrap_or_default())
}

impl<E: Environment> WitnessTasks<E> {
    /// Runs until the member stops.
    pub(super) async fn save_seen(self: Arc<Self>, transfers: Transfers) {
        let mut saved = self.raft.witness.knowledge.lock().seen;
        loop {
            self.raft.pause(self.raft.heartbeat_interval()).await;
            let seen = self.raft.witness.knowledge.lock().seen;
            if seen.holder == saved.holder {
                continue;
            }
            let file = self.seen_file.clone();
            match transfers.run(move || file.write(encode(seen).as_bytes())).await.flatten() {
                Ok(()) => saved = seen,
                // The disk's own checks report the fault.
                Err(_) => E::sleep(self.raft.election_timeout()).await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_is_pinned() {
        for (holder, text) in
            [(None, "00000000000000ab 2a 0\n"), (Some(MemberId(0xc)), "00000000000000ab 2a c\n")]
        {
            let seen = Seen { id: WitnessId(0xab), counter: 42, holder };
            assert_eq!((encode(seen).as_str(), parse(text)), (text, Some(seen)));
        }
        assert_eq!(parse("00000000000000ab 2a"), None);
    }
}
