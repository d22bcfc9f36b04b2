//! Output of the usage by folder, and of quotas.

use std::io::Write;

use jiff::tz::TimeZone;
use kvorum_client::admin::{
    ListQuotasResponse, MeasureResponse, NamedUsage, QuotaUsage, Usage, UserLeases,
};
use kvorum_client::times;
use kvorum_types::format_size;
use prost::Message;

use super::grid::{grid, text};
use super::printer::{Format, Printer};
use super::{json, simple};
use crate::failure::Result;
use crate::go::json::{Object, array, string};
use crate::go::quote::quoted;

/// Columns of a key or a prefix. The end of longer ones is left out; JSON has all of it.
const NAME_COLUMNS_MAX: usize = 120;

impl Printer {
    /// Prints the largest folders and keys, and the leases. An etcd reports nothing about history.
    pub fn usage(
        &self,
        out: &mut dyn Write,
        answer: &MeasureResponse,
        leases: &[UserLeases],
        has_history: bool,
    ) -> Result {
        match self.format {
            Format::Simple | Format::Table => {
                write!(out, "{}{}", self.usage_text(answer, has_history), leases_text(leases))?
            }
            Format::Json => {
                let named = |named: &NamedUsage| {
                    let object =
                        with_usage(with_name("name", &named.name), named.usage, has_history);
                    let earlier = named.earlier.map(|it| with_usage(Object::new(), Some(it), true));
                    object.object("earlier", earlier).finish()
                };
                let object = Object::new()
                    .number("revision", answer.revision)
                    .number("earlier_unix_seconds", answer.earlier_unix_seconds)
                    .always("total", named(&answer.total.clone().unwrap_or_default()))
                    .always("folder_count", answer.folder_count)
                    .always("folders", array(answer.folders.iter().map(named)));
                let object = object.always("keys", array(answer.keys.iter().map(named)));
                json::line(out, object.list("leases", leases.iter().map(leases_object)))?;
            }
            Format::Protobuf => out.write_all(&answer.encode_to_vec())?,
            Format::Fields => return Err(self.unsupported()),
        }
        Ok(())
    }

    /// Prints quotas with their usage.
    pub fn quotas(&self, out: &mut dyn Write, quotas: Vec<QuotaUsage>) -> Result {
        match self.format {
            Format::Simple | Format::Table => {
                let rows: Vec<_> = quotas.iter().map(|quota| self.quota_row(quota)).collect();
                write!(
                    out,
                    "{}",
                    grid(&["PREFIX", "KEYS", "LIVE", "HISTORY"], 1, &rows, NAME_COLUMNS_MAX)
                )?;
            }
            Format::Json => json::line(
                out,
                Object::new().always("quotas", array(quotas.iter().map(quota_object))),
            )?,
            Format::Protobuf => out.write_all(&ListQuotasResponse { quotas }.encode_to_vec())?,
            Format::Fields => return Err(self.unsupported()),
        }
        Ok(())
    }

    fn usage_text(&self, answer: &MeasureResponse, has_history: bool) -> String {
        let row = |named: &NamedUsage| {
            let usage = named.usage.unwrap_or_default();
            let growth = |of: fn(&Usage) -> u64, format| {
                named.earlier.map(|it| signed(of(&it), of(&usage), format))
            };
            vec![
                Some(self.name(&named.name)),
                Some(usage.key_count.to_string()),
                Some(format_size(usage.live_bytes)),
                has_history.then(|| format_size(usage.history_bytes)),
                growth(|it| it.key_count, |count| count.to_string()),
                growth(|it| it.live_bytes, format_size),
                growth(|it| it.history_bytes, format_size),
            ]
        };
        let mut total = row(&answer.total.clone().unwrap_or_default());
        total[0] = Some("total".to_owned());
        let rows: Vec<_> = answer.folders.iter().map(row).chain([total]).collect();
        let titles = ["PREFIX", "KEYS", "LIVE", "HISTORY", "+KEYS", "+LIVE", "+HISTORY"];
        let mut page = grid(&titles, 1, &rows, NAME_COLUMNS_MAX);
        if let more @ 1.. = answer.folder_count.saturating_sub(answer.folders.len() as u64) {
            page.push_str(&format!("{more} more folders: see --limit\n"));
        }
        if answer.earlier_unix_seconds > 0
            && let Some(since) =
                times::format_unix(answer.earlier_unix_seconds, &TimeZone::system())
        {
            page.push_str(&format!("growth since {since}\n"));
        }
        if !answer.keys.is_empty() {
            let rows = answer
                .keys
                .iter()
                .map(row)
                .map(|row| vec![row[0].clone(), row[2].clone(), row[3].clone()]);
            page.push('\n');
            page.push_str(&grid(
                &["KEY", "LIVE", "HISTORY"],
                1,
                &rows.collect::<Vec<_>>(),
                NAME_COLUMNS_MAX,
            ));
        }
        page
    }

