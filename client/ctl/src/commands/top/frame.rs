//! One frame as plain text, and the terminal on which each frame replaces the previous one.

use std::fmt::Write;
use std::io;

use console::{Term, truncate_str};
use kvorum_client::metrics::Page;
use kvorum_types::format_size;

use super::changes::Changes;
use super::sample::{Answers, Sample};
use super::stats::{Busy, Stats, addresses, clients, methods};
use crate::go::quote::quoted;
use crate::output::grid::{self, text};

/// Rows of the lists of prefixes, calls and clients.
pub const ROWS_MAX: usize = 10;
/// Columns of a name or a prefix. The end of longer ones is left out.
const NAME_COLUMNS_MAX: usize = 48;

const MEMBERS: [&str; 15] = [
    "MEMBER", "ROLE", "VERSION", "CALLS/S", "PUTS/S", "READS/S", "MEDIAN", "P99", "SYNC P99",
    "CPU", "MEMORY", "DB SIZE", "IN USE", "WATCHERS", "BEHIND",
];

/// Moves the cursor to the upper left corner.
const HOME: &str = "\x1b[H";
/// Clears the rest of a line, and of the screen.
const CLEAR_LINE: &str = "\x1b[K";
const CLEAR_REST: &str = "\x1b[J";

/// Renders a frame: members, then the busiest prefixes, calls and clients, with rates since `before`.
pub fn render(before: Option<&Sample>, now: &Sample, changes: Option<&Changes>) -> String {
    let mut frame = summary(now);
    frame.extend(backups(now).map(|state| format!("\nbackups: {state}")));
    frame.push_str("\n\n");
    let rows = now.answers.iter().map(|answers| {
        let before = before.and_then(|before| before.of(&answers.endpoint));
        member(now, answers, &Stats::of(before, answers))
    });
    frame.push_str(&grid(&MEMBERS, 3, &rows.collect::<Vec<_>>()));
    for answers in &now.answers {
        let name = text(&answers.endpoint);
        for error in answers.errors() {
            writeln!(frame, "{name}: {}", text(error)).expect("a String takes it");
        }
    }
    if let Some(changes) = changes {
        frame.push('\n');
        frame.push_str(&prefixes(changes));
    }
    if let Some(before) = before {
        let lists = [
            ("CALL", methods(before, now)),
            ("CLIENT", addresses(before, now)),
            ("CLIENTS OF API", clients(before, now)),
        ];
        for (title, list) in lists.iter().filter(|(_, list)| !list.is_empty()) {
            frame.push('\n');
            frame.push_str(&busy(title, list));
        }
    }
    frame
}

/// Number of members, leader, term and revision, as far as they are known.
fn summary(sample: &Sample) -> String {
    let mut parts = Vec::new();
    match sample.names.len() {
        0 => {}
        1 => parts.push("1 member".to_owned()),
        count => parts.push(format!("{count} members")),
    }
    // The member with the newest term knows best.
    let newest = sample.statuses().max_by_key(|status| (status.raft_term, status.leader));
    if let Some(status) = newest {
        parts.push(match status.leader {
            0 => "no leader".to_owned(),
            leader => format!("leader {}", name_of(sample, leader)),
        });
        parts.push(format!("term {}", status.raft_term));
    }
    let revisions = sample.statuses().filter_map(|status| status.header.as_ref());
    parts
        .extend(revisions.map(|header| header.revision).max().map(|one| format!("revision {one}")));
    if parts.is_empty() { "no member answers".to_owned() } else { parts.join(", ") }
}

/// The state of the backups in a location. None if no member has one.
pub fn backups(sample: &Sample) -> Option<String> {
    const NO_UPLOADER: &str = "none of these endpoints uploads";
    let pages = || sample.answers.iter().filter_map(|answers| answers.page.as_ref());
    let with = |name| pages().find(|page| page.sum(name, &[]) == Some(1.0));
    with("kvorum_backup_configured")?;
    let uploader = with("kvorum_backup_uploader");
    let restorable = |page: &Page| page.sum("kvorum_backup_restorable_revision", &[]);
    // A member that has not heard from the uploader yet has no stats.
    let informed = || {
        pages().find(|page| {
            page.sum("kvorum_backup_configured", &[]) == Some(1.0) && restorable(page).is_some()
        })
    };
    let Some(page) = uploader.or_else(informed) else { return Some(NO_UPLOADER.to_owned()) };
    let [saved, age, failures] = ["saved_revision", "age_seconds", "failures_total"]
        .map(|name| page.sum(&format!("kvorum_backup_{name}"), &[]).unwrap_or(0.0));
    let revision = restorable(page).unwrap_or(saved);
    let state = if revision > 0.0 {
        format!("revision {revision} saved {age} s ago")
    } else {
        format!("nothing saved for {age} s")
    };
    Some(match uploader {
        None => format!("{state}; {NO_UPLOADER}"),
        Some(_) if failures > 0.0 => format!("{state}; {failures} failures, see the leader's log"),
        Some(_) => state,
    })
}

