//! Pagination: a large range, read page by page at a single revision.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use kvorum_proto::api::etcdserverpb::range_request::{SortOrder, SortTarget};
use kvorum_proto::api::etcdserverpb::{RangeRequest, RangeResponse};
use kvorum_types::key_after;

use crate::client::Client;
use crate::error::Error;

type Reading = Pin<Box<dyn Future<Output = Result<RangeResponse, Error>> + Send>>;

/// The pages of a range, from [`Client::pages`]: in the order of their keys, and all of the same revision. An error is
/// the last item.
///
/// - [`Error::Etcd`] with `Compacted`: the revision was compacted while the pages were read. Start again.
/// - [`Error::InvalidSetting`]: the request asks for another order than that of the keys, or for pages without keys.
#[must_use = "pages are read only when they are asked for"]
pub struct Pages {
    client: Client,
    /// Request for the next page; `None` after the last one.
    next: Option<RangeRequest>,
    /// The page that is being read.
    reading: Option<Reading>,
    page_keys: i64,
    /// Keys that may still be returned, if the request has a limit.
    keys_left: Option<i64>,
    /// Reason for refusing the request, returned as the first item.
    refusal: Option<Error>,
}

impl Client {
    /// Reads a range in pages of at most `page_keys` keys. Every page shows the revision of the first one, however long
    /// the reading takes. A `limit` in the request limits the keys of all pages together.
    ///
    /// ```no_run
    /// # async fn example(client: kvorum_client::Client) -> Result<(), kvorum_client::Error> {
    /// let mut pages = client.pages(kvorum_client::prefix_request("orders/"), 500);
    /// while let Some(page) = pages.next().await {
    ///     for kv in page?.kvs {
    ///         println!("{:?}", kv.key);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn pages(&self, request: RangeRequest, page_keys: usize) -> Pages {
        let is_sorted_otherwise =
            request.sort_order() == SortOrder::Descend || request.sort_target() != SortTarget::Key;
        let refusal = match page_keys {
            0 => Some(("page_keys", "it must be at least 1")),
            _ if is_sorted_otherwise => {
                Some(("sort_order", "pages come in the ascending order of their keys"))
            }
            _ => None,
        };
        Pages {
            client: self.clone(),
            keys_left: (request.limit > 0).then_some(request.limit),
            next: Some(request),
            reading: None,
            page_keys: i64::try_from(page_keys).unwrap_or(i64::MAX),
            refusal: refusal.map(|(setting, reason)| Error::InvalidSetting {
                setting,
                reason: reason.to_owned(),
            }),
        }
    }
}

impl Pages {
    /// Returns the next page, or `None` after the last one. Its `more` is true if another page follows, and `count` is
    /// the number of keys from this page on. Nothing is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<Result<RangeResponse, Error>> {
        poll_fn(|cx| self.poll_page(cx)).await
    }

    fn poll_page(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<RangeResponse, Error>>> {
        if let Some(refusal) = self.refusal.take() {
            self.next = None;
            return Poll::Ready(Some(Err(refusal)));
        }
        let Some(request) = &self.next else { return Poll::Ready(None) };
        let reading = self.reading.get_or_insert_with(|| {
            let limit = self.keys_left.map_or(self.page_keys, |left| left.min(self.page_keys));
            let client = self.client.clone();
            let request = RangeRequest { limit, ..request.clone() };
            Box::pin(async move { client.range(request).await })
        });
        let page = ready!(reading.as_mut().poll(cx));
        self.reading = None;
        Poll::Ready(Some(page.map(|page| self.turn(page)).inspect_err(|_| self.next = None)))
    }

    /// Prepares the request for the page after this one.
    fn turn(&mut self, mut page: RangeResponse) -> RangeResponse {
        let count = i64::try_from(page.kvs.len()).unwrap_or(i64::MAX);
        if let Some(left) = &mut self.keys_left {
            *left -= count;
            page.more &= *left > 0;
        }
        let last = page.kvs.last().filter(|_| page.more);
        self.next = self.next.take().zip(last).map(|(request, last)| RangeRequest {
            key: key_after(&last.key),
            revision: match request.revision {
                0 => page.header.unwrap_or_default().revision,
                revision => revision,
            },
            ..request
        });
        page
    }
}

impl Stream for Pages {
    type Item = Result<RangeResponse, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_page(cx)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_proto::api::etcdserverpb::range_request::{SortOrder, SortTarget};
    use kvorum_proto::api::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
    use kvorum_proto::api::mvccpb::KeyValue;

    use crate::{Client, Config, Error};

    fn client() -> Client {
        Client::new(Config::new(["127.0.0.1:1"])).unwrap()
    }

    fn page(keys: &[&'static str], more: bool) -> RangeResponse {
        let kvs = keys.iter().map(|key| KeyValue { key: (*key).into(), ..Default::default() });
        let header = Some(ResponseHeader { revision: 9, ..Default::default() });
        RangeResponse { header, kvs: kvs.collect(), more, count: 0 }
    }

    #[tokio::test]
    async fn a_request_that_has_no_pages_is_refused() {
        let plain = RangeRequest::default;
        let by_revision = RangeRequest { sort_target: SortTarget::Mod.into(), ..plain() };
        let descending = RangeRequest { sort_order: SortOrder::Descend.into(), ..plain() };
        for (request, page_keys) in [(plain(), 0), (by_revision, 10), (descending, 10)] {
            let mut pages = client().pages(request, page_keys);
            assert!(matches!(pages.next().await, Some(Err(Error::InvalidSetting { .. }))));
            assert!(pages.next().await.is_none());
        }
    }

    #[test]
    fn the_next_page_begins_after_the_last_key_at_the_same_revision() {
        let request = RangeRequest { key: "a".into(), limit: 3, ..Default::default() };
        let mut pages = client().pages(request, 2);
        assert!(pages.turn(page(&["a", "b"], true)).more);
        let next = pages.next.clone().unwrap();
        assert_eq!((&next.key[..], next.revision), (&b"b\0"[..], 9));
        assert!(!pages.turn(page(&["c"], true)).more, "the limit is reached");
        assert!(pages.next.is_none());
    }
}
