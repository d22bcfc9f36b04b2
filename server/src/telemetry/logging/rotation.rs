//! A file of lines that is replaced by a new one when it is large enough.
//!
//! Old files get the time into their names, as etcd's do: `etcd.log` becomes `etcd-2026-01-31T12-30-00.000.log`, and
//! `etcd-2026-01-31T12-30-00.000.log.gz` once it is compressed. They are compressed and deleted on a thread of their
//! own.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use kvorum_disk::{Disk, RealDisk};

use super::writer::LineSink;
use crate::config::Rotation;

/// The time in the name of an old file, to the millisecond.
const TIME_FORMAT: &str = "%Y-%m-%dT%H-%M-%S%.3f";

const COMPRESSED: &str = ".gz";

/// Permissions of a new file that its user's group and others may read, if the umask lets them.
const SHARED: u32 = 0o666;
/// Permissions of a new file for its user alone.
const PRIVATE: u32 = 0o600;

/// A file that lines are appended to.
///
/// - Without a [`Rotation`] it grows for ever.
/// - A line is never split between two files. One that is longer than a file may be gets a file of its own.
/// - After a failed write, the next line begins on a new line.
pub(crate) struct LineFile {
    path: PathBuf,
    file: File,
    /// Size of the file.
    bytes: u64,
    rotation: Option<Rotation>,
    /// Permissions of new files.
    mode: u32,
    /// True after a write that failed, and that may have written a part of its line.
    is_torn: bool,
    /// The thread that compresses and deletes old files.
    cleaner: Option<JoinHandle<()>>,
}

impl LineFile {
    /// Opens the file, and creates it if it is missing. As in etcd, a rotated one gets its directory too.
    pub(crate) fn open(path: &Path, rotation: Option<Rotation>) -> io::Result<LineFile> {
        if let Some(dir) = path.parent().filter(|_| rotation.is_some()) {
            fs::create_dir_all(dir)?;
        }
        LineFile::open_with(path, rotation, SHARED)
    }

    /// Opens the file, and creates it for its user alone if it is missing.
    pub(crate) fn open_private(path: &Path, rotation: Rotation) -> io::Result<LineFile> {
        LineFile::open_with(path, Some(rotation), PRIVATE)
    }

    fn open_with(path: &Path, rotation: Option<Rotation>, mode: u32) -> io::Result<LineFile> {
        let file = open(path, mode)?;
        let bytes = file.metadata()?.len();
        let path = path.to_owned();
        Ok(LineFile { path, file, bytes, rotation, mode, is_torn: false, cleaner: None })
    }

    /// Renames the file and begins a new one.
    fn rotate(&mut self, rotation: &Rotation) -> io::Result<()> {
        let names = OldNames::of(&self.path);
        match RealDisk::new().rename(&self.path, &names.next(rotation.local_time)) {
            // Somebody has moved the file, or an earlier rotation has, and could not create the next one.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            renamed => renamed?,
        }
        self.file = open(&self.path, self.mode)?;
        self.bytes = 0;
        if let Some(cleaner) = self.cleaner.take_if(|cleaner| cleaner.is_finished()) {
            // A panic has been logged, and the next cleaning does what is left.
            let _ = cleaner.join();
        }
        if self.cleaner.is_none() {
            let rotation = rotation.clone();
            let clean = move || names.clean(&rotation);
            self.cleaner = thread::Builder::new().name("kvorum-logs".to_owned()).spawn(clean).ok();
        }
        Ok(())
    }
}

impl LineSink for LineFile {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        let length = line.len() as u64;
        let full = self.rotation.clone().filter(|rotation| {
            self.bytes > 0 && self.bytes.saturating_add(length) > rotation.bytes_max
        });
        if let Some(rotation) = full {
            self.rotate(&rotation)?;
        }
        if self.is_torn {
            self.file.write_all(b"\n")?;
            self.is_torn = false;
        }
        let written = self.file.write_all(line);
        self.is_torn = written.is_err();
        self.bytes += length;
        written
    }
}

