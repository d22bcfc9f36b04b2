//! Reading and changing memory settings while the member runs.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use kvorum_disk::Disk;
use kvorum_heap::{
    Change, ChangeError, Heap, HeapError, HeapStats, ProfileError, Settings, Target,
};
use kvorum_peer::CoreMember;
use kvorum_peer::clock::unix_nanos;
use kvorum_pool::BufferPool;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::effective::{EffectiveSettings, MemorySettingsError, fitted};
use super::file::{self, SettingsFileError};
use super::memory_limit::{MemoryLimit, MemoryLimitStats};
use super::memory_monitor::{
    Allocator, MemoryMonitor, MonitorState, OwnProcess, PurgeStats, Reason, Steps, Traffic,
};
use crate::config::LIMIT_BYTES_MIN;
use crate::platform::Machine;

/// Maximum size of a profile. A dump has a line for each sampled call stack.
const PROFILE_BYTES_MAX: u64 = 256 << 20;

/// A requested change of settings.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SettingsChange {
    pub(crate) settings: Settings,
    /// Applies the decay times to this arena only.
    pub(crate) arena: Option<u32>,
    /// Keeps the settings for the next start.
    pub(crate) persist: bool,
}

/// Settings and statistics at one moment.
#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(crate) effective: EffectiveSettings,
    pub(crate) settings: Settings,
    pub(crate) persisted: Option<Settings>,
    pub(crate) heap: HeapStats,
    pub(crate) memory_limit: MemoryLimitStats,
    pub(crate) purges: PurgeStats,
    pub(crate) memory_bytes: Option<u64>,
}

/// Memory management of this process. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Memory(Arc<Inner>);

struct Inner {
    resources: Resources,
    monitor_state: Arc<MonitorState>,
    /// Settings of the flags, which the next start applies again.
    flags: Settings,
    effective: watch::Sender<EffectiveSettings>,
    /// Held during a change, from its check until it is on disk. Nothing else waits for it.
    changes: Mutex<()>,
    current: Mutex<CurrentSettings>,
}

/// Resources that the memory management uses.
#[derive(Clone)]
struct Resources {
    heap: Arc<dyn Allocator>,
    machine: Machine,
    pool: BufferPool,
    memory_limit: MemoryLimit,
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
}

#[derive(Clone, Copy, Default)]
struct CurrentSettings {
    /// Current settings: from flags, the settings file, and later changes.
    settings: Settings,
    persisted: Option<Settings>,
}

impl Memory {
    /// Starts the memory management of a process with this allocator, and its monitor in a thread of this name.
    pub(crate) fn start(
        heap: Heap,
        flags: &Settings,
        (disk, data_dir): (&Arc<dyn Disk>, &Path),
        (pool, memory_limit): (&BufferPool, &MemoryLimit),
        monitor_name: String,
    ) -> Result<(Memory, MemoryMonitor), MemoryError> {
        let resources = Resources {
            heap: Arc::new(heap),
            machine: Machine::default(),
            pool: pool.clone(),
            memory_limit: memory_limit.clone(),
            disk: disk.clone(),
            data_dir: data_dir.to_owned(),
        };
        Memory::open(resources, flags, monitor_name)
    }

