//! A safe bare writer that writes most bytes once. In each round, the whole blocks of each partition
//! go into its segment, and the partial last blocks share one write to a log. Then each of these files
//! is synced, since syncing one file promises nothing for another, or else the whole file system.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use io_uring::types::{Fd, FsyncFlags};
use io_uring::{IoUring, opcode, squeue};
use millstream::io::{Buffer, round_down_to_block, round_up_to_block};
use millstream::load::bytes;
use millstream::prng::Prng;
use rustix::fs::{FallocateFlags, OFlags, fallocate, syncfs};

use super::Trial;
use super::disk::histogram;
use crate::broker::end_with_this_process;
use crate::bursts::{self, Bursts};
use crate::figures::{ACK_MAX, Figures, PRODUCED, better_half, of_histogram};
use crate::{Result, disk};

/// A batch of 16 KiB holds 15 values of 1 KiB. As for a broker, only the values count as produced.
const BATCH_BYTES: u64 = 15_556;
const BATCH_VALUES: u64 = 15;
const VALUE_BYTES: u64 = BATCH_VALUES << 10;
const ENTRY_HEADER_BYTES: u64 = 64;
const LOG_BYTES: u64 = 16 << 20;
const RESERVATION_BYTES: u64 = 4 << 20;
/// The broker frees a deleted segment in the same steps, and with the same pauses.
const FREEING_BYTES: u64 = 2 << 20;
const FREEING_PAUSE_MIN: Duration = Duration::from_millis(1);

/// The `bare_writer` of a workload. It writes to the working directory.
#[derive(Debug, Args)]
pub(crate) struct WriteOnceArgs {
    #[arg(long, default_value_t = 16)]
    partitions: usize,
    /// The most batches in a round: as many as the producers have in flight
    #[arg(long, default_value_t = 80, value_parser = clap::value_parser!(u64).range(1..=1024))]
    batches: u64,
    /// Bytes a second; latency counts from the time at which a batch is due [default: full speed]
    #[arg(long, value_parser = bytes)]
    rate: Option<usize>,
    /// Raises the rate twice by this factor
    #[arg(long, requires = "rate")]
    burst: Option<f64>,
    /// The least time between the starts of two rounds
    #[arg(long, default_value_t = 0)]
    round_us: u64,
    /// The time over which a batch's records arrive before it is due; it counts as their latency
    #[arg(long, default_value_t = 0)]
    linger_ms: u64,
    /// Gives the partitions their batches in turn, as `millstream bench` does without keys [default: at random]
    #[arg(long)]
    in_turn: bool,
    /// Syncs the file system and then flushes it, as the broker does on XFS, instead of each file
    #[arg(long)]
    share_syncs: bool,
    #[arg(long, value_parser = bytes, default_value = "1GiB")]
    segment_bytes: usize,
    /// The full segments that a partition keeps [default: all]
    #[arg(long)]
    kept_segments: Option<usize>,
    #[arg(long)]
    warm_up: u64,
    #[arg(long)]
    seconds: u64,
}

/// Runs the writer as a child process, which a cgroup can limit like a broker.
pub(super) fn measure(trial: &Trial<'_>) -> Result<Figures> {
    let options = trial.bare_writer.ok_or("this workload has no `bare_writer`")?;
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("write-once").args(options.split_whitespace()).current_dir(trial.directory);
    command.arg(format!("--warm-up={}", trial.warm_up.as_secs()));
    command.arg(format!("--seconds={}", trial.time.as_secs()));
    end_with_this_process(&mut command, &[]);
    let mut child = command.stdout(Stdio::piped()).spawn()?;
    trial.disks.iter().try_for_each(|disk| disk.device.admit(child.id()))?;
    let lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let sample = |line| (line, Instant::now(), disk::written(trial.disks));
    let samples: Vec<_> = lines.map_while(io::Result::ok).map(sample).collect();
    let (true, [(_, start, before), (json, end, after)]) = (child.wait()?.success(), &samples[..])
    else {
        return Err("the bare writer failed".into());
    };
    let mut figures: Figures = serde_json::from_str(json)?;
    if let Some((before, after)) = before.zip(*after) {
        let seconds = (*end - *start).as_secs_f64();
        figures.extend(disk::figures(
            after.since(before),
            figures[PRODUCED] * 1e6 * seconds,
            seconds,
        ));
    }
    Ok(figures)
}

