//! Bridges two network interfaces and delays every frame in both directions, for kernels without netem.
//!
//! Existing connections continue, and TCP sees the round-trip time of a long-distance link. The program exits
//! when standard input is closed.
//!
//! Usage: `slow-cable INTERFACE INTERFACE --ms 100`

mod socket;

use clap::Parser;
use socket::FrameSocket;
use std::collections::VecDeque;
use std::io::{self, Read};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// The largest frame that the kernel delivers before segmentation, including its virtio-net header.
const FRAME_BYTES_MAX: usize = 80 << 10;
/// The queue limit of each direction. Excess frames are dropped, as on a real link.
const QUEUED_BYTES_MAX: usize = 256 << 20;
/// The maximum timeout of one poll.
const POLL_TIMEOUT_MAX: Duration = Duration::from_millis(100);

/// Bridge two network interfaces and delay every frame in both directions.
#[derive(Parser)]
struct Arguments {
    /// First network interface.
    one: String,
    /// Second network interface.
    other: String,
    /// Delay in each direction, in milliseconds.
    #[arg(long, default_value_t = 100)]
    ms: u64,
}

/// The delayed frames of one direction, oldest first.
#[derive(Default)]
struct Direction {
    queue: VecDeque<(Instant, Vec<u8>)>,
    bytes: usize,
}

impl Direction {
    /// Queues all received frames for sending at `due`.
    fn fill(&mut self, from: &FrameSocket, buffer: &mut [u8], due: Instant) -> io::Result<()> {
        while let Some(len) = from.receive(buffer)? {
            if self.bytes + len <= QUEUED_BYTES_MAX {
                self.queue.push_back((due, buffer[..len].to_vec()));
                self.bytes += len;
            }
        }
        Ok(())
    }

    /// Sends the frames that are due at `now`.
    fn drain(&mut self, to: &FrameSocket, now: Instant) {
        while self.queue.front().is_some_and(|(due, _)| *due <= now) {
            if let Some((_, frame)) = self.queue.pop_front() {
                self.bytes -= frame.len();
                // The frame is dropped if the interface is down or its queue is full.
                let _ = to.send(&frame);
            }
        }
    }

    fn next_due(&self) -> Option<Instant> {
        self.queue.front().map(|(due, _)| *due)
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    std::thread::spawn(|| {
        let _ = io::stdin().read_to_end(&mut Vec::new());
        std::process::exit(0);
    });
    match run(&arguments) {
        Ok(never) => match never {},
        Err(error) => {
            eprintln!("cannot bridge {} and {}: {error}", arguments.one, arguments.other);
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> io::Result<std::convert::Infallible> {
    let (first, second) = (FrameSocket::open(&arguments.one)?, FrameSocket::open(&arguments.other)?);
    let delay = Duration::from_millis(arguments.ms);
    let (mut forward, mut backward) = (Direction::default(), Direction::default());
    let mut buffer = vec![0; FRAME_BYTES_MAX];
    loop {
        let now = Instant::now();
        forward.fill(&first, &mut buffer, now + delay)?;
        backward.fill(&second, &mut buffer, now + delay)?;
        forward.drain(&second, now);
        backward.drain(&first, now);
        let next = [forward.next_due(), backward.next_due()].into_iter().flatten().min();
        let timeout = next.map_or(POLL_TIMEOUT_MAX, |due| {
            due.saturating_duration_since(Instant::now()).min(POLL_TIMEOUT_MAX)
        });
        socket::wait([&first, &second], timeout)?;
    }
}
