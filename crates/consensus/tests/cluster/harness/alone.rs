//! A single member, on a disk that the test provides.

use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;

use kvorum_consensus::{Clock, InitialMember, Settings, Start, Worker, Workers};
use kvorum_disk::Disk;
use kvorum_pool::BufferPool;
use kvorum_types::{ClusterId, MemberId};

use super::{Network, TestMember, eventually};

pub struct Alone {
    pub member: TestMember,
    threads: Vec<(&'static str, JoinHandle<()>)>,
}

impl Alone {
    pub async fn start(
        disk: impl Disk + 'static,
        clock: Option<Clock>,
        mvcc: kvorum_mvcc::Options,
    ) -> Alone {
        let (id, network) = (MemberId(1), Network::default());
        let name = "m1".to_owned();
        let initial = InitialMember { id, name, peer_urls: vec!["http://m1:2380".to_owned()] };
        let start = Start {
            settings: Settings::new(id, ClusterId(0xc1), vec![initial]),
            disk: Arc::new(disk),
            data_dir: PathBuf::from("/data/member"),
            wal_dir: PathBuf::from("/data/member/wal"),
            mvcc,
            wal: kvorum_wal::Options::default(),
            transport: network.endpoint(id),
            pool: BufferPool::new(8 << 20),
            clock,
        };
        let (member, Workers { all }) = TestMember::start(start).await.expect("it starts");
        let run = |worker: Worker| (worker.name, std::thread::spawn(move || worker.run()));
        let threads = all.into_iter().map(run).collect();
        let alone = Alone { member, threads };
        eventually("a leader", || alone.member.status().is_leader).await;
        alone
    }

    /// Waits until the threads of all workers but `name` have ended.
    pub async fn ends_but_for(&self, name: &str) {
        eventually("the end of the other workers", || {
            self.threads.iter().all(|(worker, thread)| *worker == name || thread.is_finished())
        })
        .await;
    }

    pub fn join(self) {
        for (_, thread) in self.threads {
            thread.join().expect("a worker's thread does not panic");
        }
    }
}