/// The name of a member, or its id if it has none.
fn name_of(sample: &Sample, id: u64) -> String {
    let name = sample.names.get(&id).filter(|name| !name.is_empty());
    name.map_or_else(|| format!("{id:x}"), |name| text(name))
}

fn member(sample: &Sample, answers: &Answers, stats: &Stats) -> Vec<Option<String>> {
    let status = answers.status.as_ref().ok();
    let bytes =
        |count: Option<i64>| count.and_then(|count| u64::try_from(count).ok()).map(format_size);
    let [median, highest] = stats.latency.map(|latency| latency.map(time));
    vec![
        Some(answers.member_id().map_or_else(|| text(&answers.endpoint), |id| name_of(sample, id))),
        Some(answers.role().to_owned()),
        match &answers.kvorum_version {
            Some(version) => Some(format!("kvorum {}", text(version))),
            None => status.map(|status| text(&status.version)),
        },
        stats.calls.map(rate),
        stats.puts.map(rate),
        stats.reads.map(rate),
        median,
        highest,
        stats.sync.map(time),
        stats.processors.map(|count| format!("{:.0}%", count * 100.0)),
        bytes(stats.resident_bytes.map(|count| count as i64)),
        bytes(status.map(|status| status.db_size)),
        bytes(status.map(|status| status.db_size_in_use)),
        stats.watchers.map(|count| format!("{count:.0}")),
        status.map(|status| sample.entries_behind(status).to_string()),
    ]
}

fn prefixes(changes: &Changes) -> String {
    let mut list = String::new();
    let seconds = changes.time.as_secs_f64();
    if seconds > 0.0 {
        let rows = changes.busiest(ROWS_MAX).into_iter().map(|(prefix, count)| {
            let per_second = |count: u64| count as f64 / seconds;
            vec![
                Some(quoted(prefix)),
                Some(rate(per_second(count.puts))),
                Some(rate(per_second(count.deletes))),
                Some(format_size(per_second(count.bytes) as u64)),
            ]
        });
        let titles = ["PREFIX", "PUTS/S", "DELETES/S", "BYTES/S"];
        list = grid(&titles, 1, &rows.collect::<Vec<_>>());
    }
    if let Some(error) = &changes.error {
        writeln!(list, "cannot watch the keys: {}", text(&error.to_string()))
            .expect("a String takes it");
    }
    list
}

fn busy(title: &str, list: &[Busy]) -> String {
    let rows = list.iter().take(ROWS_MAX).map(|one| {
        vec![Some(text(&one.name)), Some(rate(one.per_second)), one.failed_per_second.map(rate)]
    });
    grid(&[title, "CALLS/S", "FAILED/S"], 1, &rows.collect::<Vec<_>>())
}

fn grid(titles: &[&str], left_count: usize, rows: &[Vec<Option<String>>]) -> String {
    grid::grid(titles, left_count, rows, NAME_COLUMNS_MAX)
}

fn rate(per_second: f64) -> String {
    if per_second < 99.95 { format!("{per_second:.1}") } else { format!("{per_second:.0}") }
}

fn time(seconds: f64) -> String {
    if seconds < 1.0 { format!("{:.1}ms", seconds * 1000.0) } else { format!("{seconds:.1}s") }
}

/// The terminal at standard output. Its cursor is hidden until this is dropped.
pub struct Screen(Term);

impl Screen {
    /// Clears the terminal.
    pub fn open() -> io::Result<Screen> {
        let terminal = Term::stdout();
        terminal.hide_cursor()?;
        let screen = Screen(terminal);
        screen.0.clear_screen()?;
        Ok(screen)
    }

    /// Draws a frame over the last one, in one write so that it does not flicker.
    pub fn draw(&self, frame: &str) -> io::Result<()> {
        let (height, width) = self.0.size();
        self.0.write_str(&fitted(frame, height.into(), width.into()))
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // The terminal may be gone, and then there is no cursor to show.
        let _ = self.0.show_cursor();
    }
}

