//! DescribeNode, and the names of settings by which earlier commands ask the same.

use millstream::protocol::messages::api_versions::ApiVersionsRequest;
use millstream::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use millstream::protocol::messages::describe_node::DescribeNodeRequest;
use millstream::protocol::{Array, ErrorCode};
use millstream_testing::client::Client;

use super::SecuredBroker;

const SHORTAGE: [&str; 2] =
    ["millstream.transactional.ids.expired.early", "millstream.transactional.ids.refused"];

fn by_api(client: &mut Client, node_id: i32, kind: i8) -> (i16, String) {
    let request = DescribeNodeRequest { node_id, kind, ..Default::default() };
    let response = client.call(0, &request).unwrap();
    (response.error_code, str::from_utf8(response.document).unwrap().to_owned())
}

fn by_names(client: &mut Client, resource_name: &str, names: &[&str]) -> (i16, String) {
    let configuration_keys = Some(Array::new(names));
    let resources =
        [DescribeConfigsResource { resource_type: 4, resource_name, configuration_keys }];
    let request =
        DescribeConfigsRequest { resources: Array::new(&resources), ..Default::default() };
    let result = client.call(4, &request).unwrap().results.iter().next().unwrap();
    (result.error_code, result.configs.iter().map(|it| it.value.unwrap_or("null")).collect())
}

#[test]
fn both_spellings_of_a_query_have_the_same_answers_and_permissions() {
    let broker = SecuredBroker::start("node.id=1");
    broker.admin("millstream topics create hidden");
    let check = format!("millstream slo --check --bootstrap {}", broker.addresses[0].1);
    broker.fails(&check, "could not be judged: could not read the figures of node 1");
    let client = &mut Client::open(broker.addresses[0].1.parse().unwrap()).unwrap();
    for (client_software_name, is_listed) in [("millstream", true), ("other", false)] {
        let request = ApiVersionsRequest {
            client_software_name,
            client_software_version: "1",
            ..Default::default()
        };
        let keys = client.call(3, &request).unwrap().api_keys;
        assert_eq!(keys.iter().any(|it| it.api_key == 19000), is_listed);
    }
    let (denied, found) =
        ((ErrorCode::ClusterAuthorizationFailed.code(), String::new()), |text: &str| {
            (0, text.to_owned())
        });
    (0..11).for_each(|kind| assert_eq!(by_api(client, 1, kind), denied, "{kind}"));
    assert_eq!(by_names(client, "1", &["millstream.figures/groups"]), denied);
    assert_eq!(by_names(client, "", &["millstream.hidden.topics"]), found("null"));

    broker.admin("millstream acls create --principal ANONYMOUS --cluster --operation describe");
    assert_eq!(by_api(client, 1, 5), found("{}"));
    assert_eq!(by_names(client, "1", &["millstream.figures/groups"]), found("{}"));
    assert_eq!(by_api(client, -1, 8), found(r#"{"count":1}"#));
    assert_eq!(by_names(client, "", &["millstream.hidden.topics"]), found("1"));
    assert_eq!([&by_api(client, 1, 7), &by_names(client, "1", &SHORTAGE)], [&denied; 2]);
    let unknown = by_names(client, "1", &["millstream.figures/x"]);
    let invalid = [by_api(client, 2, 0).0, by_api(client, 1, 99).0, unknown.0];
    assert_eq!(invalid, [ErrorCode::InvalidRequest.code(); 3]);

    broker.admin("millstream acls create --principal ANONYMOUS --cluster --operation all");
    assert_eq!(by_api(client, 1, 7), found(r#"{"expired_early":0,"refused":0}"#));
    assert_eq!(by_names(client, "1", &SHORTAGE), found("00"));
}
