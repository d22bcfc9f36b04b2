//! Schedules tasks: chooses the next one and advances the time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use kvorum_random::Random;
use parking_lot::Mutex;

use super::groups::{GroupId, Groups};

/// The least duration of a task's turn in nanoseconds; the greatest is twice as much.
const TURN_NANOS: u64 = 1_000;

/// The default limit of turns: many times what a simulation without spinning tasks needs.
const TURNS_MAX: u64 = 20_000_000;

/// The reason why a simulation ended before its main task was done.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Stuck {
    /// No task is ready, and no timer is set.
    Idle,
    /// The limit of turns is reached, so some task probably spins.
    Endless {
        /// The task that had the last turn.
        task: u64,
    },
}

impl fmt::Display for Stuck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Stuck::Idle => {
                f.write_str("no task is ready and no timer is set, but the main task waits")
            }
            Stuck::Endless { task } => {
                write!(f, "the limit of turns is reached; task {task} ran last")
            }
        }
    }
}

/// A hash of all events so far, in order (FNV-1a, 64 bits).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Hash(u64);

impl Default for Hash {
    fn default() -> Hash {
        Hash(0xcbf2_9ce4_8422_2325)
    }
}

impl Hash {
    /// Adds bytes to the hash.
    pub fn take(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    /// The value of the hash.
    pub fn value(&self) -> u64 {
        self.0
    }
}

/// Tasks that are ready to run. They are ordered by number, not by wake-up, because tokio's `watch` wakes its waiters
/// in an order drawn from its own random source.
type Ready = Arc<Mutex<TaskNumbers>>;

/// A set of few tasks, in order.
#[derive(Default)]
struct TaskNumbers(Vec<u64>);

impl TaskNumbers {
    fn insert(&mut self, id: u64) {
        if let Err(place) = self.0.binary_search(&id) {
            self.0.insert(place, id);
        }
    }

    fn remove(&mut self, id: u64) {
        if let Ok(place) = self.0.binary_search(&id) {
            self.0.remove(place);
        }
    }
}

struct TaskWaker {
    id: u64,
    is_ready: AtomicBool,
    ready: Ready,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_ready.swap(true, Ordering::Relaxed) {
            self.ready.lock().insert(self.id);
        }
    }
}

struct Task {
    group: GroupId,
    /// None during the task's turn.
    future: Option<BoxFuture<'static, ()>>,
    waker: Arc<TaskWaker>,
}

/// The state of a simulation, except the future that is being polled.
struct World {
    now: u64,
    random: Random,
    hash: Hash,
    ready: Ready,
    tasks: BTreeMap<u64, Task>,
    next_task: u64,
    /// Timers by deadline in the world's time, then by the order in which they were set.
    timers: BTreeMap<(u64, u64), Waker>,
    next_timer: u64,
    groups: Groups,
    /// The group of the running task.
    here: GroupId,
    /// The task that had the last turn.
    last_task: u64,
    turn_count: u64,
    turns_max: u64,
    /// The messages of panicked tasks.
    panics: Vec<String>,
}

thread_local! {
    /// The simulation that runs in this thread.
    static WORLD: RefCell<Option<World>> = const { RefCell::new(None) };
}

/// The simulation on its way to another thread. Only the thread that has it may run.
pub(super) struct Baton(Option<World>);

impl Baton {
    pub(super) fn take() -> Baton {
        Baton(WORLD.take())
    }

    pub(super) fn put(self) {
        WORLD.set(self.0);
    }
}

fn with<T>(act: impl FnOnce(&mut World) -> T) -> T {
    try_with(act).expect("a simulation runs in this thread")
}

/// Like `with`, but None if no simulation runs in this thread, as while it is being dropped.
fn try_with<T>(act: impl FnOnce(&mut World) -> T) -> Option<T> {
    WORLD.with(|world| world.try_borrow_mut().ok()?.as_mut().map(act))
}

/// The next random number of the simulation.
pub fn random() -> u64 {
    with(|world| world.random.number())
}

pub(super) fn shown_here() -> u64 {
    with(|world| world.groups.get(world.here).shows(world.now))
}

/// The group of the running task.
pub(super) fn here() -> GroupId {
    with(|world| world.here)
}

