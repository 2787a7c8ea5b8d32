//! An HTTP/2 server on blocking threads. Run `cargo run -p revd-http2 --example hello`, then `curl
//! --http2-prior-knowledge http://127.0.0.1:8080/you`. With `--test`, it sends itself one request
//! and exits.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use revd_http2::{Connection, Event, Field, Fields, Head, Limits, PREFACE};

/// The only part of the request headers that this server needs.
#[derive(Clone)]
struct Path(String);

impl Head for Path {
    fn read(fields: &Fields) -> Self {
        Self(String::from_utf8_lossy(fields.get(":path").unwrap_or_default()).into_owned())
    }
}

/// Serves one connection until it closes.
fn serve(mut socket: TcpStream) -> Result<(), Box<dyn std::error::Error>> {
    let mut connection = Connection::<Path>::new(Limits::default());
    let mut buffer = vec![0; 64 << 10];
    while !connection.is_over() {
        while let Some(event) = connection.next_event()? {
            match event {
                Event::Call { call, head, .. } => {
                    let text = format!("hello {}\n", head.0.trim_start_matches('/'));
                    connection.send_response(
                        call,
                        200,
                        &[Field::indexed("server", "revd-http2")],
                        false,
                    );
                    connection.send(call, text.into());
                    connection.end(call, &[]);
                }
                Event::Data { call, data, .. } => connection.release(call, data.len()),
                _ => {}
            }
        }
        for part in connection.output() {
            socket.write_all(part)?;
        }
        connection.sent(connection.unsent());
        match socket.read(&mut buffer)? {
            0 => return Ok(()),
            count => connection.receive(&buffer[..count]),
        }
    }
    Ok(())
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let is_test = std::env::args().any(|argument| argument == "--test");
    let listener = TcpListener::bind(if is_test { "127.0.0.1:0" } else { "127.0.0.1:8080" })?;
    if is_test {
        let mut client = TcpStream::connect(listener.local_addr()?)?;
        let (socket, _) = listener.accept()?;
        let server = std::thread::spawn(|| serve(socket).map_err(|error| error.to_string()));
        // An empty SETTINGS frame, then `GET /` on stream 1.
        client.write_all(PREFACE)?;
        client.write_all(b"\0\0\0\x04\0\0\0\0\0\0\0\x03\x01\x05\0\0\0\x01\x82\x86\x84")?;
        client.shutdown(std::net::Shutdown::Write)?;
        let mut response = Vec::new();
        client.read_to_end(&mut response)?;
        server.join().map_err(|_| "the server has panicked")??;
        assert!(response.windows(6).any(|text| text == b"hello "), "{response:?}");
        println!("the server responded");
        return Ok(());
    }
    println!("listening on {}", listener.local_addr()?);
    for socket in listener.incoming() {
        let socket = socket?;
        std::thread::spawn(|| serve(socket).inspect_err(|error| eprintln!("{error}")).is_ok());
    }
    Ok(())
}
