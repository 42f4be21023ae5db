//! Generated calls from the crate `h2`, over a pipe in memory, to a server that returns each request.

use std::collections::BTreeMap;

use ::fuzz::{Rng as _, SeededRng, below, pick};
use bytes::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::*;
use crate::Close;

#[test]
fn h2_receives_what_it_has_sent() {
    ::fuzz::run("h2 as client", 40, |rng| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let session = async { tokio::time::timeout(Duration::from_secs(100), session(rng)).await };
        runtime.block_on(session).expect("the calls end")
    });
}

/// Returns whether the server has completed a shutdown.
async fn session(rng: &mut SeededRng) -> bool {
    let config = Config {
        streams_max: *pick(rng, &[1, 3, 100]),
        stream_window_bytes: *pick(rng, &[65_535, 256 * 1024]),
        connection_window_bytes: *pick(rng, &[65_535, 1 << 24]),
        strict: rng.one_in(2),
        ..CONFIG
    };
    let pipe_bytes = *pick(rng, &[7, 1000, 1 << 20]);
    let window = *pick(rng, &[1, 300, 65_535, 1 << 22]);
    let bytes_max = if window == 1 { 40 } else { 400 * pipe_bytes.min(window).min(1000) };
    let (near, far) = tokio::io::duplex(pipe_bytes);
    let server = tokio::spawn(serve(far, config, SeededRng::new(rng.next_u64())));
    let (client, connection) = h2::client::Builder::new()
        .initial_window_size(window as u32)
        .initial_connection_window_size(*pick(rng, &[65_535, 1 << 24]))
        .header_table_size(*pick(rng, &[0, 4096]))
        .initial_max_send_streams(1)
        .data_frame_budget(1 << 30)
        .handshake::<_, Bytes>(near)
        .await
        .unwrap();
    let connection = tokio::spawn(connection);
    let calls: Vec<_> = (0..=rng.below(12))
        .map(|_| tokio::spawn(call(client.clone(), bytes_max, SeededRng::new(rng.next_u64()))))
        .collect();
    for call in calls {
        call.await.unwrap();
    }
    if rng.one_in(2) {
        let request = http::Request::delete("http://a/").body(()).unwrap();
        let (response, _) =
            client.clone().ready().await.unwrap().send_request(request, true).unwrap();
        assert_eq!(response.await.unwrap().status(), 200);
    } else {
        connection.abort();
    }
    // h2 may close the connection before it has answered the ping of the shutdown.
    server.await.unwrap().inspect(|close| assert_eq!(*close, Close::Drained)).is_some()
}

async fn call(client: h2::client::SendRequest<Bytes>, bytes_max: usize, mut rng: SeededRng) {
    let rng = &mut rng;
    let length = *pick(rng, &[0, 10, 3000, bytes_max.min(40_000)]);
    let value: Vec<u8> = (0..length).map(|_| *pick(rng, b"aeZ0-~{\\\xe4")).collect();
    let request = http::Request::post("http://a/")
        .header("authorization", "token")
        .header("x-echo", &value[..]);
    let (response, mut sender) =
        client.ready().await.unwrap().send_request(request.body(()).unwrap(), false).unwrap();
    let mut sent = Vec::new();
    for _ in 0..rng.below(4) {
        let bound = *pick(rng, &[20, bytes_max]);
        let part = rng.next_u64().to_le_bytes()[..7].repeat(below(rng, bound) / 7);
        sent.extend_from_slice(&part);
        sender.send_data(part.into(), false).unwrap();
    }
    if rng.one_in(4) {
        sender.send_trailers(http::HeaderMap::new()).unwrap();
    } else {
        sender.send_data(Bytes::new(), true).unwrap();
    }
    let response = response.await.unwrap();
    assert_eq!(response.headers()["x-echo"].as_bytes(), value);
    let cancel_at = if rng.one_in(4) { below(rng, sent.len()) } else { usize::MAX };
    let mut body = response.into_body();
    let mut received = Vec::new();
    while let Some(part) = body.data().await {
        let part = part.unwrap();
        body.flow_control().release_capacity(part.len()).unwrap();
        received.extend_from_slice(&part);
        if received.len() > cancel_at {
            assert!(sent.starts_with(&received));
            return sender.send_reset(h2::Reason::CANCEL);
        }
    }
    assert!(received == sent, "{} bytes, expected {}", received.len(), sent.len());
    assert_eq!(body.trailers().await.unwrap().unwrap()["x-length"], sent.len().to_string());
}

async fn serve(pipe: DuplexStream, config: Config, mut rng: SeededRng) -> Option<Close> {
    let (mut reader, mut writer) = tokio::io::split(pipe);
    let mut server = Connection::new(config, Duration::ZERO);
    let mut buffer = vec![0; 70_000];
    let mut lengths = BTreeMap::new();
    while server.closed().is_none() || server.has_output() {
        let mut slices = [IoSlice::new(&[]); 4];
        let count = server.output(&mut slices);
        let read_max = *pick(&mut rng, &[1, 10, 5000, 70_000]);
        let step = tokio::select! {
            biased;
            read = reader.read(&mut buffer[..read_max]) => Ok(read.ok().filter(|bytes| *bytes > 0)),
            written = writer.write_vectored(&slices[..count]), if count > 0 => Err(written.ok()),
        };
        let mut input = match step {
            Ok(Some(bytes)) => &buffer[..bytes],
            Err(Some(bytes)) => {
                server.written(bytes);
                continue;
            }
            Ok(None) | Err(None) => break,
        };
        while !input.is_empty() {
            assert!(!server.is_backed_up());
            while let Some(event) = server.receive(&mut input, Duration::ZERO) {
                echo(&mut server, event, &mut lengths, &mut rng);
            }
        }
    }
    server.closed()
}

fn echo(
    server: &mut Connection,
    event: Event,
    lengths: &mut BTreeMap<Stream, usize>,
    rng: &mut SeededRng,
) {
    match event {
        Event::Request { stream, end } => {
            assert!(server.check_http(stream));
            let echoed = server.fields().filter(|(name, _)| *name == b"x-echo");
            let block =
                echoed.fold(Block::status(200), |block, (name, value)| block.with(name, value));
            server.send_headers(stream, &block, end);
            if end {
                server.shut_down(Duration::ZERO);
            }
        }
        Event::Data { stream, data, end } => {
            if rng.one_in(2) {
                server.send_data(stream, Bytes::copy_from_slice(data), false);
            } else {
                server.send_with(stream, |buffer| buffer.extend_from_slice(data));
            }
            server.release(stream, data.len());
            let length = lengths.entry(stream).or_default();
            *length += data.len();
            if end {
                server.send_headers(
                    stream,
                    &Block::default().with("x-length", length.to_string()),
                    true,
                );
            }
        }
        Event::Reset { code, .. } => assert_eq!(code, Code::CANCEL),
    }
}
