//! The console below `/console/`: a page for people, which shows findings, members, usage, keys, watches and leases.
//!
//! Its files are part of the program, and it loads nothing from elsewhere. It reads the member by the JSON gateway and
//! `/metrics`, so a person sees and changes there what its user may. [`state`] adds what neither tells.

use http::header::{CACHE_CONTROL, HeaderName, HeaderValue};
use http::{Method, Response};
use kvorum_consensus::Status;
use kvorum_types::MemberId;
use serde_json::{Value, json};

use super::respond;
use crate::api::grpc::{Context, ReplyBody};
use crate::config::ConsoleAccess;

const PAGE: &str = include_str!("page.html");
const STYLE: &str = include_str!("page.css");
const WORDS: &str = include_str!("words.js");
const SESSION: &str = include_str!("session.js");
const HEALTH: &str = include_str!("health.js");
const USAGE: &str = include_str!("usage.js");
const SCRIPT: &str = include_str!("page.js");

const POLICY: HeaderName = HeaderName::from_static("content-security-policy");
/// The page runs its own scripts and reaches its own member. No other page may show it in a frame.
const OWN_FILES: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
     frame-ancestors 'none'",
);

/// Answers a request for a file of the console. The page itself has the empty name.
pub(super) fn answer(
    context: &Context,
    access: ConsoleAccess,
    method: &Method,
    name: &str,
) -> Response<ReplyBody> {
    if !matches!(*method, Method::GET | Method::HEAD) {
        return respond::method_not_allowed();
    }
    let (kind, text) = match name {
        "" => ("text/html; charset=utf-8", PAGE),
        "page.css" => ("text/css; charset=utf-8", STYLE),
        "words.js" => ("text/javascript; charset=utf-8", WORDS),
        "session.js" => ("text/javascript; charset=utf-8", SESSION),
        "health.js" => ("text/javascript; charset=utf-8", HEALTH),
        "usage.js" => ("text/javascript; charset=utf-8", USAGE),
        "page.js" => ("text/javascript; charset=utf-8", SCRIPT),
        "state" => return respond::json(state(context, access).to_string()),
        _ => return respond::not_found(),
    };
    let mut response = respond::page(kind, text.into());
    let headers = response.headers_mut();
    headers.insert(POLICY, OWN_FILES);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}

/// The members that answer this one, and how many log entries each lacks. A follower knows that of others from their
/// last reports, so under load they seem to lack what has come since.
fn state(context: &Context, access: ConsoleAccess) -> Value {
    let member = &context.member;
    let status = member.status();
    let reachable = member.reachable();
    let members: Vec<Value> = context
        .reader()
        .members()
        .iter()
        .map(|known| {
            let held = member.held_by(known.id);
            json!({
                "id": known.id.0.to_string(),
                "is_reachable": known.id == status.id || reachable.contains(&known.id),
                "behind": behind(&status, known.id, held),
            })
        })
        .collect();
    json!({
        "member": status.id.0.to_string(),
        "leader": status.leader.map(|leader| leader.0.to_string()),
        "may_write": access == ConsoleAccess::Write,
        "members": members,
    })
}

fn behind(status: &Status, id: MemberId, held: Option<u64>) -> Option<u64> {
    if id == status.id {
        return Some(status.committed_index?.saturating_sub(status.applied_index?));
    }
    if status.leader == Some(id) {
        return Some(0);
    }
    let newest = if status.is_leader { status.last_index } else { status.committed_index };
    held.map(|held| newest.unwrap_or(0).saturating_sub(held))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_is_small_and_loads_nothing_from_elsewhere() {
        let files = [PAGE, STYLE, WORDS, SESSION, HEALTH, USAGE, SCRIPT];
        assert!(files.iter().map(|file| file.len()).sum::<usize>() < 200_000);
        for file in files {
            assert!(!file.contains("http:") && !file.contains("https:") && !file.contains("url("));
            assert!(!file.contains("innerHTML"), "users' text must stay text");
        }
    }
}
