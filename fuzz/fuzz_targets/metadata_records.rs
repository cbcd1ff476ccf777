#![no_main]

use std::sync::LazyLock;

static BEFORE: LazyLock<Vec<Vec<u8>>> =
    LazyLock::new(|| targets::cluster::controller().cluster_image().kafka_records());

libfuzzer_sys::fuzz_target!(|data: &[u8]| targets::cluster::metadata_record(&BEFORE, data));
