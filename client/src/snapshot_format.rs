//! The two formats of a backup, and how the first bytes tell them apart.

/// The magic number at the beginning of kvorum's format.
pub(crate) const MAGIC: [u8; 8] = *b"kvorumck";
/// The magic number of a database of etcd, and its place.
pub(crate) const ETCD_MAGIC: [u8; 4] = 0xED0C_DAED_u32.to_le_bytes();
pub(crate) const ETCD_MAGIC_OFFSET: usize = 16;
/// Length of the beginning of a backup that shows its format.
pub(crate) const BEGINNING_BYTES: usize = ETCD_MAGIC_OFFSET + ETCD_MAGIC.len();

/// Format of a backup.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum SnapshotFormat {
    /// That of kvorum, which also has quotas and the times of changes, and can be continued by increments.
    #[default]
    Kvorum,
    /// That of etcd, which `etcdutl snapshot restore` takes.
    Etcd,
}

impl SnapshotFormat {
    pub(crate) fn name(self) -> &'static str {
        match self {
            SnapshotFormat::Kvorum => "kvorum",
            SnapshotFormat::Etcd => "etcd",
        }
    }
}

/// The format of a backup that begins with these bytes.
pub(crate) fn format_of(beginning: &[u8]) -> Option<SnapshotFormat> {
    if beginning.starts_with(&MAGIC) {
        return Some(SnapshotFormat::Kvorum);
    }
    let is_etcds = beginning.get(ETCD_MAGIC_OFFSET..BEGINNING_BYTES) == Some(&ETCD_MAGIC);
    is_etcds.then_some(SnapshotFormat::Etcd)
}
