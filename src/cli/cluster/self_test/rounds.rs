//! Orders the measurements in rounds. In each round, every broker measures one subject.

use std::collections::BTreeMap;
use std::thread;

use crate::calls::SELF_TEST_KIND;
use crate::cli::CliError;
use crate::cli::output::Progress;
use crate::client::nodes::{self, RegisteredBroker};
use crate::client::{ClientError, Cluster, quorum, silence_notices};
use crate::insight::self_test::{SelfTestRemark, SelfTestResults, subject_name};
use crate::protocol::ErrorCode;
use crate::protocol::messages::describe_node::{DescribeNodeRequest, DescribeNodeResponse};
use crate::runtime::self_test::{
    NodeEquipment, SelfTestAnswer, SelfTestLimits, SelfTestOrder, SelfTestSubject,
};

type SubjectsByNode = BTreeMap<i32, SelfTestSubject>;
type OrderResult = Result<SelfTestAnswer, ClientError>;

struct SelfTestRun {
    cluster: Cluster,
    /// A broker that stops responding is removed, so that its timeouts do not add up.
    brokers: BTreeMap<i32, RegisteredBroker>,
    results: SelfTestResults,
}

/// Also returns the running nodes that are only controllers, which take no orders.
pub(super) fn measure(
    mut cluster: Cluster,
    limits: SelfTestLimits,
) -> Result<(SelfTestResults, Vec<i32>), CliError> {
    let brokers = nodes::registered(&mut cluster)?;
    if brokers.is_empty() {
        bail!("the cluster lists no broker: see `millstream cluster status`");
    }
    let mut run = SelfTestRun { cluster, brokers, results: SelfTestResults::default() };
    let rounds = plan(&run.equipment()?);
    let controllers = run.controllers();
    // A broker responds only at the end of its measurement.
    silence_notices();
    run.cluster.set_timeout(run.cluster.timeout().saturating_add(limits.duration()));
    let (mut progress, count) = (Progress::new(), rounds.len());
    for (index, round) in rounds.into_iter().enumerate() {
        progress.show("measuring", index + 1, count);
        run.perform(round, limits);
    }
    Ok((run.results, controllers))
}

/// In a round of links, each broker sends to one peer and receives from one, as in replication.
fn plan(equipment: &BTreeMap<i32, NodeEquipment>) -> Vec<SubjectsByNode> {
    let nodes = || equipment.keys().copied();
    let links = (1..equipment.len())
        .map(|shift| nodes().zip(nodes().cycle().skip(shift).map(SelfTestSubject::Link)).collect());
    let mut rounds: Vec<SubjectsByNode> = links.collect();
    for index in 0..equipment.values().map(|it| it.directories.len()).max().unwrap_or(0) {
        let disks = equipment.iter().filter_map(|(node, it)| {
            Some((*node, SelfTestSubject::Disk(it.directories.get(index)?.clone())))
        });
        rounds.push(disks.collect());
    }
    let with_bucket = nodes().filter(|node| equipment[node].has_bucket);
    rounds.push(with_bucket.map(|node| (node, SelfTestSubject::Bucket)).collect());
    rounds.retain(|round| !round.is_empty());
    rounds
}

fn ask(mut cluster: Cluster, node_id: i32, address: &str, order: &SelfTestOrder) -> OrderResult {
    let name = &serde_json::to_string(order).expect("an order has no map");
    let request = DescribeNodeRequest { node_id, kind: SELF_TEST_KIND, name, ..Default::default() };
    let answer = cluster.ask_at_most(address, i16::MAX, &request)?;
    let response: DescribeNodeResponse<'_> = answer.decode()?;
    if response.error_code != 0 {
        let what = format!("node {node_id} refuses");
        return Err(ClientError::refused(what, response.error_code, response.error_message));
    }
    serde_json::from_slice(response.document).map_err(|error| ClientError::Malformed {
        address: address.to_owned(),
        reason: error.to_string(),
    })
}

