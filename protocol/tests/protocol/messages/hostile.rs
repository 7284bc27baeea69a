//! Malformed and malicious frames. Decoding them must not panic, and must stay within the memory bound.

use crate::counting_allocator::peak_of;
use crate::gen_values::{Gen, Generate};
use protocol::{Decoder, Encoder, Message, messages, wire::MEMORY_FACTOR};

/// Decodes a frame and checks that its peak memory stays within the documented bound.
fn attack<'a, M: Message<'a>>(frame: &'a [u8], version: i16) -> Option<M> {
    let (message, allocated) = peak_of(|| M::decode(&mut Decoder::new(frame), version));
    let allowed = MEMORY_FACTOR * frame.len();
    assert!(allocated <= allowed, "{} v{version}: {allocated} bytes for a frame of {}", M::NAME, frame.len());
    message.ok()
}

fn encode<'a, M: Message<'a>>(message: &M, version: i16) -> Vec<u8> {
    let mut e = Encoder::new();
    message.encode(&mut e, version).unwrap_or_else(|problem| panic!("{} v{version}: {problem}", M::NAME));
    e.finish_contiguous().to_vec()
}

/// Length prefixes that far exceed any test frame, as four-byte integers and as varints.
const HUGE: [&[u8]; 5] = [
    &[0x7f, 0xff, 0xff, 0xff],
    &[0xff, 0xff, 0xff, 0xff, 0x07],
    &[0x80, 0x80, 0x80, 0x80, 0x08],
    &[0xff, 0xff, 0xff, 0xff, 0x0f],
    &[0x00, 0x0f, 0xff, 0xff],
];

macro_rules! attacks {
    ($($kind:tt, $module:ident, $message:ident, $key:literal, $low:literal, $high:literal;)*) => {
        #[test]
        fn a_huge_length_anywhere_in_any_message_stays_within_the_bound() {
            $(crate::gen_values::apart(|| for version in messages::$module::$message::VERSIONS {
                let value: messages::$module::$message = Generate::generate(&mut Gen::new(3), version);
                let honest = encode(&value, version);
                let step = 1 + honest.len() / 200;
                for position in (0..=honest.len()).step_by(step) {
                    for huge in HUGE {
                        let mut frame = honest[..position].to_vec();
                        frame.extend_from_slice(huge);
                        frame.extend_from_slice(&honest[(position + huge.len()).min(honest.len())..]);
                        attack::<messages::$module::$message>(&frame, version);
                    }
                }
            });)*
        }

        #[test]
        fn a_frame_of_one_repeated_byte_stays_within_the_bound() {
            $(crate::gen_values::apart(|| for version in messages::$module::$message::VERSIONS {
                for byte in [0, 1, 2, 3, 0x0f, 0x7f, 0x80, 0xff] {
                    attack::<messages::$module::$message>(&[byte; 3000], version);
                }
            });)*
        }

        #[test]
        fn random_and_damaged_frames_never_panic_and_decoded_ones_round_trip() {
            $(crate::gen_values::apart(|| for version in messages::$module::$message::VERSIONS {
                let mut g = Gen::new(version as u64);
                for round in 0..60u64 {
                    let mut frame = if round % 3 == 0 {
                        (0..g.below(300)).map(|_| g.bits() as u8).collect()
                    } else {
                        let value: messages::$module::$message = Generate::generate(&mut g, version);
                        encode(&value, version)
                    };
                    for _ in 0..round % 4 {
                        if !frame.is_empty() {
                            let position = g.below(frame.len() as u64) as usize;
                            frame[position] ^= 1 << g.below(8);
                        }
                    }
                    if let Some(read) = attack::<messages::$module::$message>(&frame, version) {
                        let once = encode(&read, version);
                        let again = attack::<messages::$module::$message>(&once, version).expect("our own bytes");
                        assert_eq!(encode(&again, version), once, "{} v{version}", stringify!($message));
                    }
                }
            });)*
        }
    };
}

protocol::for_each_message!(attacks);

#[test]
fn the_allocation_counter_counts() {
    assert!(peak_of(|| drop(std::hint::black_box(vec![0u8; 12345]))).1 >= 12345);
}