pub(super) fn spawn(task: BoxFuture<'static, ()>) {
    with(|world| world.add(world.here, task));
}

/// Sets a timer for the time at which the current group's clock shows `deadline`. It replaces the timer `before`.
pub(super) fn set_timer(deadline: u64, before: Option<(u64, u64)>, waker: Waker) -> (u64, u64) {
    with(|world| {
        let place = before.unwrap_or_else(|| {
            world.next_timer += 1;
            (world.groups.get(world.here).reaches(deadline).max(world.now + 1), world.next_timer)
        });
        world.timers.insert(place, waker);
        place
    })
}

pub(super) fn forget_timer(place: (u64, u64)) {
    // The waker may hold the last reference to a task, which must not be dropped while the world is borrowed.
    drop(try_with(|world| world.timers.remove(&place)));
}

impl World {
    fn add(&mut self, group: GroupId, future: BoxFuture<'static, ()>) {
        let id = self.next_task;
        self.next_task += 1;
        let waker = TaskWaker { id, is_ready: AtomicBool::new(false), ready: self.ready.clone() };
        let waker = Arc::new(waker);
        waker.wake_by_ref();
        self.tasks.insert(id, Task { group, future: Some(future), waker });
    }

    /// Chooses the next task among those that are ready and not halted.
    fn take_next(&mut self) -> Option<(u64, BoxFuture<'static, ()>, Waker)> {
        loop {
            let random = self.random.number();
            let id = {
                let mut ready = self.ready.lock();
                let may_run = |id: &u64| {
                    self.groups.none_is_halted()
                        || self
                            .tasks
                            .get(id)
                            .is_none_or(|task| !self.groups.get(task.group).is_halted)
                };
                let runnable = || ready.0.iter().copied().filter(may_run);
                let count = Some(runnable().count() as u64).filter(|count| *count > 0)?;
                let id = runnable().nth((random % count) as usize)?;
                ready.remove(id);
                id
            };
            // The task may have ended after it was woken.
            let Some(task) = self.tasks.get_mut(&id) else { continue };
            task.waker.is_ready.store(false, Ordering::Relaxed);
            self.here = task.group;
            self.last_task = id;
            self.turn_count += 1;
            self.now += TURN_NANOS + random % TURN_NANOS;
            self.hash.take(&id.to_le_bytes());
            self.hash.take(&self.now.to_le_bytes());
            if let Some(future) = task.future.take() {
                return Some((id, future, task.waker.clone().into()));
            }
        }
    }

    /// The reason to stop once the limit of turns is reached.
    fn endless(&self) -> Option<Stuck> {
        let task = self.last_task;
        (self.turn_count >= self.turns_max).then_some(Stuck::Endless { task })
    }

    /// Removes and returns the timers that are due. If no task is ready, the clock first jumps to the earliest
    /// deadline.
    fn ring(&mut self, is_idle: bool) -> Vec<Waker> {
        if is_idle && let Some((&(deadline, _), _)) = self.timers.first_key_value() {
            self.now = self.now.max(deadline);
        }
        let mut due = Vec::new();
        while let Some(first) = self.timers.first_entry()
            && first.key().0 <= self.now
        {
            due.push(first.remove());
        }
        due
    }
}

/// A simulation: tasks, their clocks and the random source. See the [module](super).
pub struct Scheduler {
    /// None while the simulation runs.
    world: Option<World>,
}

impl fmt::Debug for Scheduler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scheduler").finish_non_exhaustive()
    }
}

impl Scheduler {
    /// A new simulation with its clock at zero.
    pub fn new(seed: u64) -> Scheduler {
        let world = World {
            now: 0,
            // Other numbers than those of the faults, which are drawn from the same seed.
            random: Random::new(!seed),
            hash: Hash::default(),
            ready: Ready::default(),
            tasks: BTreeMap::new(),
            next_task: 0,
            timers: BTreeMap::new(),
            next_timer: 0,
            groups: Groups::default(),
            here: GroupId::default(),
            last_task: 0,
            turn_count: 0,
            turns_max: TURNS_MAX,
            panics: Vec::new(),
        };
        Scheduler { world: Some(world) }
    }