/// Cuts a frame to the size of the terminal, whose last line stays free for the cursor.
fn fitted(frame: &str, height: usize, width: usize) -> String {
    let lines = frame.lines().take(height.saturating_sub(1));
    let lines = lines.map(|line| format!("{}{CLEAR_LINE}\r\n", truncate_str(line, width, "")));
    format!("{HOME}{}{CLEAR_REST}", lines.collect::<String>())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use kvorum_client::Error;
    use kvorum_client::api::etcdserverpb::{ResponseHeader, StatusResponse};

    use super::super::changes::Count;
    use super::*;

    fn answers(endpoint: &str, id: u64, leader: u64, applied: u64) -> Answers {
        let header = ResponseHeader { member_id: id, revision: 40, ..Default::default() };
        let status = StatusResponse {
            header: Some(header),
            version: "3.7.0".into(),
            leader,
            raft_term: 3,
            raft_applied_index: applied,
            db_size: 20_000,
            db_size_in_use: 10_000,
            ..Default::default()
        };
        let (endpoint, at) = (endpoint.into(), Instant::now());
        Answers { endpoint, status: Ok(status), kvorum_version: None, page: None, at }
    }

    #[test]
    fn members_are_printed_without_the_stats_that_no_server_gives() {
        let mut last = answers("c:1", 3, 1, 5);
        last.status = Err("connection refused".into());
        let names = [(1, "one"), (2, "two"), (3, "three")].map(|(id, name)| (id, name.to_owned()));
        let answers = vec![answers("a:1", 1, 1, 9), answers("b:1", 2, 1, 7), last];
        let sample = Sample { names: names.into(), answers };
        let expected = "\
3 members, leader one, term 3, revision 40

MEMBER  ROLE       VERSION  DB SIZE  IN USE  BEHIND
one     leader     3.7.0      20 kB   10 kB       0
two     follower   3.7.0      20 kB   10 kB       2
c:1     no answer  -              -       -       -
c:1: connection refused
";
        assert_eq!(render(None, &sample, None), expected);
    }

    #[test]
    fn names_and_keys_are_text_whatever_their_bytes() {
        let key = b"\x1b]0;owned\x07\x00\xe2\x82/".to_vec();
        let by_prefix = [(key, Count { puts: 4, deletes: 1, bytes: 2_000 })].into();
        let error = Some(Error::DeadlineExceeded);
        let changes = Changes { by_prefix, time: Duration::from_secs(2), error };
        let mut one = answers("a:1", 1, 1, 9);
        one.page = Some(Page::parse("etcd_debugging_mvcc_watcher_total 3\n"));
        let names = [(1, "\x1b[2Jone\u{202e}\n".to_owned())].into();
        let frame = render(None, &Sample { names, answers: vec![one] }, Some(&changes));
        assert!(frame.chars().all(|c| c == '\n' || !c.is_control()), "{frame:?}");
        assert!(frame.contains("leader \\x1b[2Jone\\u202e\\n, term 3"), "{frame}");
        let expected = "\
PREFIX                                    PUTS/S  DELETES/S  BYTES/S
\"\\x1b]0;owned\\a\\x00\\xe2\\x82/\"     2.0        0.5   1.0 kB
cannot watch the keys: context deadline exceeded
";
        let formatted = frame.split("\n\n").last().unwrap_or_default();
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(words(formatted), words(expected), "{frame}");
    }

    #[test]
    fn backups_are_those_of_the_uploader_or_else_of_any_member() {
        let state = |members: &[&str]| {
            let answers = members.iter().map(|gauges| {
                let lines = gauges.split(", ").map(|gauge| format!("kvorum_backup_{gauge}\n"));
                let page = Page::parse(&lines.collect::<String>());
                Answers { page: Some(page), ..answers("a:1", 1, 1, 9) }
            });
            backups(&Sample { names: [].into(), answers: answers.collect() })
        };
        let follower = "configured 1, uploader 0, restorable_revision 7, age_seconds 4";
        let leader =
            "configured 1, uploader 1, restorable_revision 8, saved_revision 9, age_seconds 1";
        assert_eq!(state(&[follower, leader]).unwrap(), "revision 8 saved 1 s ago");
        let expected = "revision 7 saved 4 s ago; none of these endpoints uploads";
        assert_eq!(state(&[follower]).unwrap(), expected);
        let old_follower = "configured 1, uploader 0, saved_revision 0, age_seconds 0";
        let old_leader = "configured 1, uploader 1, saved_revision 9, age_seconds 1";
        assert_eq!(state(&[old_follower, old_leader]).unwrap(), "revision 9 saved 1 s ago");
        assert_eq!(state(&[old_follower]).unwrap(), "none of these endpoints uploads");
        assert_eq!(state(&["configured 0, restorable_revision 0"]), None);
    }

    #[test]
    fn long_names_are_cut() {
        let row = vec![Some("k".repeat(90)), None];
        let found = grid(&["KEY", "EMPTY"], 1, &[row]);
        assert_eq!(found, format!("KEY\n{}...\n", "k".repeat(NAME_COLUMNS_MAX - 3)));
    }

    #[test]
    fn a_frame_never_makes_the_terminal_scroll() {
        let frame = "one line\ntwo\nthree\nfour\n";
        assert_eq!(fitted(frame, 3, 5), "\x1b[Hone l\x1b[K\r\ntwo\x1b[K\r\n\x1b[J");
        assert_eq!(fitted(frame, 0, 0), "\x1b[H\x1b[J");
    }
}
