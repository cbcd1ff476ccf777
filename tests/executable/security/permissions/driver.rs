//! Sends the requests of `cases.yaml` as every user, and reduces the responses to what ACLs decide.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use millstream::acl::{AclOperation, AclResource, CLUSTER_NAME};
use millstream::protocol::{ApiKey, ErrorCode};
use millstream_testing::waiting::eventually;
use serde::Deserialize;
use serde_json::Value;

use super::transcript::Transcript;
use super::user::{ADMIN, User, batch};

/// The fields that name a resource.
const NAMES: [&str; 9] = [
    "name",
    "topic",
    "topic_name",
    "topic_id",
    "group_id",
    "transactional_id",
    "key",
    "resource_name",
    "user",
];

/// `cases.yaml`, which explains the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    users: BTreeMap<String, Vec<String>>,
    setup: Vec<Case>,
    cases: Vec<Case>,
}

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
struct Case {
    api: String,
    what: String,
    request: Value,
    from: Option<i16>,
    to: Option<i16>,
    newest: bool,
    by: Vec<String>,
    show: Vec<String>,
    hide: Vec<String>,
    silent: bool,
    until: Option<String>,
    keep: BTreeMap<String, String>,
    before: Vec<Case>,
}

impl Case {
    fn api(&self) -> ApiKey {
        let api = ApiKey::all().find(|api| api.name() == self.api);
        api.unwrap_or_else(|| panic!("there is no API {}", self.api))
    }
}

impl Plan {
    /// Reads the plan, and adds a user for each single permission.
    pub fn load() -> Self {
        let mut plan: Self = serde_saphyr::from_str(&super::data("cases.yaml")).unwrap();
        for resource in AclResource::ALL {
            let name = match resource {
                AclResource::Cluster => CLUSTER_NAME,
                AclResource::DelegationToken => "*",
                AclResource::User => "User:in-*",
                AclResource::Topic | AclResource::Group | AclResource::TransactionalId => "in-*",
            };
            for operation in resource.operations().iter().chain([&AclOperation::All]) {
                let (resource, operation) = (resource.name(), operation.name());
                let user = format!("{resource}-{operation}").to_lowercase();
                plan.users.insert(user, vec![format!("ALLOW {operation} {resource} {name}")]);
            }
        }
        plan
    }

    pub fn users(&self) -> Vec<&str> {
        self.users.keys().map(String::as_str).filter(|name| *name != "*").collect()
    }

    pub fn covers(&self, api: ApiKey) -> bool {
        self.cases.iter().any(|case| case.api() == api && case.by.is_empty())
    }

    /// Runs all cases against a new cluster. With a `recorded` transcript, only the newest version
    /// is sent by all users. Older ones are sent by one user for each recorded outcome.
    pub fn run(&self, address: SocketAddr, recorded: Option<&Transcript>) -> Transcript {
        let mut admin = User::log_in(address, ADMIN);
        let rules = self
            .users
            .iter()
            .flat_map(|(user, rules)| rules.iter().map(move |rule| (user.as_str(), rule.as_str())));
        admin.grant(rules);
        let mut driver = Driver { served: admin.served(), ..Driver::default() };
        driver.values.insert("$batch".to_owned(), batch(false));
        driver.values.insert("$transactional-batch".to_owned(), batch(true));
        self.setup.iter().for_each(|step| driver.prepare(&mut admin, step));
        let mut users: Vec<User> =
            self.users().iter().map(|it| User::log_in(address, it)).collect();
        let mut transcript = Transcript::default();
        for case in &self.cases {
            let title = format!("{} {}", case.api, case.what);
            let title = title.trim_end();
            // The last line of a failed test's output names its case.
            println!("{title}");
            let versions = driver.versions(case);
            for version in versions.clone() {
                let mut seen = BTreeSet::new();
                let mut is_due = |user: &str| {
                    let outcome = recorded.and_then(|it| it.outcome(title, version, user));
                    version == *versions.end() || outcome.is_none_or(|it| seen.insert(it))
                };
                for user in users.iter_mut().filter(|it| {
                    (case.by.is_empty() || case.by.contains(&it.name)) && is_due(&it.name)
                }) {
                    driver.requests += 1;
                    case.before.iter().for_each(|step| driver.prepare(&mut admin, step));
                    let outcome = driver.settle(user, case, version, |_| true);
                    transcript.insert(title, version, &user.name, outcome);
                }
            }
        }
        transcript
    }
}

#[derive(Default)]
struct Driver {
    served: BTreeMap<i16, (i16, i16)>,
    /// The values of placeholders, by their names with `$`.
    values: BTreeMap<String, Value>,
    requests: usize,
}

