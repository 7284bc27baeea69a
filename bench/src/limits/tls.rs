//! TLS throughput of one core: encryption and decryption in cache, and combined with TCP.
//!
//! Measures AES-GCM on 16 KiB records with aws-lc, which the broker uses.

use std::io::{self, Read, Write};
use std::thread;
use std::time::{Duration, Instant};

use aws_lc_rs::aead::{AES_128_GCM, AES_256_GCM, Aad, Algorithm, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};

use super::tcp;
use crate::sys::{pin_to_core, thread_cpu_time};

/// The maximum plaintext size of a TLS record.
const RECORD_BYTES: usize = 16 << 10;
const TAG_BYTES: usize = 16;
const SEALED_BYTES: usize = RECORD_BYTES + TAG_BYTES;
/// Records per socket write and per clock reading.
const RECORDS_PER_ROUND: usize = 16;
/// The additional authenticated data: the record's type, version and length.
const HEADER: [u8; 5] = [0x17, 3, 3, 0x40, 0x11];

/// TLS throughput in plaintext bytes per second of thread CPU time, so that waits and other processes do not
/// affect it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct TlsLimit {
    /// The cipher as it appears in suite names, such as `AES_128_GCM`.
    pub cipher: String,
    /// Encryption of data in the CPU cache.
    pub encrypt_bytes_per_second: f64,
    /// Decryption of data in the CPU cache.
    pub decrypt_bytes_per_second: f64,
    /// Encryption and sending over loopback TCP; 0 in older results.
    #[serde(default)]
    pub encrypt_and_send_bytes_per_second: f64,
    /// Receiving over loopback TCP and decryption; 0 in older results.
    #[serde(default)]
    pub receive_and_decrypt_bytes_per_second: f64,
}

/// Encrypts records in place. The nonce is the record's number, and the tag follows its content.
struct Key(LessSafeKey);

impl Key {
    fn new(algorithm: &'static Algorithm) -> Option<Key> {
        let key = UnboundKey::new(algorithm, &[7; 32][..algorithm.key_len()]).ok()?;
        Some(Key(LessSafeKey::new(key)))
    }

    fn seal(&self, number: u64, record: &mut [u8]) -> Option<()> {
        let (content, tag) = record.split_at_mut(RECORD_BYTES);
        let computed = self.0.seal_in_place_separate_tag(nonce(number), Aad::from(HEADER), content).ok()?;
        tag.copy_from_slice(computed.as_ref());
        Some(())
    }

    fn open(&self, number: u64, record: &mut [u8]) -> Option<()> {
        self.0.open_in_place(nonce(number), Aad::from(HEADER), record).ok().map(|_| ())
    }
}

