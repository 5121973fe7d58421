//! Gives every request the same answer from memory, with the HTTP library and the settings of the server's
//! listener. `benches/side-by-side` measures it as the limit of what the server could reach.
//!
//! ```text
//! from_memory STATUS BODY-FILE [HEADER VALUE]...
//! ```
//!
//! Listens on a free loopback port, and prints that port.
#![allow(clippy::print_stdout)]

use std::error::Error;
use std::time::Duration;
use std::{env, fs};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};

type Answer = Response<Full<Bytes>>;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [status, body_file, headers @ ..] = arguments.as_slice() else {
        return Err("usage: from_memory STATUS BODY-FILE [HEADER VALUE]...".into());
    };
    let (headers, []) = headers.as_chunks() else {
        return Err("the last header has no value".into());
    };
    let answer = headers
        .iter()
        .fold(Response::builder().status(status.as_str()), |head, [name, value]| head.header(name, value))
        .body(Full::from(fs::read(body_file)?))?;

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?.port());
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        tokio::spawn(serve(stream, answer.clone()));
    }
}

async fn serve(stream: TcpStream, answer: Answer) -> hyper::Result<()> {
    let service = service_fn(|request: Request<Incoming>| {
        let answer = answer.clone();
        async move { request.into_body().collect().await.map(|_| answer) }
    });
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(Duration::from_secs(30))
        .max_buf_size(128 << 10)
        .title_case_headers(true)
        .half_close(true)
        .serve_connection(TokioIo::new(stream), service)
        .await
}
