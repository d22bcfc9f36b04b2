//! `watch`: prints changes as they happen.
//!
//! | file | purpose |
//! |---|---|
//! | `arguments` | key, range and options, from the command line, a line of input, or the environment |
//! | `follow` | prints one watch until it ends |
//! | `interactive` | several watches, each started by a line of input |

mod arguments;
mod follow;
mod interactive;

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Command, value_parser};

use crate::failure::{Failure, INTERRUPTED, Result};
use crate::flags::{self, Flags};
use crate::session::Session;
use arguments::{Asked, Environment};
use follow::follow;

pub fn command() -> Command {
    flags::command("watch", "Watches events stream on keys or prefixes")
        .long_about(
            "Prints the changes of a key or a range of keys as they happen, until it is stopped.\n\n\
             A command after two dashes is run for each change, with ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE, \
             ETCD_WATCH_KEY and ETCD_WATCH_VALUE in its environment.\n\
             ETCDCTL_WATCH_KEY and ETCDCTL_WATCH_RANGE_END can replace the key and the range's end.\n\n\
             With --interactive, lines from standard input are read: `watch [options] <key> [range_end] [-- command]` \
             starts another watch, `progress` requests the progress of all watches.\n\n\
             If the connection or the member is lost, the watch resumes at the next endpoint from where it stopped.",
        )
        .override_usage(
            "kvorumctl watch [OPTIONS] <key> [range_end] [-- command [argument]...]\n       \
             kvorumctl watch [OPTIONS] --interactive",
        )
        .arg(
            Arg::new("command")
                .value_name("COMMAND")
                .help("command to run for each change")
                .last(true)
                .num_args(1..)
                .value_parser(value_parser!(OsString)),
        )
        .arg(flags::switch("interactive", "read watch commands from standard input").short('i'))
        .arg(flags::switch("prefix", "watch the keys that begin with the key"))
        .arg(flags::switch("prev-kv", "print the key's previous value"))
        .arg(flags::switch("progress-notify", "print progress notifications"))
        .arg(flags::integer("rev", "start with this revision, 0 for the next change [default: 0]"))
        .arg(flags::switch("with-state", "start with the current keys (kvorum's servers only)"))
}

pub async fn run(matches: &ArgMatches) -> Result {
    let environment = Environment::read(|name| std::env::var_os(name))?;
    if matches.is_on("interactive") {
        let session = Session::open(matches).await?;
        return interactive::run(&session, &environment).await;
    }
    let words: Vec<OsString> = std::env::args_os().collect();
    let asked = Asked::read(matches, &words, &environment)?.checked()?;
    let session = Session::open(matches).await?;
    let watch = session.client.requiring_leader().watch(asked.key, asked.options);
    follow(watch, session.printer, &asked.command).await?;
    Err(Failure::new(INTERRUPTED, "watch is canceled by the server"))
}
