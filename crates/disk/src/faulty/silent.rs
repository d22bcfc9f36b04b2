//! Lost and misdirected writes: they succeed, and their bytes are not where the caller put them.

use std::io;
use std::path::{Path, PathBuf};

use kvorum_random::Random;

use super::content::SECTOR_BYTES;
use super::faults::Destination;
use super::state::State;
use super::trace::{Op, OpKind};

impl State {
    /// Performs the write `op` to `file` with its bytes going to `destination`, and records the damage.
    pub(super) fn write_astray(
        &mut self,
        file: u64,
        op: Op,
        bytes: &[u8],
        destination: Destination,
    ) -> io::Result<()> {
        // The file system knows nothing of the fault, so the file grows all the same.
        let end = op.offset + op.bytes;
        let content = self.content(file)?;
        if content.len() < end {
            content.resize(end);
        }
        let target = match destination {
            Destination::Nowhere => None,
            Destination::At { path, offset } => Some((path, offset)),
            Destination::Chosen { prefix, seed } => self.choose_target(file, &op, &prefix, seed),
        };
        self.damage.push(op);

        let Some((path, offset)) = target else { return Ok(()) };
        let Ok(target_file) = self.names.file(&path) else { return Ok(()) };
        let bytes = self.content(target_file)?.overwrite(offset, bytes);
        if bytes > 0 {
            self.damage.push(Op { kind: OpKind::Write, path, offset, bytes, failed: false });
        }
        Ok(())
    }

    /// Chooses a file whose name has `prefix`, and an offset in it that is not the one of the write `op` to `file`. The
    /// bytes keep their position within a sector. Returns `None` if there is no such offset.
    fn choose_target(&self, file: u64, op: &Op, prefix: &str, seed: u64) -> Option<(PathBuf, u64)> {
        let own_sector = op.offset / SECTOR_BYTES;
        let in_sector = op.offset % SECTOR_BYTES;
        let mut candidates: Vec<(&Path, bool, u64)> = Vec::new();
        for (path, other) in self.names.files_with_prefix(prefix) {
            let len = self.contents.get(&other)?.len();
            let is_own = other == file;
            let sector_count =
                len.saturating_sub(in_sector).div_ceil(SECTOR_BYTES) - u64::from(is_own);
            if sector_count > 0 {
                candidates.push((path, is_own, sector_count));
            }
        }
        if candidates.is_empty() {
            return None;
        }
        let mut random = Random::new(seed);
        let (path, is_own, sector_count) =
            candidates[random.below(candidates.len() as u64) as usize];
        let sector = random.below(sector_count);
        let sector = sector + u64::from(is_own && sector >= own_sector);
        Some((path.to_owned(), sector * SECTOR_BYTES + in_sector))
    }
}
