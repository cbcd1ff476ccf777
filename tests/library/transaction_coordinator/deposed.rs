//! A coordinator with other replicas may have been deposed without knowing it.

use millstream::coordinator::transaction::TransactionError;
use millstream::metadata::TRANSACTIONS_TOPIC;
use millstream::planted::{Bug, plant};

use super::*;

const FINAL: [TransactionError; 4] = [NotAdded, InvalidState, Fenced, UnknownProducer];

/// Sends one request for each error of `FINAL`. A successor could have granted them all.
fn asked() -> (TestHost, [ReplyId; 4]) {
    let mut host = initialized(0);
    host.cluster.replicas = 3;
    host.cluster.topic(TRANSACTIONS_TOPIC, 1);
    host.machine.metadata_changed(&host.cluster.image);
    let verify =
        ProducerRequest::Verify { producer: epoch(0), partition: host.cluster.partition("t/0") };
    let add = host.add(epoch(1), "t/0");
    let requests = [("id", verify), ("id", end(0, true, V1)), ("id", add.clone()), ("other", add)];
    let replies = requests.map(|(id, request)| {
        host.id = id.into();
        host.send(request)
    });
    host.pass(0);
    (host, replies)
}

fn errors(host: &TestHost, replies: [ReplyId; 4]) -> [Option<TransactionError>; 4] {
    replies.map(|it| host.response(it).map(Result::unwrap_err))
}

#[test]
fn final_refusals_wait_for_one_later_record_that_changes_nothing() {
    let (mut host, replies) = asked();
    let (census, later) = (host.machine.census(), host.send(end(0, true, V1)));
    assert_eq!(errors(&host, replies), [None; 4]);
    assert_eq!(host.commit(), [Dead]);
    assert_eq!((errors(&host, replies), host.response(later)), (FINAL.map(Some), None));
    assert_eq!((host.commit(), host.response(later)), (vec![Dead], Some(Err(UnknownProducer))));
    host.restart();
    assert_eq!((host.commit(), host.machine.census()), (vec![], census));
}

#[test]
fn a_deposed_coordinator_gives_only_retriable_errors() {
    let after = |event: fn(&mut TestHost)| {
        let (mut host, replies) = asked();
        event(&mut host);
        errors(&host, replies)
    };
    let fail = |host: &mut TestHost| drop(host.answer_appends(Err(AppendFailure::NotLeader)));
    assert_eq!(after(fail), [Some(NotCoordinator); 4]);
    assert_eq!(after(TestHost::restart), [Some(NotCoordinator); 4]);
    assert_eq!(after(|host| host.pass(5_000)), [Some(Unavailable); 4]);
    plant(Some(Bug::RefuseWhileDeposed));
    assert_eq!(after(fail), FINAL.map(Some));
    plant(None);
}
