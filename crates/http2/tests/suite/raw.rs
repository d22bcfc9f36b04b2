//! A client that writes and reads single frames.

use std::time::Duration;

use kvorum_http2::{ErrorCode, PREFACE, Settings};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::timeout;

use crate::service::{Served, connect};

pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
pub const RST_STREAM: u8 = 3;
pub const SETTINGS: u8 = 4;
pub const PING: u8 = 6;
pub const GOAWAY: u8 = 7;
pub const WINDOW_UPDATE: u8 = 8;

pub const END_STREAM: u8 = 1;
pub const ACK: u8 = 1;
pub const END_HEADERS: u8 = 4;
pub const PADDED: u8 = 8;

/// The longest payload of a frame.
pub const PAYLOAD_BYTES: usize = 16 * 1024;
/// The size of the pipe in each direction.
pub const PIPE_BYTES: usize = 128 * 1024;

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Frame {
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
    pub payload: Vec<u8>,
}

impl Frame {
    pub fn new(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Frame {
        Frame { kind, flags, stream, payload: payload.to_vec() }
    }

    /// The head of a POST request, with `fields` at its end.
    pub fn request(stream: u32, path: &str, fields: &[u8], flags: u8) -> Frame {
        let length = [u8::try_from(path.len()).unwrap()];
        let block = [&b"\x83\x86\x04"[..], &length, path.as_bytes(), fields].concat();
        Frame::new(HEADERS, END_HEADERS | flags, stream, &block)
    }

    pub fn reset(stream: u32, code: ErrorCode) -> Frame {
        Frame::new(RST_STREAM, 0, stream, &(code as u32).to_be_bytes())
    }

    pub fn window_update(stream: u32, bytes: u32) -> Frame {
        Frame::new(WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes())
    }

    /// The setting for the windows of streams.
    pub fn initial_window(bytes: u32) -> Frame {
        Frame::new(SETTINGS, 0, 0, &[&[0, 4][..], &bytes.to_be_bytes()].concat())
    }

    pub fn go_away(last_stream: u32, code: ErrorCode, reason: &str) -> Frame {
        let numbers = [last_stream, code as u32].map(u32::to_be_bytes);
        Frame::new(GOAWAY, 0, 0, &[numbers.as_flattened(), reason.as_bytes()].concat())
    }

    pub fn encode(&self) -> Vec<u8> {
        let [_, length @ ..] = u32::try_from(self.payload.len()).unwrap().to_be_bytes();
        [&length[..], &[self.kind, self.flags], &self.stream.to_be_bytes(), &self.payload].concat()
    }
}

/// A connection after its handshake. Needs tokio's paused clock.
pub struct Raw {
    pub socket: DuplexStream,
    pub served: Served,
}

impl Raw {
    pub async fn open(settings: Settings) -> Raw {
        let (mut socket, served) = connect(settings, PIPE_BYTES);
        socket.write_all(PREFACE).await.unwrap();
        let mut raw = Raw { socket, served };
        raw.exchange(&[Frame::new(SETTINGS, 0, 0, &[])]).await;
        raw
    }

    /// Sends frames in one write.
    pub async fn send(&mut self, frames: &[Frame]) {
        let bytes: Vec<u8> = frames.iter().flat_map(Frame::encode).collect();
        self.socket.write_all(&bytes).await.unwrap();
    }

    /// Waits for the next frame; `None` at the end of the connection.
    pub async fn next(&mut self) -> Option<Frame> {
        let mut header = [0; 9];
        self.socket.read_exact(&mut header).await.ok()?;
        let [high, middle, low, kind, flags, stream @ ..] = header;
        let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
        self.socket.read_exact(&mut payload).await.unwrap();
        Some(Frame { kind, flags, stream: u32::from_be_bytes(stream), payload })
    }

    /// Sends frames, and returns all that the server sends until it has nothing more to do.
    pub async fn exchange(&mut self, frames: &[Frame]) -> Vec<Frame> {
        self.send(frames).await;
        self.rest().await
    }

    /// All frames until the server has nothing more to do.
    pub async fn rest(&mut self) -> Vec<Frame> {
        let mut frames = Vec::new();
        while let Ok(Some(frame)) = timeout(Duration::from_millis(1), self.next()).await {
            frames.push(frame);
        }
        frames
    }
}

/// The length of the data that these frames have for a stream.
pub fn data_bytes(frames: &[Frame], stream: u32) -> usize {
    let data = frames.iter().filter(|frame| (frame.kind, frame.stream) == (DATA, stream));
    data.map(|frame| frame.payload.len()).sum()
}

/// The space that these frames give to a stream, or to the connection.
pub fn space_bytes(frames: &[Frame], stream: u32) -> usize {
    let updates =
        frames.iter().filter(|frame| (frame.kind, frame.stream) == (WINDOW_UPDATE, stream));
    updates.map(|frame| u32::from_be_bytes(frame.payload[..].try_into().unwrap()) as usize).sum()
}
