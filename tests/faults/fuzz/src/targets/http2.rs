//! The frames that a client sends on an HTTP/2 connection, after the preface.
//!
//! Input: the size of the chunks in which they arrive; the frames.
//!
//! - The connection ends when the client has closed it, and the server has sent whole frames only.

use std::convert::Infallible;
use std::future::{Ready, pending, ready};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::{Body, Frame};
use kvorum_http2::{RequestBody, Service, Settings, serve};
use tokio::io::{AsyncWriteExt, duplex, join};

use super::peer_stream::block_on;
use crate::input::{Input, Writer};

/// The most bytes of frames that are sent.
const FRAMES_BYTES_MAX: usize = 64 * 1024;

const SETTINGS: Settings = Settings {
    streams_max: Some(8),
    handshake_time_max: Duration::MAX,
    client_ping_interval_min: Duration::ZERO,
    pings: None,
};

/// Answers each request with its own body.
struct Echo;

struct Echoed(RequestBody);

impl Service for Echo {
    type Body = Echoed;
    type Future = Ready<Response<Echoed>>;

    fn call(&self, request: Request<RequestBody>) -> Self::Future {
        ready(Response::new(Echoed(request.into_body())))
    }

    fn note_panic(&self) {
        panic!("a stream has panicked");
    }
}

impl Body for Echoed {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Pin::new(&mut self.0).poll_frame(cx).map(|frame| frame.and_then(Result::ok).map(Ok))
    }
}

/// Runs the target.
pub fn http2(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let (mut client, from_client) = duplex(usize::from(input.byte()) + 1);
    let frames = input.rest();
    let frames = frames.get(..FRAMES_BYTES_MAX).unwrap_or(frames);
    let mut sent = Vec::new();
    block_on(async {
        // The write fails if the server has closed the connection before.
        let sending = async move { drop(client.write_all(frames).await) };
        let serving = serve(join(from_client, &mut sent), Echo, SETTINGS, pending());
        drop(tokio::join!(sending, serving));
    });
    let mut rest = sent.as_slice();
    while let Some(([high, middle, low, ..], payload)) = rest.split_first_chunk::<9>() {
        let length = u32::from_be_bytes([0, *high, *middle, *low]) as usize;
        rest = payload.get(length..).expect("the last frame is whole");
    }
    assert!(rest.is_empty(), "{} bytes after the last frame", rest.len());
}

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).expect("seeds are short");
    [&[0, 0, length, kind, flags, 0, 0, 0, stream], payload].concat()
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    // POST, http, `/`; an authority in Huffman code and `a: b`, which both go into the table.
    let head =
        b"\x83\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff\x40\x01a\x01b";
    let calls = [
        frame(1, 4, 1, head),
        frame(0, 1, 1, b"\0\0\0\0\x01x"),
        frame(1, 0x28, 3, b"\x01\0\0\0\0\x10\x3f\x45\x83\x86\0"),
        frame(9, 4, 3, b"\x84\xbe\x0f\x0d\x013"),
        frame(0, 8, 3, b"\x02abc\0\0"),
        frame(1, 5, 3, b"\xbe"),
    ];
    let control = [
        frame(4, 0, 0, b"\0\x04\0\0\0\x02\0\x01\0\0\0\0\0\x05\0\0\x80\0"),
        frame(1, 4, 1, head),
        frame(0, 0, 1, b"abcdef"),
        frame(8, 0, 1, b"\0\0\0\x03"),
        frame(8, 0, 0, b"\0\0\0\x03"),
        frame(6, 0, 0, b"12345678"),
        frame(2, 0, 5, b"\0\0\0\x01\x10"),
        frame(3, 0, 1, b"\0\0\0\x08"),
        frame(7, 0, 0, &[0; 8]),
    ];
    let of = |chunk_bytes, frames: &[Vec<u8>]| {
        Writer::new().byte(chunk_bytes).raw(&frame(4, 0, 0, b"")).raw(&frames.concat()).finish()
    };
    vec![of(255, &calls), of(6, &calls), of(255, &control), of(6, &control)]
}
