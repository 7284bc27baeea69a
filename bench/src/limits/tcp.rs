//! Loopback TCP between two pinned threads. Blocking sockets without an executor measure only the kernel.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::stats::new_histogram;
use crate::sys::pin_to_core;

const STREAM_WRITE_BYTES: usize = 1 << 20;
const PING_BYTES: usize = 100;

/// Two ends of a loopback connection.
pub(super) fn pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    let (server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    Ok((client, server))
}

/// Returns bytes per second of one stream with 1 MiB writes, with the sender and the receiver on one core
/// each.
pub(crate) fn stream(cores: (usize, usize), duration: Duration) -> io::Result<f64> {
    let (mut sender, mut receiver) = pair()?;
    let send_thread = thread::spawn(move || -> io::Result<()> {
        pin_to_core(cores.1)?;
        let block = vec![0x5a; STREAM_WRITE_BYTES];
        let start = Instant::now();
        while start.elapsed() < duration {
            sender.write_all(&block)?;
        }
        Ok(())
    });
    let receive_thread = thread::spawn(move || -> io::Result<f64> {
        pin_to_core(cores.0)?;
        let mut block = vec![0; STREAM_WRITE_BYTES];
        let start = Instant::now();
        let mut bytes = 0;
        loop {
            match receiver.read(&mut block)? {
                0 => return Ok(bytes as f64 / start.elapsed().as_secs_f64()),
                read => bytes += read,
            }
        }
    });
    send_thread.join().expect("the sender does not panic")?;
    receive_thread.join().expect("the receiver does not panic")
}

/// Returns the round-trip latencies of 100-byte messages, with both sides blocking in the kernel.
pub(crate) fn ping_pong(cores: (usize, usize), duration: Duration) -> io::Result<Histogram<u64>> {
    let (mut client, mut server) = pair()?;
    let server_thread = thread::spawn(move || -> io::Result<()> {
        pin_to_core(cores.0)?;
        let mut message = [0; PING_BYTES];
        loop {
            match server.read_exact(&mut message) {
                Ok(()) => server.write_all(&message)?,
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    });
    let client_thread = thread::spawn(move || -> io::Result<Histogram<u64>> {
        pin_to_core(cores.1)?;
        let mut histogram = new_histogram();
        let mut message = [0; PING_BYTES];
        let start = Instant::now();
        while start.elapsed() < duration {
            let sent_at = Instant::now();
            client.write_all(&message)?;
            client.read_exact(&mut message)?;
            histogram.saturating_record(sent_at.elapsed().as_nanos() as u64);
        }
        Ok(histogram)
    });
    let histogram = client_thread.join().expect("the client does not panic")?;
    server_thread.join().expect("the server does not panic")?;
    Ok(histogram)
}
