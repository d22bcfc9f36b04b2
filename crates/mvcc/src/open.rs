//! Opens a store from its backend.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::backend::{Backend, BlockKey};
use crate::block::{Block, BlockInfo};
use crate::engine::Engine;
use crate::error::{BackendError, OpenError};
use crate::hub::Hub;
use crate::index::History;
use crate::loader::{Loaded, Loader};
use crate::maintainer::{Core, Maintainer};
use crate::meta::{NEVER_COMPACTED, StoredMeta};
use crate::options::Options;
use crate::source::Source;
use crate::state::State;
use crate::store::{Meta, Opened, Store};
use crate::tail::Tail;
use crate::writer::Writer;

/// The revision of a new store.
const FIRST_REVISION: i64 = 1;

/// Opens the store in `backend`: verifies every block and the set of blocks, rebuilds the index, and removes blocks
/// that were written after the last commit.
///
/// An error means that the backend's content cannot be trusted. The caller then rebuilds it.
pub fn open(backend: Arc<dyn Backend>, options: Options) -> Result<Opened, OpenError> {
    let meta = backend.meta()?.ok_or(OpenError::Empty)?;
    let mut meta = StoredMeta::decode(&meta)?;
    let (keys, mut removed): (Vec<BlockKey>, Vec<BlockKey>) =
        backend.keys()?.into_iter().partition(|key| key.serial < meta.next_serial);
    let (loader, replaced) = load(backend.as_ref(), &meta, &keys)?;
    for info in &replaced {
        meta.set_hash = meta.set_hash.wrapping_sub(info.set_hash());
        meta.block_count -= 1;
        removed.push(info.key());
    }
    let mut lacks_room = false;
    if !removed.is_empty() {
        match backend.commit(&meta.encode(), &removed) {
            // A full disk is no reason to rebuild the store. The maintainer removes these blocks before it writes any.
            Err(error) if error.is_out_of_space() => lacks_room = true,
            committed => committed?,
        }
    }
    let mut opened = start(backend, options, meta, loader);
    opened.maintainer.set_lacks_room(lacks_room);
    Ok(opened)
}

/// The log index in a backend's meta value. None if the value is damaged, or if nothing was published.
pub fn applied_index(meta: &Bytes) -> Option<u64> {
    Some(StoredMeta::decode(meta).ok()?.published?.index)
}

/// Clears `backend` and creates a new store in it, at revision 1.
pub fn create(backend: Arc<dyn Backend>, options: Options) -> Result<Opened, BackendError> {
    backend.clear()?;
    let meta = StoredMeta {
        revision: FIRST_REVISION,
        compact_revision: NEVER_COMPACTED,
        deletions_after: NEVER_COMPACTED,
        next_change: 0,
        next_serial: 1,
        block_count: 0,
        set_hash: 0,
        published: None,
    };
    backend.commit(&meta.encode(), &[])?;
    let loader = Loader::new(&meta);
    Ok(start(backend, options, meta, loader))
}

/// Reads all blocks, checks them against the meta value, and builds the index. Also returns the blocks that were
/// replaced by others.
fn load(
    backend: &dyn Backend,
    meta: &StoredMeta,
    keys: &[BlockKey],
) -> Result<(Loader, Vec<BlockInfo>), BackendError> {
    let mut loader = Loader::new(meta);
    let mut infos = Vec::with_capacity(keys.len());
    let (mut set_hash, mut is_overlapping) = (0u64, false);
    for key in keys {
        let block = read(backend, *key)?;
        let info = *block.info();
        set_hash = set_hash.wrapping_add(info.set_hash());
        is_overlapping |= info.span_start < loader.span_end();
        if !is_overlapping {
            loader.add(&block)?;
        }
        infos.push(info);
    }
    if set_hash != meta.set_hash || infos.len() as u64 != meta.block_count {
        let what = format!(
            "the set of {} blocks is not the one of {} blocks that was committed",
            infos.len(),
            meta.block_count
        );
        return Err(BackendError::corrupt(what));
    }
    if !is_overlapping {
        loader.end()?;
        return Ok((loader, Vec::new()));
    }
    // Some replaced blocks had not been removed yet.
    let (present, replaced) = tell_apart(infos);
    let mut loader = Loader::new(meta);
    for info in present {
        loader.add(&read(backend, info.key())?)?;
    }
    loader.end()?;
    Ok((loader, replaced))
}

fn read(backend: &dyn Backend, key: BlockKey) -> Result<Block, BackendError> {
    let missing = || BackendError::corrupt(format!("block {key:?} is truncated"));
    let block = Block::parse(backend.read(key)?.ok_or_else(missing)?)?;
    if block.info().key() != key {
        let what = format!("block {key:?} holds {:?}", block.info());
        return Err(BackendError::corrupt(what));
    }
    Ok(block)
}

/// Separates valid blocks from the ones they replaced: where spans overlap, the block written last is valid. The valid
/// blocks are returned in the order of their spans.
fn tell_apart(mut infos: Vec<BlockInfo>) -> (Vec<BlockInfo>, Vec<BlockInfo>) {
    infos.sort_unstable_by_key(|info| std::cmp::Reverse(info.serial));
    let mut present: BTreeMap<u64, BlockInfo> = BTreeMap::new();
    let mut replaced = Vec::new();
    for info in infos {
        let before = present.range(..info.span_end).next_back();
        match before {
            Some((_, newer)) if newer.span_end > info.span_start => replaced.push(info),
            _ => {
                present.insert(info.span_start, info);
            }
        }
    }
    (present.into_values().collect(), replaced)
}

fn start(
    backend: Arc<dyn Backend>,
    options: Options,
    meta: StoredMeta,
    mut loader: Loader,
) -> Opened {
    let next = meta.next_change;
    let blocks = Arc::new(loader.take_blocks());
    let loaded = Loaded {
        replacing_start: loader.replacing_start.unwrap_or(next),
        tombstone_start: loader.tombstone_start.unwrap_or(next),
        dead: loader.dead,
        meta,
    };
    let leased = loader.leased;
    let history = loader.history.unwrap_or_else(|| History::starting_at(next));
    let (revision, compact_revision) = (loaded.meta.revision, loaded.meta.compact_revision);
    let state = State {
        source: Arc::new(Source::new(backend, &options)),
        tree: loader.tree.clone(),
        history: history.clone(),
        blocks,
        tail: Tail::new(next),
        revision,
        compact_revision,
        deletions_after: loaded.meta.deletions_after,
    };
    let writer = Writer::new(loader.tree, history, revision, compact_revision, next);
    let published = loaded.meta.published.clone();
    let engine = Arc::new(Engine::new(options, state, writer));
    let hub = Arc::new(Hub::new(engine.clone()));
    Opened {
        store: Store::new(hub.clone(), engine.clone()),
        maintainer: Maintainer::new(hub.requests.clone(), Core::new(engine, loaded)),
        meta: published.map(|published| Meta { index: published.index, bytes: published.meta }),
        leased,
    }
}
