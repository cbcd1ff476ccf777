#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    targets::security::key_stores(data);
});
