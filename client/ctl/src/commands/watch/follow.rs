//! Prints a watch, and runs a command for each of its events.

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Stdio};

use kvorum_client::api::etcdserverpb::{ResponseHeader, WatchResponse};
use kvorum_client::api::mvccpb::Event;
use kvorum_client::{Error, UpdateKind, Watch, WatchUpdate};

use crate::commands::child::{how, why_not};
use crate::failure::{ERROR, Failure, Result};
use crate::go::quote::quoted;
use crate::output::{Printer, terminal};

/// Prints all updates of a watch until it ends, and runs `command` for each event, unless `command` is empty.
pub async fn follow(mut watch: Watch, printer: Printer, command: &[OsString]) -> Result {
    // Without a command, printing is all that a watch does, so it ends at a closed pipe.
    let mut out: Box<dyn Write + Send> = match command.is_empty() {
        true => Box::new(terminal::stream()),
        false => Box::new(terminal::standard()),
    };
    while let Some(item) = watch.next().await {
        let update = match item {
            Ok(update) => update,
            Err(error) => {
                print_end(&mut out, printer, &error, watch.header())?;
                break;
            }
        };
        let header = update.header;
        let events = print(&mut out, printer, update)?;
        for event in events.iter().filter(|_| !command.is_empty()) {
            run(command, header, event).await?;
        }
    }
    Ok(())
}

/// Prints an update, and returns its events.
fn print(out: &mut dyn Write, printer: Printer, update: WatchUpdate) -> Result<Vec<Event>> {
    let revision = update.header.revision;
    let mut text = Vec::new();
    match update.kind {
        UpdateKind::Changes if update.is_progress() => {
            writeln!(text, "progress notify: {revision}")?;
        }
        UpdateKind::StateBegins => writeln!(text, "state begins: {revision}")?,
        UpdateKind::StateComplete => writeln!(text, "state complete: {revision}")?,
        _ => {}
    }
    let answer =
        WatchResponse { header: Some(update.header), events: update.events, ..Default::default() };
    printer.watch(&mut text, &answer)?;
    write(out, &text)?;
    Ok(answer.events)
}

/// Prints the reason why a watch has ended.
fn print_end(
    out: &mut dyn Write,
    printer: Printer,
    error: &Error,
    header: ResponseHeader,
) -> Result {
    errln!("watch was canceled ({error})");
    let mut answer = WatchResponse { canceled: true, ..Default::default() };
    if let Error::Compacted { compact_revision } = error {
        answer.header = Some(header);
        answer.compact_revision = *compact_revision;
    }
    let mut text = Vec::new();
    printer.watch(&mut text, &answer)?;
    write(out, &text)
}

fn write(out: &mut dyn Write, text: &[u8]) -> Result {
    out.write_all(text)?;
    Ok(out.flush()?)
}

/// Runs the command for one event and waits for it. If the command fails, the program ends.
async fn run(command: &[OsString], header: ResponseHeader, event: &Event) -> Result {
    let Some((program, arguments)) = command.split_first() else { return Ok(()) };
    let kv = event.kv.clone().unwrap_or_default();
    let mut child = Command::new(program);
    child
        .args(arguments)
        .env("ETCD_WATCH_REVISION", header.revision.to_string())
        .env("ETCD_WATCH_EVENT_TYPE", format!("{:?}", event.r#type().as_str_name()))
        .env("ETCD_WATCH_KEY", quoted(&kv.key))
        .env("ETCD_WATCH_VALUE", quoted(&kv.value))
        .stdin(Stdio::null());
    // Run the command on another thread, since this one must keep the connections alive.
    let ended = tokio::task::spawn_blocking(move || child.status()).await;
    let reason = match ended.map_err(std::io::Error::other).and_then(|ended| ended) {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => how(status),
        Err(error) => why_not(program, &error),
    };
    let words: Vec<String> = command.iter().map(|word| quoted(word.as_bytes())).collect();
    errln!("command [{}] error ({reason})", words.join(" "));
    Err(Failure::silent(ERROR))
}