    /// Runs all tasks until `main` is done.
    pub fn run<T>(&mut self, main: impl Future<Output = T>) -> Result<T, Stuck> {
        let _inner = Running::enter(self);
        drive(GroupId::default(), main)
    }

    fn act<T>(&mut self, act: impl FnOnce(&mut World) -> T) -> T {
        act(self.world.as_mut().expect("it does not run"))
    }

    /// The hash of the order and the times of all turns.
    pub fn hash(&mut self) -> Hash {
        self.act(|world| world.hash)
    }

    /// Nanoseconds since the simulation began.
    pub fn now(&mut self) -> u64 {
        self.act(|world| world.now)
    }

    /// The number of turns that tasks have had.
    pub fn turn_count(&mut self) -> u64 {
        self.act(|world| world.turn_count)
    }

    /// The messages of panicked tasks.
    pub fn panics(&mut self) -> Vec<String> {
        self.act(|world| world.panics.clone())
    }

    /// Limits the number of turns.
    pub fn limit_turns(&mut self, turns_max: u64) {
        self.act(|world| world.turns_max = turns_max);
    }

    /// See [`new_group`].
    pub fn new_group(&mut self) -> GroupId {
        self.act(|world| world.groups.add())
    }

    /// See [`spawn_in`].
    pub fn spawn_in(&mut self, group: GroupId, task: BoxFuture<'static, ()>) {
        self.act(|world| world.add(group, task));
    }

    /// See [`halt`].
    pub fn halt(&mut self, group: GroupId) {
        self.act(|world| world.groups.set_halted(group, true));
    }

    /// See [`resume`].
    pub fn resume(&mut self, group: GroupId) {
        self.act(|world| world.groups.set_halted(group, false));
    }

    /// See [`set_rate`].
    pub fn set_rate(&mut self, group: GroupId, rate: u64) {
        self.act(|world| {
            let now = world.now;
            world.groups.get_mut(group).set_rate(now, rate);
        });
    }

    /// See [`end`].
    pub fn end(&mut self, group: GroupId) {
        let inner = Running::enter(self);
        end(group);
        drop(inner);
    }
}

impl Drop for Scheduler {
    fn drop(&mut self) {
        if self.world.is_none() {
            return;
        }
        // Tasks may read the clock, or start other tasks, while they are dropped.
        let _inner = Running::enter(self);
        for _ in 0..1000 {
            let tasks = with(|world| mem::take(&mut world.tasks));
            if tasks.is_empty() {
                break;
            }
            drop(tasks);
        }
    }
}

/// Makes a simulation current in this thread; the one that was current before returns when this is dropped.
struct Running<'a> {
    scheduler: &'a mut Scheduler,
    outer: Option<World>,
}