    fn quota_row(&self, listed: &QuotaUsage) -> Vec<Option<String>> {
        let quota = listed.quota.clone().unwrap_or_default();
        let usage = listed.usage.unwrap_or_default();
        let cell = |used: u64, limit: Option<u64>, format: fn(u64) -> String| match limit {
            Some(limit) => Some(format!("{} of {}", format(used), format(limit))),
            None => Some(format(used)),
        };
        vec![
            Some(self.name(&quota.prefix)),
            cell(usage.key_count, quota.key_count_max, |count| count.to_string()),
            cell(usage.live_bytes, quota.live_bytes_max, format_size),
            cell(usage.history_bytes, quota.history_bytes_max, format_size),
        ]
    }

    /// A key on one line, in quotes if it is not plain.
    fn name(&self, name: &[u8]) -> String {
        match str::from_utf8(name) {
            _ if self.hex => simple::hexadecimal(name),
            Ok(plain)
                if !plain.is_empty()
                    && !plain.contains(' ')
                    && plain != "total"
                    && text(plain) == plain =>
            {
                plain.to_owned()
            }
            _ => quoted(name),
        }
    }
}

fn signed(before: u64, now: u64, format: fn(u64) -> String) -> String {
    format!("{}{}", if now < before { "-" } else { "+" }, format(now.abs_diff(before)))
}

/// An object with a key in base64, as in all other output, and as readable text.
fn with_name(field: &str, name: &[u8]) -> Object {
    Object::new().bytes(field, name).always("text", string(&String::from_utf8_lossy(name)))
}

fn with_usage(object: Object, usage: Option<Usage>, has_history: bool) -> Object {
    let Usage { key_count, live_bytes, history_bytes } = usage.unwrap_or_default();
    let object = object.always("key_count", key_count).always("live_bytes", live_bytes);
    if has_history { object.always("history_bytes", history_bytes) } else { object }
}

/// The table of the leases, after an empty line. Nothing if there are none.
fn leases_text(leases: &[UserLeases]) -> String {
    if leases.is_empty() {
        return String::new();
    }
    let row = |it: &UserLeases| {
        let user = if it.user.is_empty() { "(none)".to_owned() } else { text(&it.user) };
        let limit = it.lease_count_max.map(|limit| format!(" of {limit}")).unwrap_or_default();
        vec![Some(user), Some(format!("{}{limit}", it.lease_count)), Some(format_size(it.bytes))]
    };
    let rows: Vec<_> = leases.iter().map(row).collect();
    format!("\n{}", grid(&["USER", "LEASES", "SIZE"], 1, &rows, NAME_COLUMNS_MAX))
}

fn leases_object(leases: &UserLeases) -> String {
    let object = Object::new().text("user", &leases.user).number("lease_count", leases.lease_count);
    let object = object.number("bytes", leases.bytes);
    object.number("lease_count_max", leases.lease_count_max.unwrap_or(0)).finish()
}

fn quota_object(listed: &QuotaUsage) -> String {
    let quota = listed.quota.clone().unwrap_or_default();
    let limits = [
        ("key_count_max", quota.key_count_max),
        ("live_bytes_max", quota.live_bytes_max),
        ("history_bytes_max", quota.history_bytes_max),
    ];
    let limits = limits.into_iter().filter_map(|(name, limit)| Some((name, limit?.to_string())));
    let object = with_usage(with_name("prefix", &quota.prefix), listed.usage, true);
    limits.fold(object, |object, (name, limit)| object.always(name, limit)).finish()
}