fn open(path: &Path, mode: u32) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(mode).open(path)
}

/// The names of a file's predecessors.
struct OldNames {
    dir: PathBuf,
    /// The name before the time: `etcd-`.
    prefix: String,
    /// The name after the time: `.log`.
    suffix: String,
}

impl OldNames {
    fn of(path: &Path) -> OldNames {
        let text = |part: Option<&std::ffi::OsStr>| {
            part.map(|part| part.to_string_lossy().into_owned()).unwrap_or_default()
        };
        let suffix = match text(path.extension()) {
            extension if extension.is_empty() => extension,
            extension => format!(".{extension}"),
        };
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
        OldNames {
            dir: dir.unwrap_or(Path::new(".")).to_owned(),
            prefix: format!("{}-", text(path.file_stem())),
            suffix,
        }
    }

    /// A name with the present time that no file has.
    fn next(&self, local_time: bool) -> PathBuf {
        loop {
            let time = wall_clock(local_time).strftime(TIME_FORMAT);
            let path = self.dir.join(format!("{}{time}{}", self.prefix, self.suffix));
            let compressed = path.with_added_extension("gz");
            if !path.exists() && !compressed.exists() {
                return path;
            }
            thread::sleep(Duration::from_millis(1));
        }
    }

    /// The old files with their times, newest first.
    fn list(&self) -> io::Result<Vec<(DateTime, PathBuf)>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            let name = path.file_name().map(|name| name.to_string_lossy().into_owned());
            let name = name.unwrap_or_default();
            let time = name.strip_suffix(COMPRESSED).unwrap_or(&name);
            let time = time.strip_prefix(&self.prefix);
            let time = time.and_then(|time| time.strip_suffix(self.suffix.as_str()));
            let time = time.and_then(|time| DateTime::strptime(TIME_FORMAT, time).ok());
            found.extend(time.map(|time| (time, path)));
        }
        found.sort();
        found.reverse();
        Ok(found)
    }

    /// Deletes files that are too many or too old, and compresses the others. What fails is tried again after the next
    /// rotation.
    fn clean(&self, rotation: &Rotation) {
        let Ok(files) = self.list() else { return };
        let now = wall_clock(rotation.local_time);
        for (index, (time, path)) in files.into_iter().enumerate() {
            let age = Duration::try_from(now.duration_since(time)).unwrap_or_default();
            let is_over = rotation.backups_max.is_some_and(|most| index >= most)
                || rotation.age_max.is_some_and(|most| age > most);
            let is_compressed = path.to_string_lossy().ends_with(COMPRESSED);
            if is_over {
                let _ = fs::remove_file(&path);
            } else if rotation.compress && !is_compressed {
                let _ = compress(&path);
            }
        }
    }
}

/// The present date and time, in the local zone or in UTC.
fn wall_clock(is_local: bool) -> DateTime {
    let zone = if is_local { TimeZone::system() } else { TimeZone::UTC };
    zone.to_datetime(Timestamp::now())
}