/// Explains an answer that lacks the ordered result.
fn reason(answer: OrderResult) -> String {
    match answer {
        Ok(SelfTestAnswer::Problem(problem)) => problem,
        Ok(_) => "the node's answer does not match the order".to_owned(),
        Err(ClientError::Unsupported { .. }) => {
            "it runs Kafka, or a release without the self-test".to_owned()
        }
        Err(ClientError::Refused { code: Some(ErrorCode::InvalidRequest), detail, .. }) => {
            format!("it may run a release without the self-test: {detail}")
        }
        Err(error) => error.cause(),
    }
}

impl SelfTestRun {
    fn cannot_judge(&mut self, subject: String, reason: impl Into<String>) {
        self.results.unjudged.push(SelfTestRemark { subject, reason: reason.into() });
    }

    fn ask_all(
        &self,
        orders: impl Iterator<Item = (i32, SelfTestOrder)>,
    ) -> Vec<(i32, OrderResult)> {
        thread::scope(|scope| {
            let threads = Vec::from_iter(orders.map(|(node, order)| {
                let (cluster, address) = (self.cluster.apart(), &self.brokers[&node].address);
                scope.spawn(move || (node, ask(cluster, node, address, &order)))
            }));
            threads.into_iter().map(|it| it.join().expect("a panic ends the process")).collect()
        })
    }

    /// Asks the brokers what they can measure. A denial ends the command before any load.
    fn equipment(&mut self) -> Result<BTreeMap<i32, NodeEquipment>, CliError> {
        let (fenced, running): (Vec<i32>, Vec<i32>) =
            self.brokers.keys().partition(|node| self.brokers[node].is_fenced);
        for node in fenced {
            let reason = "it is fenced: stopped, still starting, or cut off from the controller";
            self.cannot_judge(format!("node {node}"), reason);
        }
        let mut all = BTreeMap::new();
        let orders = running.into_iter().map(|node| (node, SelfTestOrder::Describe));
        for (node, answer) in self.ask_all(orders) {
            match answer {
                Ok(SelfTestAnswer::Equipment(equipment)) => drop(all.insert(node, equipment)),
                Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                    bail!("node {node} denies the self-test, which needs ALTER on the cluster");
                }
                other => self.cannot_judge(format!("node {node}"), reason(other)),
            }
        }
        Ok(all)
    }

    fn controllers(&mut self) -> Vec<i32> {
        let mut voters = match self.cluster.through_failover(quorum::describe) {
            Ok(quorum) => quorum.voters,
            // A standalone broker has no quorum.
            Err(ClientError::Unsupported { .. }) => Vec::new(),
            Err(error) => {
                self.cannot_judge("controllers".to_owned(), error.cause());
                Vec::new()
            }
        };
        voters.retain(|it| !self.brokers.contains_key(&it.node));
        for down in voters.extract_if(.., |it| !it.is_running()) {
            self.cannot_judge(format!("node {}", down.node), "it does not fetch the metadata log");
        }
        voters.iter().map(|it| it.node).collect()
    }

    fn perform(&mut self, mut round: SubjectsByNode, limits: SelfTestLimits) {
        round.retain(|node, subject| {
            let peer = if let SelfTestSubject::Link(peer) = subject { *peer } else { *node };
            let lost = [*node, peer].into_iter().find(|it| !self.brokers.contains_key(it));
            if let Some(lost) = lost {
                let reason = format!("node {lost} has not answered an earlier order");
                self.cannot_judge(subject_name(*node, subject), reason);
            }
            lost.is_none()
        });
        let orders = round.iter().map(|(node, subject)| {
            (*node, SelfTestOrder::Measure { subject: subject.clone(), limits })
        });
        for ((node, answer), subject) in self.ask_all(orders).into_iter().zip(round.into_values()) {
            if answer.as_ref().is_err_and(|error| error.code().is_none()) {
                self.brokers.remove(&node);
            }
            match answer {
                Ok(SelfTestAnswer::Speed(it)) => {
                    _ = self.results.speeds.insert((node, subject), it)
                }
                other => self.cannot_judge(subject_name(node, &subject), reason(other)),
            }
        }
    }
}
