//! Calls of a program that passes on the requests of its own clients.

use bytes::{Buf, BufMut, Bytes};
use http::uri::PathAndQuery;
use tonic::Status;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use super::Client;
use crate::error::Error;
use crate::retry::Class;

impl Client {
    /// Sends an encoded request to the method at `path`, such as `/etcdserverpb.KV/Put`, and returns the encoded response.
    /// `class` decides whether it may be sent again. A method with streams gets this one request, and its first response
    /// counts. Namespaces and ordered reads do not apply.
    ///
    /// ```no_run
    /// # async fn example(client: kvorum_client::Client, token: &[u8], put: bytes::Bytes) -> Result<(), kvorum_client::Error> {
    /// use kvorum_client::Error;
    /// use kvorum_client::retry::Class;
    ///
    /// let upstream = client.with_api_version("my-proxy").failing_fast();
    /// let caller = upstream.on_behalf_of(Some(token))?;
    /// match caller.call_encoded("/etcdserverpb.KV/Put", Class::Once, put).await {
    ///     Err(Error::Unreachable { reasons }) => println!("never sent: {reasons}"),
    ///     response => println!("{} bytes", response?.len()),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn call_encoded(
        &self,
        path: &'static str,
        class: Class,
        request: Bytes,
    ) -> Result<Bytes, Error> {
        let bytes_max = self.config.response_bytes_max;
        self.call(class, request, |channel, request| async move {
            let mut method = Grpc::new(channel).max_decoding_message_size(bytes_max);
            method.unary(request, PathAndQuery::from_static(path), Verbatim).await
        })
        .await
    }

    /// Returns a client whose requests count as those of another caller: with its token, or without a user. Servers do not
    /// take this client's certificate for the user then.
    pub fn on_behalf_of(&self, token: Option<&[u8]>) -> Result<Client, Error> {
        let token = token.map(|token| token.try_into().map_err(|_| Error::InvalidToken));
        let mut client = self.with_session(token.transpose()?);
        client.options.is_proxy = true;
        Ok(client)
    }

    /// Returns a clone of this client whose calls fail with [`Error::Unreachable`] while no endpoint can be reached,
    /// instead of waiting for one. A write that fails so was never sent.
    pub fn failing_fast(&self) -> Client {
        let mut client = self.clone();
        client.options.fails_fast = true;
        client
    }

    /// Returns a clone of this client that sends this `client-api-version`. Servers count calls by it, in
    /// `etcd_server_client_requests_total`. Panics unless it is printable ASCII.
    pub fn with_api_version(&self, version: &'static str) -> Client {
        assert!(version.bytes().all(|byte| byte.is_ascii_graphic()), "{version:?}");
        let mut client = self.clone();
        client.options.api_version = Some(version);
        client
    }
}

/// The codec that leaves messages as they are.
#[derive(Clone, Copy)]
struct Verbatim;

impl Codec for Verbatim {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Verbatim;
    type Decoder = Verbatim;

    fn encoder(&mut self) -> Verbatim {
        Verbatim
    }

    fn decoder(&mut self) -> Verbatim {
        Verbatim
    }
}

impl Encoder for Verbatim {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put(message);
        Ok(())
    }
}

impl Decoder for Verbatim {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }
}