    /// Applies the flags and the settings file, and starts the monitor.
    fn open(
        resources: Resources,
        flags: &Settings,
        monitor_name: String,
    ) -> Result<(Memory, MemoryMonitor), MemoryError> {
        let persisted = file::read(&*resources.disk, &resources.data_dir)?;
        let memory_bytes = resources.machine.memory_bytes();
        let settings = at_start(flags, persisted.as_ref(), memory_bytes);
        let effective = EffectiveSettings::of(&settings, memory_bytes).map_err(|source| {
            match EffectiveSettings::of(flags, memory_bytes) {
                Ok(_) => MemoryError::Kept { path: file::path(&resources.data_dir), source },
                Err(of_flags) => of_flags.into(),
            }
        })?;
        resources.heap.change(&startup_change(&settings, &effective))?;
        let memory_limit = resources.memory_limit.clone();
        let monitor_state = Arc::<MonitorState>::default();
        memory_limit.set_hard_limit(effective.hard_limit_bytes);
        let own = OwnProcess {
            heap: resources.heap.clone(),
            machine: resources.machine.clone(),
            pool: resources.pool.clone(),
            monitor_state: monitor_state.clone(),
        };
        let steps =
            Steps::new(own, memory_limit.clone(), monitor_state.clone(), std::time::Instant::now());
        let (effective, effective_rx) = watch::channel(effective);
        let memory_monitor =
            MemoryMonitor::start(steps, effective_rx, monitor_name).map_err(MemoryError::Thread)?;
        let current = Mutex::new(CurrentSettings { settings, persisted });
        let changes = Mutex::new(());
        let inner = Inner { resources, monitor_state, flags: *flags, effective, changes, current };
        Ok((Memory(Arc::new(inner)), memory_monitor))
    }

    /// Connects a member: as leader it checks forwarded writes against this limit, and commands that it applies count
    /// as activity.
    pub(crate) fn follow(&self, member: &CoreMember) {
        let memory_limit = self.0.resources.memory_limit.clone();
        member.set_forward_check(Box::new(move |entry| memory_limit.check_forwarded(entry)));
        // A process serves one member, so the cell is set only once.
        let _ = self.0.monitor_state.applied.set(member.reader().applied_reader());
    }

    /// Derives the limits again from the available memory, which may have changed.
    pub(crate) fn follow_available(&self) {
        // A change that is in flight reads the available memory itself.
        let Some(_alone) = self.0.changes.try_lock() else { return };
        let Some(memory_bytes) = self.0.resources.machine.memory_bytes() else { return };
        let settings = self.0.current.lock().settings;
        let usable = fitted(&settings, Some(memory_bytes));
        let Ok(effective) = EffectiveSettings::of(&usable, Some(memory_bytes)) else { return };
        if self.0.effective.send_replace(effective) == effective {
            return;
        }
        let EffectiveSettings { soft_limit_bytes, hard_limit_bytes, .. } = effective;
        self.0.resources.memory_limit.set_hard_limit(hard_limit_bytes);
        tracing::info!(
            memory_bytes,
            soft_limit_bytes,
            hard_limit_bytes,
            "available memory changed"
        );
        if usable != settings {
            tracing::warn!(
                memory_bytes,
                "a memory limit does not fit into the available memory, using its default; lower it before the next start"
            );
        }
    }

    /// The detector of client activity.
    pub(crate) fn traffic(&self) -> &Traffic {
        &self.0.monitor_state.traffic
    }

    /// Current settings and statistics. Takes the allocator's locks one after the other, so it is too slow for a hot
    /// path.
    pub(crate) fn state(&self) -> Result<State, MemoryError> {
        let CurrentSettings { settings, persisted } = *self.0.current.lock();
        Ok(State {
            effective: *self.0.effective.borrow(),
            settings,
            persisted,
            heap: self.0.resources.heap.stats()?,
            memory_limit: self.0.resources.memory_limit.stats(),
            purges: self.0.monitor_state.purges.stats(),
            memory_bytes: self.0.resources.machine.memory_bytes(),
        })
    }

    /// Applies all of the settings or none, and returns the new state. If they are to be persisted, this waits for the
    /// disk.
    pub(crate) fn set(&self, settings_change: &SettingsChange) -> Result<State, MemoryError> {
        {
            let _alone = self.0.changes.lock();
            self.set_locked(settings_change)?;
        }
        self.state()
    }

