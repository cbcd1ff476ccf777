use std::fs;

use super::*;
use crate::acl::{AclOperation, AclResource};
use crate::types::Principal;

const TIME: Timestamp = Timestamp::new(0);

fn batch(user: &str, events: impl IntoIterator<Item = AuditEvent>) -> AuditBatch {
    let who = Requester { principal: Principal::user(user), host: [10, 0, 0, 1].into() };
    AuditBatch { events: events.into_iter().map(|it| (who.clone(), it, 1)).collect(), dropped: 0 }
}

fn change(api: &'static str, description: &str) -> AuditEvent {
    AuditEvent::Change { api, description: description.to_owned() }
}

fn login(listener: &str, failure: Option<String>) -> AuditEvent {
    AuditEvent::Login { listener: listener.to_owned(), mechanism: "PLAIN".to_owned(), failure }
}

/// Events of each kind, which have `text` in a field.
fn flood(text: &str) -> AuditBatch {
    let access = |outcome| AuditEvent::Access {
        outcome,
        operation: AclOperation::Read,
        resource: AclResource::Topic,
        name: text.to_owned(),
    };
    let events = [
        access(AccessOutcome::Denied),
        access(AccessOutcome::Allowed),
        login(text, None),
        login(text, Some(String::new())),
        change("RenewDelegationToken", text),
    ];
    batch("app", events)
}

#[test]
fn no_flood_pushes_other_changes_or_logins_out_of_the_files() {
    const BYTES_MAX: usize = 1 << 16;
    let folder = std::env::temp_dir().join(format!("millstream-audit-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    let file = AuditFiles::open(folder.join("log").to_str().unwrap(), BYTES_MAX as u64).unwrap();
    let mut writer = AuditWriter {
        file: Some(file),
        queue: Arc::default(),
        counts: Arc::default(),
        reported_drops: 0,
        limiter: Limiter::new(),
    };
    writer.write(TIME, &batch("admin", [login("INSIDE", None), change("CreateAcls", "payroll")]));
    writer.write(TIME, &batch("app", [change("DeleteTopics", "evidence")]));
    let same_api = |text| change("RenewDelegationToken", text);
    writer.write(TIME, &batch("app", ["earlier"; 3].map(same_api)));
    let later = Timestamp::new(60_000);
    writer.write(later, &batch("app", [same_api("just-before")]));
    let mut all = String::new();
    for round in 0..200 {
        writer.write(later, &flood(&format!("round-{round}")));
        let files = fs::read_dir(&folder).unwrap();
        all = files.map(|it| fs::read_to_string(it.unwrap().path()).unwrap()).collect();
        assert!(all.len() <= BYTES_MAX, "{}", all.len());
    }
    fs::remove_dir_all(&folder).unwrap();
    let counts = ["INSIDE", "payroll", "evidence", "round-99", "round-199"]
        .map(|it| all.matches(it).count());
    assert_eq!(counts, [1, 1, 1, 0, 7]);
    assert_eq!(["earlier", "just-before"].map(|it| all.matches(it).count()), [3, 1]);
    assert!(all.lines().all(|line| serde_json::from_str::<Value>(line).is_ok()));
}

#[test]
fn no_flood_takes_the_room_of_others_in_the_queue() {
    let (mut queue, flood) = (AuditQueue::default(), flood(&"x".repeat(1000)));
    assert!((0..10_000).any(|_| queue.push(TIME, flood.clone()) == 5), "the queue is bounded");
    assert_eq!(queue.push(TIME, batch("app", [change("DeleteTopics", &"x".repeat(1000))])), 0);
    let others = batch("admin", flood.events.into_iter().map(|(_, event, _)| event));
    assert_eq!(queue.push(TIME, AuditBatch { dropped: 3, ..others }), 3);
}