/// Replaces a file by a compressed one. A crash leaves the file, and at worst an incomplete copy beside it.
fn compress(path: &Path) -> io::Result<()> {
    let unfinished = path.with_added_extension("tmp");
    let mut file = File::open(path)?;
    let mode = file.metadata()?.permissions().mode();
    let compressed =
        OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&unfinished)?;
    let mut encoder = GzEncoder::new(compressed, Compression::default());
    let copied = io::copy(&mut file, &mut encoder).and_then(|_| encoder.finish());
    if let Err(error) = copied {
        let _ = fs::remove_file(&unfinished);
        return Err(error);
    }
    RealDisk::new().rename(&unfinished, &path.with_added_extension("gz"))?;
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use flate2::read::GzDecoder;

    use super::*;

    /// Writes lines of ten bytes, and returns the contents of all files, oldest first.
    fn write(rotation: Option<Rotation>, lines: std::ops::Range<usize>) -> Vec<String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.log");
        fs::write(&path, "old      \n").unwrap();
        let mut file = LineFile::open(&path, rotation).unwrap();
        for number in lines {
            file.write_line(format!("{number:<9}\n").as_bytes()).unwrap();
            if let Some(cleaner) = file.cleaner.take() {
                cleaner.join().unwrap();
            }
        }
        let old = OldNames::of(&path).list().unwrap().into_iter().rev().map(|(_, path)| path);
        old.chain([path]).map(|path| content(&path)).collect()
    }

    fn content(path: &Path) -> String {
        let bytes = fs::read(path).unwrap();
        let mut text = String::new();
        if path.to_string_lossy().ends_with(COMPRESSED) {
            GzDecoder::new(&bytes[..]).read_to_string(&mut text).unwrap();
        } else {
            text = String::from_utf8(bytes).unwrap();
        }
        text.replace([' ', '\n'], "|")
    }

    fn of(bytes_max: u64) -> Rotation {
        Rotation { bytes_max, ..Rotation::default() }
    }

    #[test]
    fn a_file_without_rotation_only_grows() {
        assert_eq!(write(None, 0..3).len(), 1);
    }

    #[test]
    fn full_files_are_renamed_and_no_line_is_lost() {
        let files = write(Some(of(20)), 1..6);
        let starts = |file: &String| file.split('|').filter(|word| !word.is_empty()).count();
        assert_eq!(files.iter().map(starts).collect::<Vec<_>>(), [2, 2, 2]);
        assert!(files[0].starts_with("old") && files[2].contains('5'), "{files:?}");
        // Lines that are too long for any file get one each.
        assert_eq!(write(Some(of(5)), 1..4).len(), 4);
    }

    #[test]
    fn a_rotated_file_gets_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/logs/a.log");
        assert!(LineFile::open(&path, None).is_err());
        LineFile::open(&path, Some(of(20))).unwrap().write_line(b"a\n").unwrap();
        assert_eq!(content(&path), "a|");
    }

    #[test]
    fn a_file_that_was_taken_away_is_begun_again_when_it_would_be_full() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.log");
        let mut file = LineFile::open(&path, Some(of(10))).unwrap();
        file.write_line(b"1        \n").unwrap();
        fs::remove_file(&path).unwrap();
        file.write_line(b"2        \n").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"2        \n");
    }

    #[test]
    fn private_files_are_for_their_user_alone_also_once_they_are_compressed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.log");
        let rotation = Rotation { compress: true, ..of(10) };
        let mut file = LineFile::open_private(&path, rotation).unwrap();
        for _ in 0..3 {
            file.write_line(b"123456789\n").unwrap();
            if let Some(cleaner) = file.cleaner.take() {
                cleaner.join().unwrap();
            }
        }
        let files: Vec<_> = fs::read_dir(dir.path()).unwrap().map(Result::unwrap).collect();
        assert_eq!(files.len(), 3);
        for file in files {
            let mode = file.metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, PRIVATE, "{:?}", file.path());
        }
    }

    #[test]
    fn old_files_are_compressed_and_the_oldest_are_deleted() {
        for local_time in [false, true] {
            let rotation = Rotation { backups_max: Some(2), compress: true, local_time, ..of(10) };
            let files = write(Some(rotation), 1..7);
            let first: Vec<&str> =
                files.iter().map(|file| file.split('|').next().unwrap()).collect();
            assert_eq!(first, ["4", "5", "6"]);
        }
        let rotation = Rotation { age_max: Some(Duration::ZERO), ..of(10) };
        assert_eq!(write(Some(rotation), 1..4).len(), 1);
    }

    #[test]
    fn the_time_stands_between_name_and_ending() {
        let shown = |path: &str| {
            let names = OldNames::of(Path::new(path));
            (names.dir.display().to_string(), names.prefix, names.suffix)
        };
        let wanted = |dir: &str, prefix: &str, suffix: &str| {
            (dir.to_owned(), prefix.to_owned(), suffix.to_owned())
        };
        assert_eq!(shown("/var/log/etcd.log"), wanted("/var/log", "etcd-", ".log"));
        assert_eq!(shown("log"), wanted(".", "log-", ""));
    }
}
