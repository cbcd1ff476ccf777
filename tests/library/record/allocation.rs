//! Memory allocated when decompressing hostile input.

use std::process::Command;
use std::{env, fs};

use millstream::record::{
    BatchHeader, Codec, Compression, DecompressError, HEADER_BYTES, Invalid, Rules, TimestampRule,
    Validation, compress, decompress, validate,
};
use millstream::types::Timestamp;

use crate::allocations::peak_of;

const LIMIT: usize = 1 << 20;
/// Allowance for a decoder's own state.
const STATE_BYTES: usize = 128 * 1024;

#[test]
fn a_bomb_stays_within_the_limit() {
    let zeros = vec![0; 64 << 20];
    for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
        let mut bomb = Vec::new();
        compress(Compression::new(codec), &zeros, &mut bomb);
        let (result, peak) = peak_of(|| decompress(codec, &bomb, LIMIT, &mut Vec::new()));
        assert_eq!(result, Err(DecompressError::TooLarge), "{codec}");
        assert!(peak <= LIMIT + STATE_BYTES, "{codec}: {peak} bytes of {}", bomb.len());
    }
    // A single Snappy block whose declared size is correct and above the limit.
    let block = snap::raw::Encoder::new().compress_vec(&zeros).expect("enough room");
    let (result, peak) = peak_of(|| decompress(Codec::Snappy, &block, LIMIT, &mut Vec::new()));
    assert_eq!((result, peak), (Err(DecompressError::TooLarge), 0));
}

/// Repeats a test of this module in a process without other tests. Returns `true` in that process.
fn is_alone(test: &str) -> bool {
    const ALONE: &str = "MILLSTREAM_TEST_ALONE";
    if env::var_os(ALONE).is_some() {
        return true;
    }
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", &format!("record::allocation::{test}")]).env(ALONE, "1");
    let output = String::from_utf8(command.output().unwrap().stdout).unwrap();
    assert!(output.contains(" 1 passed"), "{output}");
    false
}

#[test]
fn small_input_gets_little_memory_however_much_it_announces() {
    // The peak address space belongs to the process: other tests would raise it or hide its growth.
    if !is_alone("small_input_gets_little_memory_however_much_it_announces") {
        return;
    }
    // An LZ4 frame of blocks of 4 MiB, with a block of three bytes.
    let lz4 = b"\x04\x22\x4d\x18\x60\x70\x73\x03\0\0\0\x10aa\0\0\0\0";
    // A zstd frame of 1 GiB: 8-byte content size, single segment.
    let zstd = b"\x28\xb5\x2f\xfd\xe0\0\0\0\x40\0\0\0\0\x01\0\0";
    // A zstd frame with a window of 2 GiB and no content size.
    let window = b"\x28\xb5\x2f\xfd\x00\xa8\x01\0\0";
    let snappy = b"\xff\xff\xff\xff\x0f\0a";
    let framed = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01\x7f\xff\xff\xff\0";
    let gzip = b"\x1f\x8b\x08\0\0\0\0\0\0\xff\x03\0\0\0\0\0\xff\xff\xff\xff";
    let inputs: [(Codec, &[u8]); 6] = [
        (Codec::Lz4, lz4),
        (Codec::Zstd, zstd),
        (Codec::Zstd, window),
        (Codec::Snappy, snappy),
        (Codec::Snappy, framed),
        (Codec::Gzip, gzip),
    ];
    let virtual_before = virtual_kib();
    for (codec, input) in inputs {
        let ((), peak) = peak_of(|| {
            let _ = decompress(codec, input, 1 << 31, &mut Vec::new());
        });
        assert!(peak <= STATE_BYTES, "{codec}: {peak} bytes for {input:?}");
    }
    // The zstd library uses malloc, which is not counted above.
    let grown = virtual_kib().saturating_sub(virtual_before);
    assert!(grown < 1 << 20, "{grown} KiB of address space");
}

/// The peak address space of the process, in KiB.
fn virtual_kib() -> usize {
    let status = fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("VmPeak:"));
    let words = line.expect("a peak of the address space").trim();
    words.trim_end_matches(" kB").parse().expect("a number of KiB")
}

#[test]
fn a_header_that_announces_much_allocates_nothing() {
    let rules = Rules {
        bytes_max: usize::MAX,
        section_bytes_max: usize::MAX,
        record_bytes_max: usize::MAX,
        zstd_allowed: true,
        transactional_allowed: true,
        keys_required: true,
        timestamps: TimestampRule::LogAppendTime,
        validation: Validation::Full,
        now: Timestamp::NONE,
    };
    let mut bytes = [0; HEADER_BYTES + 20];
    bytes[8..12].copy_from_slice(&i32::MAX.to_be_bytes());
    bytes[16] = 2;
    bytes[57..61].copy_from_slice(&i32::MAX.to_be_bytes());
    let (error, peak) = peak_of(|| validate(&bytes, &rules).err());
    assert_eq!((error, peak), (Some(Invalid::Incomplete), 0));
    let length = (bytes.len() - 12) as u32;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[23..27].copy_from_slice(&(i32::MAX - 1).to_be_bytes());
    let mut header = BatchHeader::decode(&bytes).expect("a whole header");
    header.crc = millstream::record::crc32c(&bytes[21..]);
    bytes[..HEADER_BYTES].copy_from_slice(&header.encode());
    let (error, peak) = peak_of(|| validate(&bytes, &rules).err());
    assert_eq!((error, peak), (Some(Invalid::RecordCount), 0));
}
