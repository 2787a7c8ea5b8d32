//! Interoperability with the `h2` crate's client, using concurrent requests of many sizes.

use bytes::Bytes;
use revd_http2::{Connection, Event, Field, Limits};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use crate::support::Path;

/// Echoes each request body, chunk by chunk.
async fn serve(mut socket: DuplexStream, limits: Limits) -> Connection<Path> {
    let mut connection = Connection::<Path>::new(limits);
    let mut buffer = vec![0; 10_000];
    loop {
        while let Some(event) = connection.next_event().unwrap() {
            match event {
                Event::Call { call, ends, .. } => {
                    connection.send_response(call, 200, &[Field::indexed("a", "b")], false);
                    if ends {
                        connection.end(call, &[]);
                    }
                }
                Event::Data { call, data, ends } => {
                    connection.release(call, data.len());
                    connection.send(call, data);
                    if ends {
                        connection.end(call, &[Field::indexed("grpc-status", "0")]);
                    }
                }
                _ => {}
            }
        }
        let output: Vec<u8> = connection.output().flatten().copied().collect();
        if !output.is_empty() {
            socket.write_all(&output).await.unwrap();
            connection.sent(output.len());
            continue;
        }
        match socket.read(&mut buffer).await {
            Ok(0) | Err(_) => return connection,
            Ok(count) => connection.receive(&buffer[..count]),
        }
    }
}

async fn echo(mut client: h2::client::SendRequest<Bytes>, size: usize) {
    let request = http::Request::post("http://a/echo").body(()).unwrap();
    std::future::poll_fn(|cx| client.poll_ready(cx)).await.unwrap();
    let (response, mut body) = client.send_request(request, size == 0).unwrap();
    let data = Bytes::from((0..size).map(|n| (n * size) as u8).collect::<Vec<u8>>());
    let sending = async {
        let mut rest = data.clone();
        while !rest.is_empty() {
            body.reserve_capacity(rest.len());
            let capacity =
                std::future::poll_fn(|cx| body.poll_capacity(cx)).await.unwrap().unwrap();
            let part = rest.split_to(capacity.min(rest.len()));
            body.send_data(part, rest.is_empty()).unwrap();
        }
    };
    let receiving = async {
        let (head, mut body) = response.await.unwrap().into_parts();
        assert_eq!(head.headers["a"], "b");
        let mut found = Vec::new();
        while let Some(part) = body.data().await {
            let part = part.unwrap();
            body.flow_control().release_capacity(part.len()).unwrap();
            found.extend(part);
        }
        let trailers = body.trailers().await.unwrap();
        assert_eq!(trailers.is_some(), size > 0);
        assert!(found == data, "{size} bytes were not echoed intact");
    };
    tokio::join!(sending, receiving);
}

#[tokio::test]
async fn bodies_of_all_sizes_are_echoed() {
    for window in [65_535, 1 << 20] {
        let limits = Limits { call_window: window, connection_window: window, ..Limits::default() };
        let (near, far) = tokio::io::duplex(5_000);
        let server = tokio::spawn(serve(far, limits));
        let (client, connection) = h2::client::handshake(near).await.unwrap();
        let connection = tokio::spawn(connection);
        let sizes = [0, 1, 100, 5_000, 16_384, 16_385, 70_000, 300_000];
        let mut calls = tokio::task::JoinSet::new();
        for number in 0..200 {
            calls.spawn(echo(client.clone(), sizes[number % sizes.len()] + number / 50));
        }
        while let Some(call) = calls.join_next().await {
            call.unwrap();
        }
        drop(client);
        connection.await.unwrap().unwrap();
        assert_eq!(server.await.unwrap().calls(), 0);
    }
}
