//! Measures sending over loopback. Only the sending thread, which models the broker, is measured.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::fs::sendfile;
use rustix::time::Timespec;

use super::Used;
use crate::Result;
use crate::figures::Figures;

/// Far larger than the CPU caches, like a broker's data.
const DATA_BYTES: usize = 256 << 20;
const SEND_BYTES: usize = 1 << 20;
/// The size of a Fetch request, and the number of consumers.
const FETCH_BYTES: usize = 100;
const CONSUMERS: usize = 16;

/// Both ends of a connection.
fn connect(listener: &TcpListener) -> Result<(TcpStream, TcpStream)> {
    let client = TcpStream::connect(listener.local_addr()?)?;
    let (server, _) = listener.accept()?;
    server.set_nodelay(true)?;
    client.set_nodelay(true)?;
    Ok((server, client))
}

/// Calls `send` with successive data positions for `time`, while another thread drains the socket.
fn send_pieces(
    time: Duration,
    mut send: impl FnMut(&TcpStream, usize) -> Result<usize>,
) -> Result<Figures> {
    let (server, mut client) = connect(&TcpListener::bind("127.0.0.1:0")?)?;
    let receiver = thread::spawn(move || {
        let mut memory = vec![0; SEND_BYTES];
        while client.read(&mut memory).is_ok_and(|bytes| bytes > 0) {}
    });
    let (start, used, mut bytes) = (Instant::now(), Used::now()?, 0);
    while start.elapsed() < time {
        bytes += send(&server, bytes % DATA_BYTES)?;
    }
    let mut figures = used.figures(bytes as u64)?;
    let seconds = start.elapsed().as_secs_f64();
    figures.insert("consumed MB/s".to_owned(), bytes as f64 / 1e6 / seconds);
    drop(server);
    receiver.join().expect("it does not panic");
    Ok(figures)
}

/// Sends from memory.
pub(super) fn send(time: Duration) -> Result<Figures> {
    let memory = vec![7; DATA_BYTES];
    send_pieces(time, |mut socket, at| {
        Ok(socket.write(&memory[at..DATA_BYTES.min(at + SEND_BYTES)])?)
    })
}

/// Sends from a file that is in the page cache.
pub(super) fn send_file(directory: &Path, time: Duration) -> Result<Figures> {
    let path = directory.join("sent");
    std::fs::write(&path, vec![7; DATA_BYTES])?;
    let file = File::open(path)?;
    send_pieces(time, |socket, at| {
        Ok(sendfile(socket, &file, Some(&mut (at as u64)), SEND_BYTES.min(DATA_BYTES - at))?)
    })
}

/// Serves each request from a file in the page cache, like a broker whose consumers each have one
/// fetch in flight.
pub(super) fn fetch(directory: &Path, time: Duration) -> Result<Figures> {
    let path = directory.join("sent");
    std::fs::write(&path, vec![7; DATA_BYTES])?;
    let (file, epoll) = (File::open(path)?, epoll::create(CreateFlags::CLOEXEC)?);
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (mut servers, mut readers) = (Vec::new(), Vec::new());
    for index in 0..CONSUMERS {
        let (server, client) = connect(&listener)?;
        server.set_nonblocking(true)?;
        let events = EventFlags::IN | EventFlags::OUT | EventFlags::ET;
        epoll::add(&epoll, &server, EventData::new_u64(index as u64), events)?;
        servers.push((server, 0));
        readers.push(thread::spawn(move || read_pieces(&client)));
    }
    let mut events = Vec::with_capacity(CONSUMERS);
    let wait = Timespec { tv_sec: 0, tv_nsec: 10_000_000 };
    let (start, used, mut bytes) = (Instant::now(), Used::now()?, 0);
    while start.elapsed() < time {
        events.clear();
        epoll::wait(&epoll, spare_capacity(&mut events), Some(&wait))?;
        for event in &events {
            let (socket, left) = &mut servers[event.data.u64() as usize];
            if socket.read(&mut [0; FETCH_BYTES]).is_ok_and(|asked| asked > 0) {
                *left = SEND_BYTES;
            }
            while *left > 0 {
                let at = bytes % DATA_BYTES;
                let len = (*left).min(DATA_BYTES - at);
                let Ok(sent) = sendfile(&*socket, &file, Some(&mut (at as u64)), len) else {
                    break;
                };
                bytes += sent;
                *left -= sent;
            }
        }
    }
    let mut figures = used.figures(bytes as u64)?;
    let seconds = start.elapsed().as_secs_f64();
    figures.insert("consumed MB/s".to_owned(), bytes as f64 / 1e6 / seconds);
    drop(servers);
    readers.into_iter().for_each(|reader| reader.join().expect("it does not panic"));
    Ok(figures)
}

/// Requests and reads one piece at a time until the server disconnects.
fn read_pieces(mut socket: &TcpStream) {
    let mut memory = vec![0; SEND_BYTES];
    while socket.write_all(&[7; FETCH_BYTES]).is_ok() && socket.read_exact(&mut memory).is_ok() {}
}
