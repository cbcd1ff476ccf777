//! The echo server on an async executor.

use std::time::Duration;

use futures_lite::{AsyncReadExt as _, AsyncWriteExt as _};
use glommio::{GlommioError, LocalExecutorBuilder, Placement};

use super::{INPUT_BYTES, REQUEST_BYTES, RESPONSE_BYTES, Shape, ask, measure};
use crate::Result;
use crate::figures::Figures;

/// Serves with one glommio task per connection.
pub(in crate::limit) fn by_glommio(time: Duration, shape: Shape) -> Result<Figures> {
    measure(|| {
        let executor = LocalExecutorBuilder::new(Placement::Unbound).make()?;
        let served = executor.run(async {
            let listener = glommio::net::TcpListener::bind("127.0.0.1:0")?;
            let clients = ask(listener.local_addr()?, shape, time);
            let mut tasks = Vec::new();
            for _ in 0..shape.connections {
                let socket = listener.accept().await?;
                socket.set_nodelay(true)?;
                tasks.push(glommio::spawn_local(answer(socket, shape)));
            }
            let mut requests = 0;
            for task in tasks {
                requests += task.await;
            }
            Ok::<_, GlommioError<()>>((requests, clients))
        });
        Ok(served?)
    })
}

/// Serves a client until it disconnects. Returns the number of requests.
async fn answer(mut socket: glommio::net::TcpStream, shape: Shape) -> u64 {
    let (mut input, mut partial, mut count) = (vec![0; INPUT_BYTES], 0, 0);
    let output = vec![7; RESPONSE_BYTES * usize::from(shape.in_flight)];
    while let Ok(bytes @ 1..) = socket.read(&mut input).await {
        let whole = (partial + bytes) / REQUEST_BYTES;
        partial = (partial + bytes) % REQUEST_BYTES;
        count += whole as u64;
        if socket.write_all(&output[..whole * RESPONSE_BYTES]).await.is_err() {
            break;
        }
    }
    count
}