/// Prints an empty line after the warm-up, and the figures as JSON at the end.
pub(crate) fn run(args: &WriteOnceArgs) -> Result<()> {
    let mut writer = RoundWriter::new(args)?;
    let (start, mut written) = (Instant::now(), 0);
    let interval = args.rate.map(|rate| VALUE_BYTES as f64 / rate as f64);
    let (warm_up, seconds) = (args.warm_up, args.seconds);
    let bursts = Bursts { factor: args.burst.unwrap_or(1.0), warm_up, seconds };
    let mut write_until = |seconds: f64| -> Result<_> {
        let mut took = histogram()?;
        while start.elapsed().as_secs_f64() < seconds {
            let begun = Instant::now();
            let due = |batch: u64| {
                let seconds = interval.map(|it| bursts.due_seconds(it * batch as f64));
                seconds.map_or(begun, |it| start + Duration::from_secs_f64(it))
            };
            let batches = (written..written + args.batches).take_while(|it| due(*it) <= begun);
            let end = written + batches.count() as u64;
            writer.write_round(end - written)?;
            for batch in written..end {
                // Each batch stands for one of its records, in turn. The first has lingered fully.
                let lingered =
                    args.linger_ms * 1_000_000 * (batch % BATCH_VALUES) / (BATCH_VALUES - 1);
                took.saturating_record(due(batch).elapsed().as_nanos() as u64 + lingered);
            }
            written = end;
            let next = due(written).max(begun + Duration::from_micros(args.round_us));
            thread::sleep(next.saturating_duration_since(Instant::now()));
        }
        Ok(took)
    };
    write_until(args.warm_up as f64)?;
    println!();
    let from = start.elapsed().as_secs_f64();
    let quarter =
        if args.burst.is_some() { bursts.phase_seconds() as f64 } else { seconds as f64 / 4.0 };
    let [a, b, c, d] = [1.0, 2.0, 3.0, 4.0].map(|count| write_until(from + count * quarter));
    let quarters = [a?, b?, c?, d?];
    let seconds = start.elapsed().as_secs_f64() - from;
    let [first, second] = [0, 2].map(|at| quarters[at].clone() + &quarters[at + 1]);
    let took = first.clone() + &second;
    let mut figures = of_histogram("ack", &took);
    figures.extend(better_half(&[first, second].map(|half| of_histogram("ack", &half))));
    if args.burst.is_some() {
        figures.extend(bursts::figures(quarters.map(|it| it.value_at_quantile(0.99) as f64 / 1e6)));
    }
    figures.insert(ACK_MAX.to_owned(), took.max() as f64 / 1e6);
    figures.insert(PRODUCED.to_owned(), (took.len() * VALUE_BYTES) as f64 / 1e6 / seconds);
    println!("{}", serde_json::to_string(&figures)?);
    Ok(())
}

struct BareSegment {
    name: String,
    file: File,
    end: u64,
    durable_end: u64,
    reserved_end: u64,
}

impl BareSegment {
    fn create(name: String) -> io::Result<Self> {
        let direct = OFlags::DIRECT.bits() as i32;
        let file = File::options().write(true).create_new(true).custom_flags(direct).open(&name)?;
        File::open(".")?.sync_all()?;
        Ok(Self { name, file, end: 0, durable_end: 0, reserved_end: 0 })
    }

    fn delete(mut self) -> io::Result<()> {
        fs::remove_file(&self.name)?;
        while self.reserved_end > 0 {
            let begun = Instant::now();
            self.reserved_end -= FREEING_BYTES;
            self.file.set_len(self.reserved_end)?;
            thread::sleep(begun.elapsed().max(FREEING_PAUSE_MIN));
        }
        Ok(())
    }
}

struct RoundWriter<'a> {
    args: &'a WriteOnceArgs,
    ring: IoUring,
    /// The source of all writes.
    memory: &'static [u8],
    log: BareSegment,
    /// The segments of each partition, newest first.
    partitions: Vec<VecDeque<BareSegment>>,
    expired: Sender<BareSegment>,
    prng: Prng,
    last_partition: usize,
}