    fn set_locked(&self, settings_change: &SettingsChange) -> Result<(), MemoryError> {
        settings_change.check()?;
        let current = *self.0.current.lock();
        // Settings of a single arena are not remembered.
        let new = settings_change.arena.map_or(settings_change.settings, |_| Settings::default());
        let settings = current.settings.overlaid(&new);
        let memory_bytes = self.0.resources.machine.memory_bytes();
        let effective = EffectiveSettings::of(
            &fitted(&current.settings, memory_bytes).overlaid(&new),
            memory_bytes,
        )?;
        let change = Change { arena: settings_change.arena, ..settings_change.settings.change() };
        change.check().map_err(HeapError::from)?;
        let mut persisted = current.persisted;
        if settings_change.persist {
            let stored = persisted.unwrap_or_default().overlaid(&settings_change.settings);
            let next = at_start(&self.0.flags, Some(&stored), memory_bytes);
            EffectiveSettings::of(&next, memory_bytes).map_err(MemoryError::NextStart)?;
            if let Err(error) = self.write(Some(&stored)) {
                // The write may have failed after the file was replaced.
                let error = MemoryError::NotPersisted(error);
                return Err(self.restore_file(current.persisted.as_ref(), error));
            }
            persisted = Some(stored);
        }
        if !change.is_empty()
            && let Err(error) = self.0.resources.heap.change(&change)
        {
            return Err(match settings_change.persist {
                true => self.restore_file(current.persisted.as_ref(), error.into()),
                false => error.into(),
            });
        }
        self.0.resources.memory_limit.set_hard_limit(effective.hard_limit_bytes);
        self.0.effective.send_replace(effective);
        *self.0.current.lock() = CurrentSettings { settings, persisted };
        tracing::info!(settings = ?settings_change.settings, arena = settings_change.arena, persist = settings_change.persist, "memory settings changed");
        Ok(())
    }

    fn write(&self, settings: Option<&Settings>) -> std::io::Result<()> {
        file::write(&*self.0.resources.disk, &self.0.resources.data_dir, settings)
    }

    /// Restores the settings file after `failed`, and returns the error for the caller.
    fn restore_file(&self, persisted: Option<&Settings>, failed: MemoryError) -> MemoryError {
        let Err(source) = self.write(persisted) else { return failed };
        let Resources { disk, data_dir, .. } = &self.0.resources;
        // A disk that refuses this write may have refused the earlier one too, so the file may be unchanged.
        if file::read(&**disk, data_dir).is_ok_and(|found| found.as_ref() == persisted) {
            return failed;
        }
        let path = file::path(data_dir);
        MemoryError::KeptInDoubt { failed: failed.to_string(), path, source }
    }

    /// Returns freed pages to the system and, for all arenas, idle buffers too. Returns the process's memory before and
    /// after.
    pub(crate) fn purge(&self, target: Target) -> Result<(u64, u64), MemoryError> {
        let resident = || self.0.resources.machine.resident_bytes().unwrap_or(0);
        let before = resident();
        if target == Target::All {
            self.0.resources.pool.trim();
        }
        let purged = self.0.resources.heap.purge(target);
        let after = resident();
        if !matches!(purged, Err(HeapError::Change(_))) {
            let freed_bytes = before.saturating_sub(after);
            self.0.monitor_state.purges.count(Reason::Asked, freed_bytes, purged.is_err());
        }
        purged?;
        Ok((before, after))
    }

    /// A sampled heap profile in pprof format, with the names of functions.
    pub(crate) fn profile(&self) -> Result<Vec<u8>, MemoryError> {
        let file = tempfile::Builder::new()
            .prefix("heap-profile-")
            .tempfile_in(&self.0.resources.data_dir);
        let mut file = file.map_err(MemoryError::ProfileFile)?;
        self.0.resources.heap.dump_profile(file.path())?;
        let mut dump = Vec::new();
        let mut limited = file.as_file_mut().take(PROFILE_BYTES_MAX);
        limited.read_to_end(&mut dump).map_err(MemoryError::ProfileFile)?;
        Ok(kvorum_heap::named_pprof(&dump, unix_nanos(SystemTime::now()))?)
    }
}

