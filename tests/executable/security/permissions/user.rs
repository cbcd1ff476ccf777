//! A client that has logged in with SASL PLAIN, and ACLs in a short notation.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use millstream::acl::{AclEffect, AclOperation, AclPattern, AclResource};
use millstream::protocol::ApiKey;
use millstream::record::{BatchBuilder, BatchOptions, NewRecord, Producer};
use millstream::types::{ProducerEpoch, ProducerId, Timestamp};
use millstream_testing::client::{Client, Heard};
use serde_json::{Value, json};

use super::codec::{Codec, hex};

pub const ADMIN: &str = "admin";
/// The password of every user.
pub const PASSWORD: &str = "secret";

pub struct User {
    pub name: String,
    address: SocketAddr,
    client: Client,
}

impl User {
    pub fn log_in(address: SocketAddr, name: &str) -> Self {
        let mut user = Self { name: name.to_owned(), address, client: Client::connect(address) };
        let token = hex(format!("\0{name}\0{PASSWORD}").as_bytes());
        let steps = [
            (ApiKey::SaslHandshake, json!({ "mechanism": "PLAIN" })),
            (ApiKey::SaslAuthenticate, json!({ "auth_bytes": token })),
        ];
        for (api, request) in steps {
            user.send(api, 1, &request);
            let response = Codec::new(api, 1).response(&user.client.frame());
            assert_eq!(response["error_code"], 0, "{name}: {response}");
        }
        user
    }

    pub fn send(&mut self, api: ApiKey, version: i16, request: &Value) {
        self.client.send(&Codec::new(api, version).request(request));
    }

    /// Returns `None` and connects again if the broker has closed the connection.
    pub fn receive(&mut self, api: ApiKey, version: i16) -> Option<Value> {
        let Heard::Frame(frame) = self.client.hear() else {
            *self = Self::log_in(self.address, &self.name);
            return None;
        };
        Some(Codec::new(api, version).response(&frame))
    }

    pub fn call(&mut self, api: ApiKey, version: i16, request: &Value) -> Value {
        self.send(api, version, request);
        self.receive(api, version).expect("a response")
    }

    /// The oldest and newest version of each API that the broker serves and our schema has.
    pub fn served(&mut self) -> BTreeMap<i16, (i16, i16)> {
        let response = self.call(ApiKey::ApiVersions, 0, &Value::Null);
        let apis = response["api_keys"].as_array().unwrap().iter().filter_map(|api| {
            let [key, oldest, newest] = ["api_key", "min_version", "max_version"]
                .map(|it| api[it].as_i64().unwrap() as i16);
            let known = ApiKey::from_key(key)?.versions();
            Some((key, (oldest.max(*known.start()), newest.min(*known.end()))))
        });
        apis.collect()
    }

    /// Creates ACLs, each given as a user and a rule for [`acl`].
    pub fn grant<'a>(&mut self, rules: impl IntoIterator<Item = (&'a str, &'a str)>) {
        let creations: Vec<Value> = rules.into_iter().map(|(user, rule)| acl(user, rule)).collect();
        let response = self.call(ApiKey::CreateAcls, 3, &json!({ "creations": creations }));
        let results = response["results"].as_array().unwrap();
        assert!(results.iter().all(|result| result["error_code"] == 0), "{response}");
    }

    /// Deletes all ACLs of a user.
    pub fn revoke(&mut self, user: &str) {
        const ANY: i8 = 1;
        let filter = json!({
            "resource_type_filter": ANY, "pattern_type_filter": ANY, "operation": ANY,
            "permission_type": ANY, "principal_filter": format!("User:{user}"),
        });
        let response = self.call(ApiKey::DeleteAcls, 3, &json!({ "filters": [filter] }));
        assert_eq!(
            response["filter_results"][0]["matching_acls"][0]["error_code"], 0,
            "{response}"
        );
    }
}

/// Parses `EFFECT OPERATION RESOURCE NAME [HOST]`. A name such as `in-*` is a prefix.
fn acl(user: &str, rule: &str) -> Value {
    let words: Vec<&str> = rule.split(' ').collect();
    let prefix = words[3].strip_suffix('*').filter(|prefix| !prefix.is_empty());
    json!({
        "permission_type": AclEffect::from_name(words[0]).unwrap().code(),
        "operation": AclOperation::from_name(words[1]).unwrap().code(),
        "resource_type": AclResource::from_name(words[2]).unwrap().code(),
        "resource_name": prefix.unwrap_or(words[3]),
        "resource_pattern_type": prefix.map_or(AclPattern::Literal, |_| AclPattern::Prefixed).code(),
        "principal": format!("User:{user}"),
        "host": words.get(4).unwrap_or(&"*"),
    })
}

/// A batch of one record. A transactional one has a producer id that no broker has given out.
pub fn batch(transactional: bool) -> Value {
    let unknown =
        Producer { id: ProducerId::new(1 << 40), epoch: ProducerEpoch::new(0), base_sequence: 0 };
    let producer = if transactional { unknown } else { Producer::NONE };
    let mut builder =
        BatchBuilder::new(BatchOptions { producer, transactional, ..Default::default() });
    let timestamp = Timestamp::new(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64);
    builder
        .append(&NewRecord { timestamp, key: None, value: Some(b"value"), headers: &[] })
        .unwrap();
    let mut bytes = Vec::new();
    builder.finish(&mut bytes).unwrap();
    hex(&bytes).into()
}
