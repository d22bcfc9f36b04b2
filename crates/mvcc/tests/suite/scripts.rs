//! Runs the scripts in `testscripts/`, which show the store's behaviour. `UPDATE_GOLDENFILES=1` rewrites their output.

use std::error::Error;
use std::fmt::Write as _;
use std::time::Duration;

use crate::support::{Files, blocks, fresh, seal, small_options};
use bytes::Bytes;
use goldenscript::Runner;
use kvorum_mvcc::{
    Config, Maintainer, Opened, RangeOptions, RangeResult, Read, ReadError, Sealed, Store, View,
    WriteTxn,
};
use kvorum_types::{KeyRange, Revision};

/// The commands of a script. Reads take `@revision`, and `view=name` to read from a pinned view.
#[derive(goldenscript::Command)]
enum Step {
    /// Puts a key, alone or in the open transaction.
    Put {
        key: String,
        value: String,
        #[arg(key, optional)]
        lease: i64,
    },
    /// Deletes a key, or the keys from `key` to before `end`.
    Delete {
        key: String,
        end: Option<String>,
    },
    /// Runs several operations in one transaction: `txn put/a/1 delete/b get/a`. A final `abort` drops it.
    Txn(Vec<String>),
    /// Publishes the committed transactions.
    Publish,
    /// Raises the compaction revision.
    Compact(i64),
    /// Reads a key, or the keys from `key` to before `end`.
    Range {
        key: Option<String>,
        end: Option<String>,
        #[arg(key, optional)]
        at: i64,
        #[arg(key, optional)]
        limit: usize,
        #[arg(key, optional)]
        keys_only: bool,
        #[arg(key)]
        view: Option<String>,
    },
    /// Reads the changes from a revision on.
    Changes {
        from: i64,
        #[arg(key)]
        view: Option<String>,
    },
    /// Computes the hash up to a revision.
    Hash(i64),
    /// Pins a view under a name, or drops it.
    Pin(String),
    Unpin(String),
    /// Runs the maintainer until it is idle, at `seconds` after the start, and deletes unused files.
    Maintain {
        #[arg(key, optional)]
        seconds: u64,
        #[arg(key, optional)]
        flush: bool,
    },
    /// Seals the published state, and keeps it in place of the one before.
    Seal,
    /// Shows the files.
    Stored,
    /// Cuts the power, and opens the last sealed state.
    Crash,
    /// Replaces the store with a copy restored from exported blocks.
    Restore,
}

struct Script {
    files: Files,
    sealed: Sealed,
    store: Store,
    maintainer: Maintainer,
    views: Vec<(String, View)>,
}

impl Script {
    fn new() -> Script {
        let (files, Opened { store, maintainer, sealed, .. }) = fresh(options());
        Script { files, sealed, store, maintainer, views: Vec::new() }
    }

    fn view(&self, name: Option<&String>) -> Result<View, Box<dyn Error>> {
        let Some(name) = name else { return Ok(self.store.reader().view()) };
        let found = self.views.iter().find(|(known, _)| known == name);
        Ok(found.ok_or("no such view")?.1.clone())
    }

    fn txn(&mut self, operations: &[String]) -> Result<String, Box<dyn Error>> {
        let mut output = String::new();
        let mut txn = self.store.begin();
        for operation in operations {
            match operation.split_once('/') {
                Some(("put", pair)) => {
                    let (key, value) = pair.split_once('/').ok_or("put/key/value")?;
                    txn.put(key.as_bytes(), value.as_bytes(), 0);
                }
                Some(("delete", key)) => {
                    let deleted = txn.delete_range(&range(Some(key), None));
                    writeln!(output, "{operation} -> {deleted} deleted")?;
                }
                Some(("get", key)) => {
                    let found = txn.range(&range(Some(key), None), 0, &RangeOptions::default());
                    write!(output, "{operation} at {} -> {}", txn.revision(), show(found))?;
                }
                _ if operation == "abort" => {
                    drop(txn);
                    writeln!(output, "aborted at {}", self.store.revision())?;
                    return Ok(output);
                }
                _ => return Err("put/, delete/, get/ or abort".into()),
            }
        }
        output.push_str(&commit(txn));
        Ok(output)
    }

    fn maintain(&mut self, seconds: u64, flush: bool) -> String {
        let now = Duration::from_secs(seconds);
        let mut written = if flush { self.maintainer.flush().unwrap().written_count } else { 0 };
        loop {
            let done = self.maintainer.step(now).unwrap();
            written += done.written_count;
            if done.idle {
                let before = self.files.paths().len();
                self.files.remove_unused(now);
                let deleted = before - self.files.paths().len();
                return format!("{written} changes written, {deleted} files deleted\n");
            }
        }
    }

    fn stored(&self) -> Result<String, Box<dyn Error>> {
        let mut output = String::new();
        for path in self.files.paths() {
            writeln!(output, "{}: {} B", path.display(), self.files.disk.contents(&path)?.len())?;
        }
        let reader = self.store.reader();
        let (sizes, is_reclaimed) =
            (reader.sizes(), reader.is_reclaimed_up_to(reader.compact_revision()));
        writeln!(
            output,
            "tail {} B, {} keys, reclaimed {is_reclaimed}",
            sizes.tail_bytes, sizes.key_count
        )?;
        Ok(output)
    }

