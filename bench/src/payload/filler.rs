//! The contents of record values. Their compressibility determines the results of a run with compression.

use super::random::Random;

/// Kinds of filler.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum FillerKind {
    /// JSON application events; compresses to about a third with zstd or gzip, and to half with lz4 or snappy
    Text,
    /// Incompressible random bytes
    Random,
    /// All zeros; shows the minimum cost of a codec
    Zeros,
}

impl FillerKind {
    /// The value of `--payload`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            FillerKind::Text => "text",
            FillerKind::Random => "random",
            FillerKind::Zeros => "zeros",
        }
    }
}

const WORDS: usize = 4096;
const SYLLABLES: [&str; 32] = [
    "an", "ber", "co", "dra", "el", "fi", "gor", "ha", "in", "ju", "ka", "lo", "mer", "ne", "or", "pa",
    "qui", "re", "sta", "ti", "u", "ver", "wen", "xa", "yo", "zu", "ment", "sion", "er", "al", "ing", "pre",
];

/// An endless stream of filler bytes.
pub(crate) struct Filler {
    kind: FillerKind,
    random: Random,
    words: Vec<String>,
    /// The current text event, of which the first `consumed` bytes have been used.
    event: Vec<u8>,
    consumed: usize,
}

impl Filler {
    /// The output is deterministic.
    pub(crate) fn new(kind: FillerKind) -> Filler {
        let mut random = Random::new(0x0b5e_55ed);
        let mut word = || {
            let syllables = 1 + random.next() % 4;
            (0..syllables).map(|_| SYLLABLES[(random.next() % SYLLABLES.len() as u64) as usize]).collect()
        };
        let words = (0..WORDS).map(|_| word()).collect();
        Filler { kind, random, words, event: Vec::new(), consumed: 0 }
    }

    /// Appends the next `len` bytes to `out`.
    pub(crate) fn fill(&mut self, len: usize, out: &mut Vec<u8>) {
        let end = out.len() + len;
        match self.kind {
            FillerKind::Zeros => out.resize(end, 0),
            FillerKind::Random => {
                while out.len() < end {
                    let word = self.random.next().to_ne_bytes();
                    out.extend_from_slice(&word[..word.len().min(end - out.len())]);
                }
            }
            FillerKind::Text => {
                while out.len() < end {
                    if self.consumed == self.event.len() {
                        self.make_event();
                    }
                    let part = (end - out.len()).min(self.event.len() - self.consumed);
                    out.extend_from_slice(&self.event[self.consumed..self.consumed + part]);
                    self.consumed += part;
                }
            }
        }
    }

    /// Picks a word by Zipf's law: as in natural text, the n-th word is n times as rare as the first.
    fn word(&mut self) -> &str {
        let rank = (WORDS as f64).powf(self.random.unit()) as usize;
        &self.words[rank.min(WORDS) - 1]
    }

    fn make_event(&mut self) {
        let id = self.random.next();
        let level = ["INFO", "INFO", "INFO", "INFO", "WARN", "ERROR"][(id % 6) as usize];
        let service = self.word().to_owned();
        let millis = self.random.next() % 10_000;
        let count = 4 + self.random.next() % 20;
        let text: Vec<String> = (0..count).map(|_| self.word().to_owned()).collect();
        self.event = format!(
            "{{\"id\":\"{id:016x}\",\"level\":\"{level}\",\"service\":\"{service}\",\"took_ms\":{millis},\"message\":\"{}\"}}\n",
            text.join(" ")
        )
        .into_bytes();
        self.consumed = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::compression::{Compression, compress};

    /// The compressed size of 64 KiB of filler, divided by its original size.
    fn compression_ratio(kind: FillerKind, codec: Compression) -> f64 {
        let mut uncompressed = Vec::new();
        Filler::new(kind).fill(64 << 10, &mut uncompressed);
        let mut compressed = Vec::new();
        compress(codec, None, &uncompressed, &mut compressed).expect("compresses");
        compressed.len() as f64 / uncompressed.len() as f64
    }

    #[test]
    fn each_filler_kind_compresses_as_documented() {
        for (codec, expected) in [
            (Compression::Zstd, 0.33),
            (Compression::Gzip, 0.33),
            (Compression::Lz4, 0.5),
            (Compression::Snappy, 0.5),
        ] {
            let text = compression_ratio(FillerKind::Text, codec);
            assert!((text - expected).abs() < 0.08, "text with {codec}: {text}");
            assert!(compression_ratio(FillerKind::Random, codec) > 0.99, "{codec}");
            assert!(compression_ratio(FillerKind::Zeros, codec) < 0.06, "{codec}");
        }
    }

    #[test]
    fn filler_is_deterministic_and_independent_of_chunking() {
        for kind in [FillerKind::Text, FillerKind::Random, FillerKind::Zeros] {
            let (mut whole, mut parts) = (Vec::new(), Vec::new());
            Filler::new(kind).fill(8000, &mut whole);
            let mut filler = Filler::new(kind);
            // Random filler is made in words of eight bytes.
            (0..10).for_each(|_| filler.fill(800, &mut parts));
            assert!(whole == parts, "{kind:?}");
        }
    }
}
