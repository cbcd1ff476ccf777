//! ApiVersions: the versions and features that a broker offers to clients of each generation.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use millstream::protocol::ApiKey;
use millstream::protocol::messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use millstream_testing::client::{ask, decode};
use millstream_testing::folder::Folder;

use super::starting::started;

/// The released API versions: a line for each API with its key, name, lowest and highest version.
const RELEASED: &str = include_str!("../../serve/released_versions.txt");

fn request() -> ApiVersionsRequest<'static> {
    ApiVersionsRequest {
        client_software_name: "serve",
        client_software_version: "1",
        ..Default::default()
    }
}

/// The supported features with their minimum level, as returned for this request version.
fn supported_features(address: SocketAddr, version: i16) -> Vec<(String, i16)> {
    let frame = ask(address, version, &request());
    let response: ApiVersionsResponse<'_> = decode(&frame, version);
    assert_eq!(response.error_code, 0);
    let features = response.supported_features.iter();
    features.map(|feature| (feature.name.to_owned(), feature.min_version)).collect()
}

/// Java clients 3.3 to 3.7 use version 3, and reject a response with a minimum level of 0.
#[test]
fn features_with_level_0_are_offered_from_version_4_on() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &["--cores", "1"]);
    let of_version_4 = supported_features(broker.address, 4);
    assert!(of_version_4.iter().any(|(_, least)| *least == 0), "{of_version_4:?}");
    let mut expected = of_version_4;
    expected.retain(|(_, least)| *least > 0);
    assert!(!expected.is_empty());
    assert_eq!(supported_features(broker.address, 3), expected);
    broker.stop_cleanly();
}

#[test]
fn released_api_versions_stay_served() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &["--cores", "1"]);
    let frame = ask(
        broker.address,
        4,
        &ApiVersionsRequest { client_software_name: "millstream", ..request() },
    );
    let response: ApiVersionsResponse<'_> = decode(&frame, 4);
    let served = response.api_keys.iter().map(|api| {
        let name = ApiKey::from_key(api.api_key).unwrap();
        format!("{} {name} {}-{}", api.api_key, api.min_version, api.max_version)
    });
    let served: BTreeSet<String> = served.collect();
    let lines = RELEASED.lines().filter(|line| !line.starts_with('#'));
    let released: BTreeSet<String> = lines.map(str::to_owned).collect();
    let missing: Vec<_> = released.difference(&served).collect();
    let new: Vec<_> = served.difference(&released).collect();
    assert!(
        missing.is_empty() && new.is_empty(),
        "released but not served: {missing:?}; served but not in released_versions.txt: {new:?}"
    );
    broker.stop_cleanly();
}