    fn switch_to(&mut self, Opened { store, maintainer, sealed, .. }: Opened) -> String {
        (self.store, self.maintainer, self.sealed) = (store, maintainer, sealed);
        self.views.clear();
        format!("revision {}, compacted {}\n", self.store.revision(), self.store.compact_revision())
    }

    fn restore(&mut self) -> Result<String, Box<dyn Error>> {
        let view = self.store.reader().view();
        let blocks = blocks(view.export());
        self.files = Files::new(options());
        let opened = self.files.restore(&blocks, view.revisions())?;
        Ok(format!("{} blocks, {}", blocks.len(), self.switch_to(opened)))
    }
}

fn options() -> Config {
    Config { view_age_max: Duration::from_secs(60), block_cache_bytes: 0, ..small_options() }
}

fn range(key: Option<&str>, end: Option<&str>) -> KeyRange {
    let Some(key) = key else { return KeyRange::all() };
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    KeyRange::from_wire(bytes(key), end.map_or_else(Bytes::new, bytes))
}

fn commit(txn: WriteTxn<'_>) -> String {
    let committed = txn.commit();
    format!("revision {}, {} changes\n", committed.revision, committed.changes)
}

fn show(result: Result<RangeResult, ReadError>) -> String {
    let result = match result {
        Ok(result) => result,
        Err(error) => return format!("{error}\n"),
    };
    let mut output = format!("count {}\n", result.count);
    for record in &result.records {
        let (key, value) =
            (String::from_utf8_lossy(record.key()), String::from_utf8_lossy(record.value()));
        let (create, main) = (record.create_revision(), record.mod_revision());
        let value = if value.len() > 20 { format!("{} B", value.len()) } else { value.to_string() };
        let _ = write!(
            output,
            "  {key}={value} create {create} mod {main} version {}",
            record.version()
        );
        let _ = match record.lease() {
            0 => writeln!(output),
            lease => writeln!(output, " lease {lease}"),
        };
    }
    output
}

impl Runner for Script {
    type Command = Step;

    fn run(
        &mut self,
        step: &Step,
        _context: &goldenscript::Context,
    ) -> Result<String, Box<dyn Error>> {
        match step {
            Step::Put { key, value, lease } => {
                let mut txn = self.store.begin();
                txn.put(key.as_bytes(), value.as_bytes(), *lease);
                Ok(commit(txn))
            }
            Step::Delete { key, end } => {
                let mut txn = self.store.begin();
                txn.delete_range(&range(Some(key), end.as_deref()));
                Ok(commit(txn))
            }
            Step::Txn(operations) => self.txn(operations),
            Step::Publish => {
                self.store.publish();
                Ok(format!("published {}\n", self.store.reader().revision()))
            }
            Step::Compact(revision) => Ok(match self.store.compact(*revision) {
                Ok(()) => format!("compacted {}\n", self.store.compact_revision()),
                Err(error) => format!("{error}\n"),
            }),
            Step::Range { key, end, at, limit, keys_only, view } => {
                let options = RangeOptions { limit: *limit, keys_only: *keys_only, count: true };
                let view = self.view(view.as_ref())?;
                Ok(show(view.range(&range(key.as_deref(), end.as_deref()), *at, &options)))
            }
            Step::Changes { from, view } => {
                let changes =
                    self.view(view.as_ref())?.changes(Revision::new(*from, 0), usize::MAX);
                Ok(show_changes(changes))
            }
            Step::Hash(revision) => Ok(match self.store.reader().view().hash(*revision) {
                Ok(hash) => {
                    let (at, compacted) = (hash.revision, hash.compact_revision);
                    format!("{:08x} at {at}, compacted {compacted}\n", hash.hash)
                }
                Err(error) => format!("{error}\n"),
            }),
            Step::Pin(name) => {
                self.views.push((name.clone(), self.store.reader().view()));
                Ok(String::new())
            }
            Step::Unpin(name) => {
                self.views.retain(|(known, _)| known != name);
                Ok(String::new())
            }
            Step::Maintain { seconds, flush } => Ok(self.maintain(*seconds, *flush)),
            Step::Seal => {
                self.sealed = seal(&mut self.store, &mut self.maintainer);
                Ok(format!("sealed {}\n", self.sealed.revisions().revision))
            }
            Step::Stored => self.stored(),
            Step::Crash => {
                self.files = self.files.after_power_loss();
                let opened = self.files.open(&self.sealed.listing());
                self.files.directory.remove_unknown()?;
                Ok(self.switch_to(opened))
            }
            Step::Restore => self.restore(),
        }
    }
}

fn show_changes(changes: Result<kvorum_mvcc::Changes, ReadError>) -> String {
    let changes = match changes {
        Ok(changes) => changes.changes,
        Err(error) => return format!("{error}\n"),
    };
    let mut output = String::new();
    for change in changes {
        let key = String::from_utf8_lossy(change.record.key());
        let verb = if change.is_tombstone { "delete" } else { "put" };
        let _ = writeln!(output, "{} {verb} {key}", change.revision);
    }
    output
}

/// Runs every script, and fails for a topic without scripts.
#[test]
fn scripts() {
    let mut count = 0;
    for topic in std::fs::read_dir("testscripts").unwrap() {
        for case in std::fs::read_dir(topic.unwrap().path()).unwrap() {
            goldenscript::run(&mut Script::new(), case.unwrap().path()).unwrap();
            count += 1;
        }
    }
    assert!(count >= 8, "{count} scripts");
}
