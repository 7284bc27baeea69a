//! The latency baseline: a minimal server that receives 1 KiB records at a steady rate, syncs them to a
//! zero-filled file, and acknowledges them.
//!
//! It uses blocking threads without a protocol or an executor, so it is a lower bound for a durable broker on
//! this machine. As in a broker, records that arrive during a write are grouped into the next one.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::FileExt;
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::scratch::FILE_BYTES;
use super::tcp::pair;
use crate::stats::new_histogram;
use crate::sys::{AlignedBuffer, pin_to_core};

pub(crate) const RECORD_BYTES: usize = 1024;
const ACK_BYTES: usize = 16;
/// Maximum records per write.
const RECORDS_MAX: usize = 64;
/// Writes are padded to a multiple of this size.
const BLOCK_BYTES: usize = 4096;

/// Sends `rate` records per second, and returns the latencies from their intended send times to their
/// acknowledgments. `file` must be opened with `O_DSYNC`.
pub(crate) fn measure(
    file: &File,
    cores: (usize, usize),
    rate: u32,
    duration: Duration,
) -> io::Result<Histogram<u64>> {
    let (client, server) = pair()?;
    let sender = client.try_clone()?;
    let records = (duration.as_secs_f64() * f64::from(rate)).ceil().max(1.0) as u32;
    let start = Instant::now();
    let due = |record: u32| start + Duration::from_secs(1) / rate * record;
    thread::scope(|scope| {
        let server_thread = scope.spawn(move || serve(server, file, cores.0));
        let send_thread = scope.spawn(move || send(sender, (0..records).map(due), cores.1));
        let receive_thread = scope.spawn(move || receive(client, (0..records).map(due), cores.1));
        let latencies = receive_thread.join().expect("the receiver does not panic")?;
        send_thread.join().expect("the sender does not panic")?;
        server_thread.join().expect("the server does not panic")?;
        Ok(latencies)
    })
}

fn send(mut socket: TcpStream, due: impl Iterator<Item = Instant>, core: usize) -> io::Result<()> {
    pin_to_core(core)?;
    let record = [0x5a; RECORD_BYTES];
    for due in due {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        socket.write_all(&record)?;
    }
    Ok(())
}

fn receive(
    mut socket: TcpStream,
    due: impl Iterator<Item = Instant>,
    core: usize,
) -> io::Result<Histogram<u64>> {
    pin_to_core(core)?;
    let mut latencies = new_histogram();
    let mut ack = [0; ACK_BYTES];
    for due in due {
        socket.read_exact(&mut ack)?;
        latencies.saturating_record(due.elapsed().as_nanos() as u64);
    }
    socket.shutdown(std::net::Shutdown::Both)?;
    Ok(latencies)
}

fn serve(mut socket: TcpStream, file: &File, core: usize) -> io::Result<()> {
    pin_to_core(core)?;
    let mut buffer = AlignedBuffer::new(RECORDS_MAX * RECORD_BYTES);
    let (mut filled, mut position) = (0, 0);
    loop {
        filled += match socket.read(&mut buffer.as_mut()[filled..])? {
            0 => return Ok(()),
            received => received,
        };
        let records = filled / RECORD_BYTES;
        if records == 0 {
            continue;
        }
        let bytes = records * RECORD_BYTES;
        let checksum = crc32c::crc32c(&buffer.as_ref()[..bytes]);
        let padded_bytes = bytes.next_multiple_of(BLOCK_BYTES);
        if position + padded_bytes as u64 > FILE_BYTES {
            position = 0;
        }
        file.write_all_at(&buffer.as_ref()[..padded_bytes], position)?;
        position += padded_bytes as u64;
        let mut acks = [0; RECORDS_MAX * ACK_BYTES];
        acks[..4].copy_from_slice(&checksum.to_le_bytes());
        socket.write_all(&acks[..records * ACK_BYTES])?;
        buffer.as_mut().copy_within(bytes..filled, 0);
        filled -= bytes;
    }
}
