//! The service of `--listen-metrics-urls`.

use std::sync::Arc;

use http::{Request, Response};

use crate::grpc::{Context, ReplyBody};
use crate::http as plain;
use crate::listen::{Answer, Incoming};

/// The service of the metrics port: `/metrics` and health, nothing else.
#[derive(Clone)]
pub(super) struct Scrapes(Arc<Context>);

impl Scrapes {
    pub(super) fn new(context: Arc<Context>) -> Scrapes {
        Scrapes(context)
    }
}

impl Answer for Scrapes {
    type Body = ReplyBody;

    async fn answer(&self, request: Request<Incoming>) -> Response<ReplyBody> {
        plain::answer_scrape(&self.0, &request.map(drop)).await
    }
}
