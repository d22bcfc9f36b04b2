//! `kvorum wal dump|verify`: reads the write-ahead log of a stopped member.

use std::fmt::{self, Display};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Subcommand;
use kvorum_disk::RealDisk;
use kvorum_wal::OpenError;
use kvorum_wal::inspect::{self, Summary};

/// Print or verify the write-ahead log of a stopped member
#[derive(Debug, Subcommand)]
pub(super) enum Wal {
    /// Print every record
    Dump {
        /// The member's data directory, or the directory of its log
        dir: PathBuf,
    },
    /// Check every record, and print a summary
    Verify {
        /// The member's data directory, or the directory of its log
        dir: PathBuf,
    },
}

impl Wal {
    /// Reads the log. Prints its records or a summary to standard output, and errors to standard error.
    pub(super) fn run(&self) -> ExitCode {
        let mut out = io::BufWriter::new(io::stdout().lock());
        let read = read(self, &mut out);
        // Records before the corruption are useful too. A write error means that the reader has closed the pipe, which is fine.
        let _ = out.flush();
        match read {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                errln!("kvorum wal: {error}");
                ExitCode::FAILURE
            }
        }
    }
}

/// The directory of the log: the named one, or the one inside it if that is the data directory of a member.
fn log_dir(named: &Path) -> PathBuf {
    let inside = named.join("member").join("wal");
    if inside.is_dir() { inside } else { named.to_owned() }
}

fn read(command: &Wal, out: &mut impl Write) -> Result<(), OpenError> {
    let disk = RealDisk::new();
    match command {
        Wal::Dump { dir } => {
            inspect::dump(&disk, &log_dir(dir), &mut |formatted| {
                let _ = writeln!(out, "{formatted}");
            })?;
        }
        Wal::Verify { dir } => {
            let summary = inspect::verify(&disk, &log_dir(dir))?;
            let _ = write!(out, "{}", LogSummary(&summary));
        }
    }
    Ok(())
}

/// Summary of a valid log, one fact a line.
struct LogSummary<'a>(&'a Summary);

impl Display for LogSummary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LogSummary(summary) = self;
        let identity = &summary.identity;
        let (first, last) = summary.segments;
        writeln!(f, "cluster      {}", identity.cluster)?;
        writeln!(f, "member       {}", identity.member)?;
        writeln!(f, "incarnation  {}", identity.incarnation.0)?;
        writeln!(f, "segments     {first} to {last}")?;
        writeln!(f, "records      {} in {} bytes", summary.records, summary.bytes)?;
        writeln!(f, "entries      {}", summary.entries)?;
        writeln!(f, "vote         {}", OrNone(summary.vote.as_ref()))?;
        writeln!(f, "committed    {}", OrNone(summary.committed.as_ref()))?;
        writeln!(f, "purged       {}", OrNone(summary.purged.as_ref()))?;
        writeln!(f, "last         {}", OrNone(summary.last.as_ref()))?;
        match &summary.torn {
            Some(torn) => writeln!(
                f,
                "torn         {} bytes at offset {} of segment {}: never acknowledged, cut at the next start",
                torn.bytes, torn.offset, torn.segment
            ),
            None => writeln!(f, "torn         no"),
        }
    }
}

struct OrNone<'a, T>(Option<&'a T>);

impl<T: Display> Display for OrNone<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(value) => value.fmt(f),
            None => f.write_str("none"),
        }
    }
}
