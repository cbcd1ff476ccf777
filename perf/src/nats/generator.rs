//! An open-loop load for NATS: latency is measured from the time a record was due.

use std::io::{BufWriter, Write as _};
use std::net::TcpStream;
use std::ops::Range;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use millstream::client::load::BrokerProcesses;

use super::connection::Connection;
use crate::Result;
use crate::broker::Broker;
use crate::figures::{self, Figures};
use crate::foreign_load::ForeignLoad;
use crate::turn::Turn;

/// Maximum messages in flight: the server drops messages that a stream cannot queue.
const WINDOW: usize = 4096;
const BUFFER_BYTES: usize = 64 << 10;
/// Prefix of the reply subject for acknowledgements. The record's due time is appended.
const ACKNOWLEDGED: &str = "_ACK.";
const CONSUMED: &str = "_READ";
/// Number of digits of the due time at the start of each record.
const TIME_DIGITS: usize = 16;
/// Time allowed for the last responses to arrive.
const REST: Duration = Duration::from_secs(1);

/// The start time and rate of a load, and its measured window.
#[derive(Clone, Copy)]
struct Schedule {
    start: Instant,
    rate: Option<f64>,
    measured: (Duration, Duration),
}

impl Schedule {
    fn measured(&self) -> Range<Duration> {
        self.measured.0..self.measured.1
    }
}

/// Acknowledgements or records received for the measured window.
struct Heard {
    latencies: Histogram<u64>,
    /// Number of records received within the window.
    records: u64,
}

pub(super) fn run(
    broker: &Broker,
    control: &mut Connection,
    load: &ForeignLoad,
    turn: &Turn,
) -> Result<Figures> {
    let streams: Vec<String> = (0..load.partitions).map(|number| format!("p{number}")).collect();
    for stream in &streams {
        control.create_stream(stream)?;
    }
    let mut publisher = Connection::open(&broker.address)?;
    publisher.subscribe(&format!("{ACKNOWLEDGED}*"))?;
    let mut consumer = Connection::open(&broker.address)?;
    consumer.subscribe(CONSUMED)?;
    for stream in streams.iter().take(if load.groups > 0 { usize::MAX } else { 0 }) {
        control.consume(stream, CONSUMED)?;
    }
    let (warm_up, time) = (Duration::from_secs(turn.warm_up), Duration::from_secs(turn.seconds));
    let schedule =
        Schedule { start: Instant::now(), rate: load.rate(), measured: (warm_up, warm_up + time) };
    let processes = BrokerProcesses::find([&broker.address.parse()?]);
    let (sockets, (window, acknowledged)) =
        ([publisher.output.try_clone()?, consumer.output.try_clone()?], sync_channel(WINDOW));
    let output = publisher.output.try_clone()?;
    thread::scope(|scope| {
        let sending = scope
            .spawn(|| send(output, &streams, load.record_size, schedule, &window).map_err(text));
        let hearing = scope.spawn(|| hear(publisher, schedule, Some(acknowledged)).map_err(text));
        let reading = scope.spawn(|| hear(consumer, schedule, None).map_err(text));
        thread::sleep(warm_up);
        let before = processes.used().ok_or("the broker ended")?;
        thread::sleep(time);
        let used = processes.used().ok_or("the broker ended")?.since(before);
        thread::sleep(REST);
        sockets.iter().for_each(Connection::end);
        let sent = sending.join().expect("it does not panic");
        let (acknowledged, consumed) = (hearing.join(), reading.join());
        let acknowledged = acknowledged.expect("it does not panic")?;
        let consumed = consumed.expect("it does not panic")?;
        sent?;
        let bytes = |heard: &Heard| heard.records as f64 * load.record_size as f64;
        let mut figures =
            figures::of_processes(used, bytes(&acknowledged), broker.resident_bytes_max()?);
        figures.extend(figures::of_histogram("ack", &acknowledged.latencies));
        let seconds = time.as_secs_f64();
        figures.insert("produced MB/s".to_owned(), bytes(&acknowledged) / 1e6 / seconds);
        if consumed.records > 0 {
            figures.insert("consumed MB/s".to_owned(), bytes(&consumed) / 1e6 / seconds);
            figures.extend(figures::of_histogram("end to end", &consumed.latencies));
        }
        Ok(figures)
    })
}

/// Converts an error to text, which can be sent between threads.
fn text(error: Box<dyn std::error::Error>) -> String {
    error.to_string()
}

fn send(
    output: TcpStream,
    streams: &[String],
    record_bytes: usize,
    schedule: Schedule,
    window: &SyncSender<()>,
) -> Result<()> {
    let mut output = BufWriter::with_capacity(BUFFER_BYTES, output);
    let filling = vec![b'x'; record_bytes.saturating_sub(TIME_DIGITS)];
    for (count, stream) in (0_u64..).zip(streams.iter().cycle()) {
        let due = schedule.rate.map(|rate| Duration::from_secs_f64(count as f64 / rate));
        // Stop on time, even if the sender has fallen behind its schedule.
        if schedule.start.elapsed().max(due.unwrap_or_default()) >= schedule.measured.1 {
            break;
        }
        let early = due.and_then(|due| due.checked_sub(schedule.start.elapsed()));
        if let Some(early) = early {
            output.flush()?;
            thread::sleep(early);
        }
        if window.try_send(()).is_err() {
            output.flush()?;
            if window.send(()).is_err() {
                // The receiver is gone: the run ended while the window was full.
                return Ok(());
            }
        }
        let nanos = due.unwrap_or_else(|| schedule.start.elapsed()).as_nanos();
        let length = TIME_DIGITS + filling.len();
        write!(output, "PUB {stream} {ACKNOWLEDGED}{nanos} {length}\r\n{nanos:016}")?;
        output.write_all(&filling)?;
        output.write_all(b"\r\n")?;
    }
    Ok(output.flush()?)
}

/// Receives until the connection closes. With `room`, the messages are acknowledgements, each of
/// which frees a slot in the window; without it, they are records.
fn hear(
    mut connection: Connection,
    schedule: Schedule,
    room: Option<Receiver<()>>,
) -> Result<Heard> {
    let latencies = Histogram::new_with_bounds(1_000, 120_000_000_000, 3)?;
    let mut heard = Heard { latencies, records: 0 };
    while let Some((subject, payload)) = connection.receive()? {
        let digits = match &room {
            Some(room) => {
                room.recv()?;
                if payload.windows(7).any(|word| word == b"\"error\"") {
                    return Err(String::from_utf8_lossy(payload).into());
                }
                subject.trim_start_matches(ACKNOWLEDGED)
            }
            None => str::from_utf8(payload.get(..TIME_DIGITS).unwrap_or_default())?,
        };
        let (due, now) = (Duration::from_nanos(digits.parse()?), schedule.start.elapsed());
        heard.records += u64::from(schedule.measured().contains(&now));
        if schedule.measured().contains(&due) {
            heard.latencies.saturating_record((now - due.min(now)).as_nanos() as u64);
        }
    }
    Ok(heard)
}
