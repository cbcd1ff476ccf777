//! The clients of the three protocols, against servers with the habits of real stores.

use std::fs::File;
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::thread;

use rustix::fs::{MemfdFlags, memfd_create};

use super::server::{self, StoreKind};
use crate::config::{BucketLocation, CloudApi, CloudSettings, Secret};
use crate::open_store;
use crate::service::SharedStore;
use crate::tier::{BucketError, Precondition};

const GOOGLE_KEY: &str =
    r#"{"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true}"#;

/// Starts a server, and opens it with the settings that its kind needs, as `change` leaves them.
fn open(kind: StoreKind, change: impl FnOnce(&mut CloudSettings)) -> Result<SharedStore, String> {
    let address = server::start(kind);
    let mut key = File::from(memfd_create("key", MemfdFlags::CLOEXEC).unwrap());
    key.write_all(GOOGLE_KEY.as_bytes()).unwrap();
    let proxy = (kind == StoreKind::BehindProxy).then(|| format!("http://a:b@{address}"));
    let mut settings = CloudSettings {
        api: match kind {
            StoreKind::Google => CloudApi::Google,
            StoreKind::Azure => CloudApi::Azure,
            _ => CloudApi::S3,
        },
        bucket: "b".to_owned(),
        prefix: "p".to_owned(),
        endpoint: Some(format!("http://{address}")),
        region: None,
        key: Some(("test".to_owned(), Secret("dGVzdA==".to_owned()))),
        credentials_file: Some(format!("/proc/self/fd/{}", key.as_raw_fd())),
        asks_metadata_service: false,
        authorities_file: None,
        proxy: Some(Secret(proxy.unwrap_or("none".to_owned()))),
        encryption: (kind == StoreKind::Encrypting).then(|| "aws:kms".to_owned()),
        kms_key: (kind == StoreKind::Encrypting).then(|| "k".to_owned()),
    };
    change(&mut settings);
    open_store(&BucketLocation::Cloud(Box::new(settings)))
}

fn read_range(store: &SharedStore, key: &str, start: u64) -> Vec<u8> {
    let mut read = Vec::new();
    assert_eq!(store.stream(key, start..start + 4, &mut |piece| read.extend(piece)), Ok(true));
    read
}

#[test]
fn every_kind_of_store_serves_every_request() {
    use StoreKind::{Azure, BehindProxy, Ceph, Encrypting, Google, ObjectLock, Strict};
    for kind in [Strict, Ceph, ObjectLock, Encrypting, BehindProxy, Google, Azure] {
        println!("{kind:?}");
        let store = open(kind, |_| {}).unwrap();
        let put = |text: &str, precondition| store.put("c/manifest", text.into(), precondition);
        assert_eq!(store.get("c/manifest"), Ok(None));
        let first = put("one", Precondition::Absent).unwrap();
        assert_eq!(put("no", Precondition::Absent), Err(BucketError::Conflict));
        let second = put("two", Precondition::Unchanged(first.clone())).unwrap();
        assert_eq!(put("no", Precondition::Unchanged(first)), Err(BucketError::Conflict));
        assert_eq!(store.get("c/manifest"), Ok(Some(("two".into(), second))));

        let mut writer = store.create("c/t/parts").unwrap();
        writer.write(&vec![0; 8 << 20]).and_then(|()| writer.write(b"end")).unwrap();
        writer.finish().unwrap();
        assert_eq!(read_range(&store, "c/t/parts", (8 << 20) - 1), b"\0end");
        assert_eq!(store.list("c/").unwrap(), ["manifest", "t/"]);
        store.delete(&["c/missing", "c/t/parts"].map(str::to_owned)).unwrap();
        assert_eq!(store.list("c/").unwrap(), ["manifest"]);
    }
}

#[test]
fn a_missing_bucket_does_not_pass_for_an_empty_one() {
    for (kind, code) in
        [(StoreKind::Google, "NoSuchBucket"), (StoreKind::Azure, "ContainerNotFound")]
    {
        let store = open(kind, |it| it.bucket = "other".to_owned()).unwrap();
        let failure = Err(BucketError::Failed(format!("bucket other: {code}: gone")));
        assert_eq!(store.get("c/manifest").map(drop), failure);
        assert_eq!(store.delete(&["c/manifest".to_owned()]), failure);
    }
}

#[test]
fn the_probe_names_the_fault_of_an_unfit_store() {
    for (kind, words) in [
        (StoreKind::Google, "gs://"),
        (StoreKind::NeverMatching, "without quotes"),
        (StoreKind::WithoutConditions, "does not enforce"),
    ] {
        let store = open(kind, |it| it.api = CloudApi::S3).unwrap();
        let refusal = store.put("c/manifest", Vec::new(), Precondition::Absent).unwrap_err();
        assert!(refusal.to_string().contains(words), "{refusal}");
        assert_eq!(store.list("c/"), Ok(Vec::new()));
    }
}

#[test]
fn encryption_that_cannot_be_applied_is_refused() {
    for (kind, words) in [("kms", "must be AES256"), ("AES256", "kms.key.id needs")] {
        let opened = open(StoreKind::Encrypting, |it| it.encryption = Some(kind.to_owned()));
        assert!(opened.is_err_and(|it| it.contains(words)), "{kind}");
    }
}

#[test]
fn a_stalled_download_is_repeated() {
    thread::scope(|scope| {
        for (sends_head, is_range) in [(true, true), (true, false), (false, true)] {
            scope.spawn(move || {
                let store = open(StoreKind::Stalling { sends_head }, |_| {}).unwrap();
                store.put("o", "four".into(), Precondition::None).unwrap();
                let whole = || store.get("o").unwrap().unwrap().0;
                assert_eq!(if is_range { read_range(&store, "o", 0) } else { whole() }, b"four");
            });
        }
    });
}