impl<'a> RoundWriter<'a> {
    fn new(args: &'a WriteOnceArgs) -> Result<Self> {
        let mut prng = Prng::new(1);
        let noise: Vec<u8> = (0..1 << 17).flat_map(|_| prng.next_u64().to_le_bytes()).collect();
        let buffer = Box::leak(Box::new(Buffer::contiguous(LOG_BYTES as usize)));
        (0..LOG_BYTES as usize / noise.len()).for_each(|_| buffer.extend(&noise));
        let (memory, log) = (buffer.filled(), BareSegment::create("log".to_owned())?);
        log.file.write_all_at(memory, 0)?;
        log.file.sync_all()?;
        let partition = |index: usize| Ok([BareSegment::create(index.to_string())?].into());
        let partitions = (0..args.partitions).map(partition).collect::<Result<_>>()?;
        let (expired, to_delete) = channel();
        thread::spawn(move || to_delete.into_iter().try_for_each(BareSegment::delete));
        let ring = IoUring::new(args.partitions as u32 + 1)?;
        Ok(Self { args, ring, memory, log, partitions, expired, prng, last_partition: 0 })
    }

    /// Returns once `batches` more batches are durable.
    fn write_round(&mut self, batches: u64) -> Result<()> {
        for _ in 0..batches {
            self.last_partition = match self.args.in_turn {
                true => (self.last_partition + 1) % self.args.partitions,
                false => self.prng.below(self.args.partitions as u64) as usize,
            };
            self.partitions[self.last_partition][0].end += BATCH_BYTES;
        }
        let is_full = |segment: &BareSegment| segment.end >= self.args.segment_bytes as u64;
        let (mut writes, mut logged) = (Vec::<(RawFd, u64, u64)>::new(), 0);
        let segments = self.partitions.iter_mut().map(|segments| &mut segments[0]);
        for segment in segments.filter(|it| it.end > it.durable_end) {
            while segment.reserved_end < segment.end {
                fallocate(
                    &segment.file,
                    FallocateFlags::empty(),
                    segment.reserved_end,
                    RESERVATION_BYTES,
                )?;
                segment.reserved_end += RESERVATION_BYTES;
            }
            if is_full(segment) {
                segment.end = round_up_to_block(segment.end);
            }
            let [from, to] = [segment.durable_end, segment.end].map(round_down_to_block);
            writes.push((segment.file.as_raw_fd(), from, to - from));
            logged += ENTRY_HEADER_BYTES + segment.end - to;
            segment.durable_end = segment.end;
        }
        let logged = round_up_to_block(logged);
        let position = if self.log.end + logged > LOG_BYTES { 0 } else { self.log.end };
        writes.push((self.log.file.as_raw_fd(), position, logged));
        self.log.end = position + logged;
        let write = |&(file, position, bytes): &(RawFd, u64, u64)| {
            let source = self.memory[..bytes as usize].as_ptr();
            opcode::Write::new(Fd(file), source, bytes as u32)
                .offset(position)
                .build()
                .user_data(bytes)
        };
        let sync = |it: &(RawFd, u64, u64)| {
            opcode::Fsync::new(Fd(it.0)).flags(FsyncFlags::DATASYNC).build()
        };
        complete(&mut self.ring, &writes.iter().map(write).collect::<Vec<_>>())?;
        if self.args.share_syncs {
            syncfs(&self.log.file)?;
            self.log.file.sync_data()?;
        } else {
            complete(&mut self.ring, &writes.iter().map(sync).collect::<Vec<_>>())?;
        }
        for segments in self.partitions.iter_mut().filter(|it| is_full(&it[0])) {
            segments.push_front(BareSegment::create(self.prng.next_u64().to_string())?);
            if self.args.kept_segments.is_some_and(|kept| segments.len() > kept + 1) {
                let oldest = segments.pop_back().expect("it has two or more");
                self.expired.send(oldest).map_err(|_| "a segment could not be deleted")?;
            }
        }
        Ok(())
    }
}

/// Runs the requests in parallel. The user data of each is its expected result.
fn complete(ring: &mut IoUring, requests: &[squeue::Entry]) -> Result<()> {
    // SAFETY: the requests only read `RoundWriter::memory`, which is never freed or changed.
    unsafe { ring.submission().push_multiple(requests) }?;
    let mut pending = requests.len();
    while pending > 0 {
        ring.submit_and_wait(pending)?;
        for completion in ring.completion() {
            if u64::try_from(completion.result()) != Ok(completion.user_data()) {
                return Err(format!("a write or sync returned {}", completion.result()).into());
            }
            pending -= 1;
        }
    }
    Ok(())
}