/// The settings at a start: the flags, overridden by the persisted settings. A persisted limit above the machine's
/// current memory is lowered to that: the machine has changed, and nobody made a mistake.
fn at_start(flags: &Settings, stored: Option<&Settings>, memory_bytes: Option<u64>) -> Settings {
    let Some(mut stored) = stored.copied() else { return *flags };
    // With less memory than the smallest limit allowed, the limit is derived from the machine.
    let bytes_max = memory_bytes.unwrap_or(u64::MAX);
    let lowest = (bytes_max >= LIMIT_BYTES_MIN).then_some(bytes_max);
    let limits = [("soft", &mut stored.soft_limit_bytes), ("hard", &mut stored.hard_limit_bytes)];
    for (which, limit) in limits {
        if let Some(limit_bytes) = limit.filter(|bytes| *bytes > bytes_max) {
            tracing::warn!(
                which,
                limit_bytes,
                memory_bytes,
                "persisted memory limit exceeds the machine's memory, using all memory as the limit; persist a lower \
                 one with `kvorumctl heap`"
            );
            *limit = lowest;
        }
    }
    flags.overlaid(&stored)
}

/// The allocator settings at a start: the policy, and explicit settings on top of it.
fn startup_change(settings: &Settings, effective: &EffectiveSettings) -> Change {
    Settings { policy: Some(effective.policy), ..*settings }.change()
}

impl SettingsChange {
    fn check(&self) -> Result<(), MemoryError> {
        let settings = &self.settings;
        if *settings == Settings::default() {
            return Err(MemoryError::Request("nothing is to be set"));
        }
        let at_start = settings.arenas.is_some() || settings.thread_cache_bytes.is_some();
        if at_start && !self.persist {
            return Err(MemoryError::Request(
                "arenas and thread_cache_bytes take effect at the next start: they must be persisted",
            ));
        }
        if self.arena.is_some() {
            let of_arena = Settings {
                dirty_decay_ms: settings.dirty_decay_ms,
                muzzy_decay_ms: settings.muzzy_decay_ms,
                ..Settings::default()
            };
            if self.persist {
                return Err(MemoryError::Request(
                    "settings of a single arena cannot be persisted: arenas are created anew at every start",
                ));
            }
            if *settings != of_arena {
                return Err(HeapError::from(ChangeError::NothingOfArena).into());
            }
        }
        Ok(())
    }
}

