//! The service of `--listen-metrics-urls`.

use std::sync::Arc;

use http::{Request, Response};

use crate::api::grpc::{Context, ReplyBody};
use crate::api::http as plain;
use crate::limits::memory::Account;
use crate::net::caller::Caller;
use crate::net::listen::{Answer, Incoming};

/// The service of the metrics port: `/metrics` and health, nothing else.
#[derive(Clone)]
pub(crate) struct Scrapes {
    context: Arc<Context>,
    account: Account,
}

impl Scrapes {
    pub(crate) fn new(context: Arc<Context>) -> Scrapes {
        Scrapes { context, account: Account::default() }
    }
}

impl Answer for Scrapes {
    type Body = ReplyBody;

    async fn answer(&self, request: Request<Incoming>) -> Response<ReplyBody> {
        plain::answer_scrape(&self.context, &self.account, &request.map(drop)).await
    }

    fn on_connection(&self, caller: &Caller) -> Scrapes {
        Scrapes { context: self.context.clone(), account: caller.account.clone() }
    }
}
