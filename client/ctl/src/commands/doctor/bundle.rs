//! The file for a bug report: the findings, and the status, metrics, settings and warnings of each member, as JSON.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use bytes::Bytes;
use futures_util::future::join_all;
use kvorum_client::admin::DetailsResponse;
use kvorum_policy::doctor::{Answer, Reply};

use super::survey::Survey;
use crate::failure::{Failure, Result};
use crate::go::errno;
use crate::go::json::{Object, array, string};
use crate::output::doctor::to_json;

pub async fn save(survey: &Survey, path: &Path) -> Result {
    let diagnosis = kvorum_policy::doctor::diagnose(&anonymize(survey.answers.clone()));
    let endpoints = join_all(survey.answers.iter().map(|answer| details(survey, answer))).await;
    let bundle = to_json(&diagnosis.to_proto(), &diagnosis)
        .text("kvorumctl", env!("CARGO_PKG_VERSION"))
        .list("endpoints", endpoints);
    fs::write(path, bundle.finish() + "\n").map_err(|error| {
        Failure::error(format!("cannot write {}: {}", path.display(), errno::text(&error)))
    })?;
    errln!("Bundle saved at {}", path.display());
    Ok(())
}

async fn details(survey: &Survey, answer: &Answer) -> String {
    let object = Object::new().text("endpoint", &answer.endpoint);
    let view = match &answer.reply {
        Reply::View(view) => view,
        Reply::Waiting { reason, .. } => return object.text("waiting", reason).finish(),
        Reply::Status { .. } => {
            return object.text("error", "an etcd, or a kvorum before 0.5.0").finish();
        }
        Reply::Failed(error) => return object.text("error", error).finish(),
    };
    let object = object
        .text("cluster_id", &format!("{:x}", view.cluster_id))
        .text("member_id", &format!("{:x}", view.member_id))
        .number("revision", view.revision)
        .number("compact_revision", view.compact_revision);
    let object = match survey.details(&answer.endpoint).await {
        Ok(DetailsResponse { metrics, settings, warnings }) => object
            .list("settings", settings.iter().map(|line| string(line)))
            .always("warnings", array(warnings.iter().map(|line| string(line))))
            .text("metrics", &metrics),
        Err(error) => object.text("error", &error.to_string()),
    };
    object.finish()
}

/// Replaces the prefixes of quotas, which are parts of keys, and the names of users by numbers.
fn anonymize(mut answers: Vec<Answer>) -> Vec<Answer> {
    let mut aliases: BTreeMap<Bytes, Bytes> = BTreeMap::new();
    for answer in &mut answers {
        let Reply::View(view) = &mut answer.reply else { continue };
        let reports = view.members.iter_mut().filter_map(|member| member.report.as_mut());
        for quota in reports.flat_map(|it| &mut it.exceeded_quotas).chain(&mut view.quotas) {
            let next = format!("prefix-{}", aliases.len() + 1);
            quota.prefix = aliases.entry(quota.prefix.clone()).or_insert(next.into()).clone();
        }
        for (number, leases) in (1..).zip(view.leases.iter_mut().filter(|it| !it.user.is_empty())) {
            leases.user = format!("user-{number}");
        }
    }
    answers
}