impl Driver {
    fn versions(&self, case: &Case) -> core::ops::RangeInclusive<i16> {
        // Kafka serves the telemetry APIs even if it does not list them.
        let listed = self.served.get(&case.api().key()).copied();
        let (oldest, newest) = listed.unwrap_or(case.api().versions().into_inner());
        let newest = case.to.unwrap_or(newest);
        (if case.newest { newest } else { case.from.unwrap_or(oldest) })..=newest
    }

    fn unique(&self) -> String {
        format!("u{:06}", self.requests)
    }

    /// Repeats a step of the admin until it succeeds, since coordinators and leaders need time.
    fn prepare(&mut self, admin: &mut User, step: &Case) {
        let version = *self.versions(step).end();
        self.settle(admin, step, version, |it| {
            !it.replace("!TOPIC_ALREADY_EXISTS", "").contains('!')
        });
    }

    fn settle(
        &mut self,
        user: &mut User,
        case: &Case,
        version: i16,
        is_good: fn(&str) -> bool,
    ) -> String {
        let api = case.api();
        let ask = || {
            user.send(api, version, &self.fill(&case.request));
            let response = if case.silent {
                user.send(ApiKey::ApiVersions, 0, &Value::Null);
                user.receive(ApiKey::ApiVersions, 0).map(|_| Value::from("open"))
            } else {
                user.receive(api, version)
            }?;
            Some((self.outcome(case, &response, true).replace(&self.unique(), "$unique"), response))
        };
        let is_final = |(outcome, _): &(String, Value)| {
            is_good(outcome) && case.until.as_ref().is_none_or(|text| outcome.contains(text))
        };
        let Some((outcome, response)) = eventually(ask, |it| it.as_ref().is_none_or(is_final))
        else {
            return "closed".to_owned();
        };
        for (name, pointer) in case.keep.iter().filter(|_| !outcome.contains('!')) {
            self.values.insert(format!("${name}"), response.pointer(pointer).unwrap().clone());
        }
        outcome
    }

    fn fill(&self, value: &Value) -> Value {
        match value {
            Value::String(text) if text.starts_with('$') => self.values[text].clone(),
            Value::String(text) if text.contains('$') => {
                text.replace("$unique", &self.unique()).into()
            }
            Value::Array(all) => all.iter().map(|it| self.fill(it)).collect(),
            Value::Object(all) => {
                all.iter().map(|(name, it)| (name.clone(), self.fill(it))).collect()
            }
            other => other.clone(),
        }
    }

    /// Keeps error codes, names, authorized operations and the fields in `show`, in a fixed order.
    fn outcome(&self, case: &Case, value: &Value, is_shown: bool) -> String {
        let join = |mut parts: Vec<String>, open: &str, close: &str| {
            parts.retain(|part| !part.is_empty());
            parts.sort();
            match &parts[..] {
                [] => String::new(),
                [only] => only.clone(),
                _ => format!("{open}{}{close}", parts.join(" ")),
            }
        };
        match value {
            Value::Array(all) => {
                join(all.iter().map(|it| self.outcome(case, it, is_shown)).collect(), "[", "]")
            }
            Value::Object(all) => {
                let fields = all.iter().filter(|(name, _)| !case.hide.contains(name));
                join(fields.map(|(name, it)| self.field(case, name, it)).collect(), "(", ")")
            }
            Value::String(text) if is_shown => {
                let kept = self.values.iter().find(|(_, it)| *it == value).map(|(name, _)| name);
                let is_zero = text.bytes().all(|digit| digit == b'0');
                if is_zero { String::new() } else { kept.unwrap_or(text).clone() }
            }
            Value::Number(_) | Value::Bool(_) if is_shown => value.to_string(),
            _ => String::new(),
        }
    }

    fn field(&self, case: &Case, name: &str, value: &Value) -> String {
        match value.as_i64() {
            Some(0) if name.ends_with("error_code") => "ok".to_owned(),
            Some(code) if name.ends_with("error_code") => {
                format!("!{}", ErrorCode::from_code(code as i16).unwrap().name())
            }
            Some(bits @ 0..) if name.ends_with("authorized_operations") => format!("may={bits:#x}"),
            _ if name == "records" && value.as_str().is_some_and(|it| !it.is_empty()) => {
                name.to_owned()
            }
            _ => self.outcome(
                case,
                value,
                NAMES.contains(&name) || case.show.iter().any(|it| it == name),
            ),
        }
    }
}
