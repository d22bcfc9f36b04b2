//! The answer to grpc-go's bandwidth ping.

use std::time::Duration;

use tokio::time::Instant;

use crate::raw::{ACK, DATA, END_STREAM, Frame, PING, Raw, data_bytes};
use crate::service::SETTINGS;

const BANDWIDTH: [u8; 8] = [2, 4, 16, 16, 9, 14, 7, 7];
const KEEPALIVE: [u8; 8] = [0; 8];

fn ping(payload: [u8; 8]) -> Frame {
    Frame::new(PING, 0, 0, &payload)
}

fn answer(payload: [u8; 8]) -> Frame {
    Frame::new(PING, ACK, 0, &payload)
}

/// Has a response of this length sent. Returns the pings that came with it.
async fn echo(raw: &mut Raw, stream: u32, bytes: usize) -> Vec<Frame> {
    let data = Frame::new(DATA, END_STREAM, stream, &vec![0; bytes]);
    let mut frames = raw.exchange(&[Frame::request(stream, "/echo", b"", 0), data]).await;
    assert_eq!(data_bytes(&frames, stream), bytes);
    frames.retain(|frame| frame.kind == PING);
    frames
}

#[tokio::test(start_paused = true)]
async fn the_answer_leaves_with_the_response_that_completes_16_kib() {
    let mut raw = Raw::open(SETTINGS).await;
    for stream in [1, 7] {
        assert_eq!(echo(&mut raw, stream, 100).await, []);
        assert_eq!(raw.exchange(&[ping(BANDWIDTH)]).await, []);
        assert_eq!(echo(&mut raw, stream + 2, 16_000).await, []);
        assert_eq!(echo(&mut raw, stream + 4, 284).await, [answer(BANDWIDTH)]);
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_long_response_the_answer_leaves_at_once() {
    let mut raw = Raw::open(SETTINGS).await;
    assert_eq!(echo(&mut raw, 1, 16_384).await, []);
    assert_eq!(raw.exchange(&[ping(BANDWIDTH)]).await, [answer(BANDWIDTH)]);
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_gets_the_answer_after_a_second() {
    let mut raw = Raw::open(SETTINGS).await;
    for stream in [1, 3] {
        echo(&mut raw, stream, 100).await;
        let sent = Instant::now();
        raw.send(&[ping(BANDWIDTH)]).await;
        assert_eq!(raw.next().await, Some(answer(BANDWIDTH)));
        assert_eq!(sent.elapsed(), Duration::from_secs(1));
    }
}

#[tokio::test(start_paused = true)]
async fn any_other_ping_is_answered_at_once_and_in_order() {
    let mut raw = Raw::open(SETTINGS).await;
    let answers = raw.exchange(&[ping(BANDWIDTH), ping(KEEPALIVE)]).await;
    assert_eq!(answers, [answer(BANDWIDTH), answer(KEEPALIVE)]);
}
