#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    millstream::mirror::copy::rehearse(data);
});