fn nonce(number: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[4..].copy_from_slice(&number.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

/// Measures each cipher. The TCP measurements run between `cores`.
pub(crate) fn measure(cores: (usize, usize), duration: Duration) -> io::Result<Vec<TlsLimit>> {
    let ciphers = [("AES_128_GCM", &AES_128_GCM), ("AES_256_GCM", &AES_256_GCM)];
    ciphers.into_iter().map(|(name, algorithm)| measure_one(name, algorithm, cores, duration / 6)).collect()
}

fn measure_one(
    cipher: &str,
    algorithm: &'static Algorithm,
    cores: (usize, usize),
    duration: Duration,
) -> io::Result<TlsLimit> {
    let key = Key::new(algorithm).ok_or_else(crypto_error)?;
    let (encrypt, decrypt) = measure_in_cache(&key, duration).ok_or_else(crypto_error)?;
    Ok(TlsLimit {
        cipher: cipher.to_owned(),
        encrypt_bytes_per_second: encrypt,
        decrypt_bytes_per_second: decrypt,
        encrypt_and_send_bytes_per_second: measure_send(&key, cores, duration)?,
        receive_and_decrypt_bytes_per_second: measure_receive(&key, cores, duration)?,
    })
}

/// Calls `work` with the index and bytes of each record.
fn for_each_record(records: &mut [u8], work: impl Fn(u64, &mut [u8]) -> Option<()>) -> Option<()> {
    records
        .chunks_exact_mut(SEALED_BYTES)
        .enumerate()
        .try_for_each(|(index, record)| work(index as u64, record))
}

fn new_records() -> Vec<u8> {
    vec![0x5a; RECORDS_PER_ROUND * SEALED_BYTES]
}

fn rate(rounds: usize, time: Duration) -> f64 {
    (rounds * RECORDS_PER_ROUND * RECORD_BYTES) as f64 / time.as_secs_f64()
}

/// Returns the encryption and decryption throughput in bytes per second.
fn measure_in_cache(key: &Key, duration: Duration) -> Option<(f64, f64)> {
    let mut records = new_records();
    let (mut encrypt_time, mut decrypt_time) = (Duration::ZERO, Duration::ZERO);
    let (start, mut rounds) = (Instant::now(), 0);
    while rounds == 0 || start.elapsed() < duration {
        let cpu_start = thread_cpu_time();
        for_each_record(&mut records, |number, record| key.seal(number, record))?;
        let cpu_after_encrypt = thread_cpu_time();
        for_each_record(&mut records, |number, record| key.open(number, record))?;
        decrypt_time += thread_cpu_time() - cpu_after_encrypt;
        encrypt_time += cpu_after_encrypt - cpu_start;
        rounds += 1;
    }
    Some((rate(rounds, encrypt_time), rate(rounds, decrypt_time)))
}

fn crypto_error() -> io::Error {
    io::Error::other("cannot encrypt or decrypt a TLS record")
}

/// Returns the bytes per second that the first core encrypts and sends. The second core discards them.
fn measure_send(key: &Key, cores: (usize, usize), duration: Duration) -> io::Result<f64> {
    let (mut sender, mut receiver) = tcp::pair()?;
    thread::scope(|scope| {
        scope.spawn(move || -> io::Result<()> {
            pin_to_core(cores.1)?;
            let mut records = new_records();
            // Runs until the sender closes the connection.
            while receiver.read(&mut records)? > 0 {}
            Ok(())
        });
        let send_thread = scope.spawn(move || {
            pin_to_core(cores.0)?;
            let (mut records, mut rounds) = (new_records(), 0);
            let (start, cpu_start) = (Instant::now(), thread_cpu_time());
            while rounds == 0 || start.elapsed() < duration {
                for_each_record(&mut records, |number, record| key.seal(number, record))
                    .ok_or_else(crypto_error)?;
                sender.write_all(&records)?;
                rounds += 1;
            }
            Ok(rate(rounds, thread_cpu_time() - cpu_start))
        });
        send_thread.join().expect("the sender does not panic")
    })
}

/// Returns the bytes per second that the first core receives from the second and decrypts.
fn measure_receive(key: &Key, cores: (usize, usize), duration: Duration) -> io::Result<f64> {
    let (mut sender, mut receiver) = tcp::pair()?;
    let mut sealed = new_records();
    for_each_record(&mut sealed, |number, record| key.seal(number, record)).ok_or_else(crypto_error)?;
    thread::scope(|scope| {
        scope.spawn(move || -> io::Result<()> {
            pin_to_core(cores.1)?;
            // Runs until the receiver closes the connection.
            loop {
                sender.write_all(&sealed)?;
            }
        });
        let receive_thread = scope.spawn(move || {
            pin_to_core(cores.0)?;
            let (mut records, mut rounds) = (new_records(), 0);
            let (start, cpu_start) = (Instant::now(), thread_cpu_time());
            while rounds == 0 || start.elapsed() < duration {
                receiver.read_exact(&mut records)?;
                for_each_record(&mut records, |number, record| key.open(number, record))
                    .ok_or_else(crypto_error)?;
                rounds += 1;
            }
            Ok(rate(rounds, thread_cpu_time() - cpu_start))
        });
        receive_thread.join().expect("the receiver does not panic")
    })
}
