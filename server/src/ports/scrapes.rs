//! The service of `--listen-metrics-urls`.

use std::sync::Arc;

use http::{Request, Response};

use crate::auth::Caller;
use crate::grpc::{Context, ReplyBody};
use crate::http as plain;
use crate::listen::{Answer, Incoming};
use crate::memory::Account;

/// The service of the metrics port: `/metrics` and health, nothing else.
#[derive(Clone)]
pub(super) struct Scrapes {
    context: Arc<Context>,
    account: Account,
}

impl Scrapes {
    pub(super) fn new(context: Arc<Context>) -> Scrapes {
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