/// Error of the memory management.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MemoryError {
    /// An invalid value; nothing was changed.
    #[error(transparent)]
    Rules(#[from] MemorySettingsError),
    /// Settings to be persisted would prevent the next start; nothing was changed.
    #[error("these settings, once persisted, would prevent the next start with its flags: {0}")]
    NextStart(MemorySettingsError),
    /// Persisted settings conflict with the flags.
    #[error(
        "{path} conflicts with the flags: {source}; it was written by `kvorumctl heap ... --persist`: remove it to \
         start without the persisted settings"
    )]
    Kept {
        /// The settings file.
        path: PathBuf,
        /// The conflict.
        source: MemorySettingsError,
    },
    /// An invalid combination of settings; nothing was changed.
    #[error("{0}")]
    Request(&'static str),
    /// The allocator refused or failed.
    #[error(transparent)]
    Heap(#[from] HeapError),
    /// The settings file is corrupt or cannot be read.
    #[error(transparent)]
    File(#[from] SettingsFileError),
    /// Settings to be persisted could not be written; nothing was changed.
    #[error("cannot write the settings file, nothing was changed: {0}")]
    NotPersisted(std::io::Error),
    /// A change failed, and the settings file could not be restored. The running settings were not changed.
    #[error(
        "{failed}; the running settings are unchanged, but {path} may hold the new ones for the next start, and cannot \
         be restored: {source}"
    )]
    KeptInDoubt {
        /// The first error.
        failed: String,
        /// The settings file.
        path: PathBuf,
        /// The reason why the file cannot be restored.
        source: std::io::Error,
    },
    /// No profile is available.
    #[error(transparent)]
    Profile(#[from] ProfileError),
    /// A profile could not be written.
    #[error("cannot write a profile to the data directory: {0}")]
    ProfileFile(std::io::Error),
    /// The monitor's thread could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::sync::atomic::{AtomicBool, Ordering};

    use kvorum_disk::FaultyDisk;

    use super::*;

    const MIB: u64 = 1 << 20;
    const DATA_DIR: &str = "/data";

    /// An allocator without a profiler. Turning profiling on fails, and makes the disk fail too if `fails_disk` is set.
    struct Fake {
        disk: FaultyDisk,
        fails_disk: Arc<AtomicBool>,
    }

    impl Allocator for Fake {
        fn stats(&self) -> Result<HeapStats, HeapError> {
            Ok(HeapStats::default())
        }

        fn change(&self, change: &Change) -> Result<(), HeapError> {
            match change.profiling {
                Some(_) => {
                    if self.fails_disk.load(Ordering::Relaxed) {
                        self.disk.halt_after(0);
                    }
                    Err(ChangeError::NoProfiler.into())
                }
                None => Ok(()),
            }
        }

        fn decay(&self) -> Result<(), HeapError> {
            Ok(())
        }

        fn purge(&self, _: Target) -> Result<(), HeapError> {
            Ok(())
        }

        fn dump_profile(&self, _: &Path) -> Result<(), HeapError> {
            Err(ChangeError::NoProfiler.into())
        }
    }

    /// A member's disk, and the system files of its machine.
    struct TestMachine {
        disk: FaultyDisk,
        system: tempfile::TempDir,
        /// Makes the disk fail when the allocator refuses a change.
        fails_disk: Arc<AtomicBool>,
    }

    impl TestMachine {
        fn new() -> TestMachine {
            let disk = FaultyDisk::new();
            disk.create_dir_all(Path::new(DATA_DIR)).unwrap();
            let system = tempfile::tempdir().unwrap();
            TestMachine { disk, system, fails_disk: Arc::default() }
        }

        /// Starts on a machine with this much memory.
        fn start(
            &self,
            flags: &Settings,
            mib: u64,
        ) -> Result<(Memory, MemoryMonitor), MemoryError> {
            let heap = Fake { disk: self.disk.clone(), fails_disk: self.fails_disk.clone() };
            let resources = Resources {
                heap: Arc::new(heap),
                machine: Machine::with_memory(self.system.path(), mib * MIB),
                pool: BufferPool::new(0),
                memory_limit: MemoryLimit::default(),
                disk: Arc::new(self.disk.clone()),
                data_dir: PathBuf::from(DATA_DIR),
            };
            Memory::open(resources, flags, "test-heap".to_owned())
        }
    }

    fn limits(soft_mib: Option<u64>, hard_mib: Option<u64>) -> Settings {
        let bytes = |mib: Option<u64>| mib.map(|mib| mib * MIB);
        Settings {
            soft_limit_bytes: bytes(soft_mib),
            hard_limit_bytes: bytes(hard_mib),
            ..Settings::default()
        }
    }

    fn set(memory: &Memory, settings: Settings, persist: bool) -> Result<State, MemoryError> {
        memory.set(&SettingsChange { settings, arena: None, persist })
    }

    /// Regression: the new settings were valid with the running ones, but prevented the next start.
    #[test]
    fn settings_that_would_prevent_the_next_start_are_not_persisted() {
        let (site, flags) = (TestMachine::new(), limits(Some(200), Some(300)));
        let (memory, _memory_monitor) = site.start(&flags, 1000).unwrap();
        set(&memory, limits(Some(0), None), false).unwrap();
        let refused = set(&memory, limits(None, Some(100)), true).unwrap_err().to_string();
        assert!(refused.starts_with("these settings, once persisted"), "{refused}");
        assert!(refused.ends_with("at most the hard limit, which is 104857600"), "{refused}");
        assert_eq!(memory.state().unwrap().effective.hard_limit_bytes, Some(300 * MIB));
        set(&memory, limits(Some(100), Some(100)), true).unwrap();
        let (memory, _memory_monitor) = site.start(&flags, 1000).unwrap();
        assert_eq!(memory.state().unwrap().effective.hard_limit_bytes, Some(100 * MIB));
    }

    #[test]
    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    fn limits_follow_a_control_group_that_changes() {
        let site = TestMachine::new();
        let (memory, _memory_monitor) = site.start(&Settings::default(), 4000).unwrap();
        for dir in ["proc/self", "sys/fs/cgroup"] {
            std::fs::create_dir_all(site.system.path().join(dir)).unwrap();
        }
        let write = |path, text: String| std::fs::write(site.system.path().join(path), text);
        write("proc/self/cgroup", "0::/\n".to_owned()).unwrap();
        let hard_mib = |group_mib: u64| {
            write("sys/fs/cgroup/memory.max", (group_mib * MIB).to_string()).unwrap();
            memory.follow_available();
            memory.state().unwrap().effective.hard_limit_bytes.unwrap() / MIB
        };
        assert_eq!([400, 2000].map(hard_mib), [300, 1500]);
        set(&memory, limits(Some(800), Some(900)), false).unwrap();
        assert_eq!([1000, 400].map(hard_mib), [900, 300]);
        set(&memory, Settings { quiet_purge_ms: Some(0), ..Settings::default() }, false).unwrap();
        assert_eq!(hard_mib(1000), 900);
    }

    #[test]
    fn a_persisted_limit_is_lowered_on_a_smaller_machine() {
        let (site, flags) = (TestMachine::new(), Settings::default());
        let (memory, _memory_monitor) = site.start(&flags, 1000).unwrap();
        set(&memory, limits(Some(400), Some(900)), true).unwrap();
        let of = |memory_mib| {
            let (memory, _memory_monitor) = site.start(&flags, memory_mib).unwrap();
            let State { effective, persisted, .. } = memory.state().unwrap();
            assert_eq!(persisted, Some(limits(Some(400), Some(900))), "it may be more again");
            (effective.soft_limit_bytes.unwrap() / MIB, effective.hard_limit_bytes.unwrap() / MIB)
        };
        assert_eq!(of(1000), (400, 900));
        assert_eq!(of(500), (400, 500));
        assert_eq!(of(300), (300, 300));
        assert_eq!(of(10), (64, 64), "as where nothing was set");
    }

    #[test]
    fn persisted_settings_that_conflict_with_flags_are_reported_with_their_file() {
        let site = TestMachine::new();
        let (memory, _memory_monitor) = site.start(&Settings::default(), 1000).unwrap();
        set(&memory, limits(None, Some(100)), true).unwrap();
        let refused = site.start(&limits(Some(200), None), 1000).err().unwrap().to_string();
        assert!(refused.starts_with("/data/heap.settings conflicts with the flags"), "{refused}");
        assert!(
            refused.ends_with("remove it to start without the persisted settings"),
            "{refused}"
        );
    }

    /// Regression: a change that could not be rolled back was reported as rolled back.
    #[test]
    fn a_refused_change_restores_the_file_or_reports_that_it_may_not() {
        let site = TestMachine::new();
        let (memory, _memory_monitor) = site.start(&Settings::default(), 1000).unwrap();
        let stored = || file::read(&site.disk, Path::new(DATA_DIR)).unwrap();
        let refused = Settings { profiling: Some(true), ..limits(None, Some(500)) };
        let error = set(&memory, refused, true).unwrap_err();
        assert!(matches!(error, MemoryError::Heap(_)), "{error}");
        assert_eq!(stored(), None);
        // The disk fails once, at every possible operation.
        let mut nth = 1;
        loop {
            site.disk.fail_nth(None, nth, ErrorKind::StorageFull);
            let done = set(&memory, limits(None, Some(500)), true);
            site.disk.clear_faults();
            let Err(error) = done else { break };
            assert!(matches!(error, MemoryError::NotPersisted(_)), "{nth}: {error}");
            assert_eq!(stored(), None, "{nth}");
            nth += 1;
        }
        assert!(nth > 3, "{nth}");
        // The disk fails permanently after the file has been written.
        site.fails_disk.store(true, Ordering::Relaxed);
        let error = set(&memory, refused, true).unwrap_err();
        assert!(matches!(error, MemoryError::KeptInDoubt { .. }), "{error}");
        site.disk.clear_faults();
        assert_eq!(stored(), Some(refused), "as it was said to be possible");
        assert_eq!(memory.state().unwrap().settings, limits(None, Some(500)));
    }
}