impl<'a> Running<'a> {
    fn enter(scheduler: &'a mut Scheduler) -> Running<'a> {
        let world = scheduler.world.take();
        let outer = WORLD.with(|here| mem::replace(&mut *here.borrow_mut(), world));
        Running { scheduler, outer }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let outer = self.outer.take();
        self.scheduler.world = WORLD.with(|here| mem::replace(&mut *here.borrow_mut(), outer));
    }
}

/// Gives tasks their turns until `main` is done, which runs on the clock of `group`.
fn drive<T>(group: GroupId, main: impl Future<Output = T>) -> Result<T, Stuck> {
    let ready = with(|world| world.ready.clone());
    // The main task has a number that no other task gets.
    let waker = Arc::new(TaskWaker { id: u64::MAX, is_ready: AtomicBool::new(true), ready });
    let mut main = pin!(main);
    loop {
        if waker.is_ready.swap(false, Ordering::Relaxed) {
            waker.ready.lock().remove(u64::MAX);
            with(|world| world.here = group);
            let as_waker = Waker::from(waker.clone());
            if let Poll::Ready(done) = main.as_mut().poll(&mut Context::from_waker(&as_waker)) {
                return Ok(done);
            }
        }
        let has_run = turn();
        let rung = with(|world| world.ring(!has_run && !waker.is_ready.load(Ordering::Relaxed)));
        let is_over = !has_run && rung.is_empty() && !waker.is_ready.load(Ordering::Relaxed);
        rung.into_iter().for_each(Waker::wake);
        if let Some(endless) = with(|world| world.endless()) {
            return Err(endless);
        }
        if is_over {
            return Err(Stuck::Idle);
        }
    }
}

/// Blocks the running task in the middle of its turn, as a hanging system call blocks a thread. The other tasks run
/// meanwhile, further up the same stack, so the task that blocked last resumes first.
pub fn block_on<T>(future: impl Future<Output = T>) -> Result<T, Stuck> {
    let (group, id) = with(|world| (world.here, world.last_task));
    let outcome = drive(group, future);
    with(|world| {
        (world.here, world.last_task) = (group, id);
        // A wake-up that came meanwhile found no future to poll.
        world.tasks.get(&id).inspect(|task| task.waker.wake_by_ref());
    });
    outcome
}

/// Gives a ready task its turn. False if no task is ready.
fn turn() -> bool {
    let Some((id, mut future, waker)) = with(World::take_next) else { return false };
    let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
    let gone = match polled {
        Poll::Ready(()) => {
            let task = with(|world| world.tasks.remove(&id));
            Some((task, future))
        }
        Poll::Pending => with(|world| match world.tasks.get_mut(&id) {
            Some(task) => {
                task.future = Some(future);
                None
            }
            // The task ended its own group.
            None => Some((None, future)),
        }),
    };
    drop(gone);
    true
}

/// Nanoseconds since the simulation that runs in this thread began.
pub fn now() -> u64 {
    with(|world| world.now)
}

/// The world's time and the group of the running task. None if no simulation runs in this thread.
pub fn now_and_here() -> Option<(u64, GroupId)> {
    try_with(|world| (world.now, world.here))
}

/// Makes a group without tasks.
pub fn new_group() -> GroupId {
    with(|world| world.groups.add())
}

/// Starts a task in a group.
pub fn spawn_in(group: GroupId, task: BoxFuture<'static, ()>) {
    with(|world| world.add(group, task));
}

/// Stops all tasks of the group until it is resumed. Its clock continues.
pub fn halt(group: GroupId) {
    with(|world| world.groups.set_halted(group, true));
}

/// Lets the tasks of a halted group run again.
pub fn resume(group: GroupId) {
    with(|world| world.groups.set_halted(group, false));
}

/// Sets the rate of the group's clock, in thousandths of the world's. Timers that are set keep their time.
pub fn set_rate(group: GroupId, rate: u64) {
    with(|world| {
        let now = world.now;
        world.groups.get_mut(group).set_rate(now, rate);
    });
}

/// Sets the clock of a group, and its rate in thousandths of the world's.
pub fn set_clock(group: GroupId, shown: Duration, rate: u64) {
    with(|world| {
        let now = world.now;
        let shown = u64::try_from(shown.as_nanos()).unwrap_or(u64::MAX);
        world.groups.get_mut(group).set_clock(now, shown, rate);
    });
}

/// The time on the clock of a group.
pub fn shown(group: GroupId) -> Duration {
    Duration::from_nanos(with(|world| world.groups.get(group).shows(world.now)))
}

/// Drops every task of the group at once.
pub fn end(group: GroupId) {
    let is_of_group = |task: &Task| task.group == group;
    // Dropped tasks may start others in the same group.
    for _ in 0..1000 {
        let gone: Vec<Task> = with(|world| {
            let ids: Vec<u64> = world
                .tasks
                .iter()
                .filter(|(_, task)| is_of_group(task))
                .map(|(id, _)| *id)
                .collect();
            ids.iter().filter_map(|id| world.tasks.remove(id)).collect()
        });
        if gone.is_empty() {
            return;
        }
        drop(gone);
    }
}

/// Adds an event to the hash. Events while a simulation is being dropped are left out.
pub fn record(bytes: &[u8]) {
    let _ = try_with(|world| world.hash.take(bytes));
}

/// Records the message of a panicked task.
pub(super) fn record_panic(words: String) {
    with(|world| world.panics.push(words));
}

/// The hash of all events so far.
pub fn hash_here() -> Hash {
    with(|world| world.hash)
}
