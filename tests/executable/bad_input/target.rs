//! The broker that receives the bad input. With `BAD_INPUT_AGAINST=HOST:PORT` that is a running
//! broker, to compare its responses; process statistics are then zero.

use std::net::SocketAddr;

use millstream::protocol::messages::api_versions::ApiVersionsRequest;
use millstream_testing::client::{BEFORE_BROKER_TIMERS, Client};
use millstream_testing::command::while_frozen;
use millstream_testing::folder::Folder;
use millstream_testing::node::Node;
use millstream_testing::waiting::eventually_within;

use super::batches::Plain;

/// A quarter of this memory is for incomplete requests.
const MEMORY: &str = "memory.bytes=2147483648";

pub struct Target {
    node: Option<Node>,
    pub address: SocketAddr,
}

impl Target {
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a broker with additional settings.
    pub fn start_with(settings: &[&str]) -> Self {
        Self::start_after(None, settings)
    }

    /// Starts a broker with a limit on its file descriptors.
    pub fn start_with_descriptors(descriptors: u32) -> Self {
        Self::start_after(Some(&format!("ulimit -n {descriptors}")), &[])
    }

    fn start_after(shell: Option<&str>, settings: &[&str]) -> Self {
        if let Ok(address) = std::env::var("BAD_INPUT_AGAINST") {
            return Self { node: None, address: address.parse().unwrap() };
        }
        let options: Vec<&str> =
            [MEMORY].iter().chain(settings).flat_map(|it| ["--set", it]).collect();
        let node = Node::start_after(shell, Folder::temporary(), &options);
        Self { address: node.address, node: Some(node) }
    }

    pub fn connect(&self) -> Client {
        Client::connect(self.address)
    }

    /// Asserts that a new client is served: ApiVersions, topic creation, a produce and a fetch.
    pub fn is_well(&self) {
        let mut client = self.connect();
        client.set_timeout(BEFORE_BROKER_TIMERS).unwrap();
        let versions = ApiVersionsRequest::default();
        let served = client.ask(0, &versions, |answer| (answer.error_code, answer.api_keys.len()));
        assert_eq!(served.0, 0);
        assert!(served.1 > 5);
        client.ensure_topic("well", 1, &[]).unwrap();
        let batch = Plain::of(&[b"a good record"]).bytes();
        let produced = client.produce("well", Some(&batch));
        assert_eq!(produced.code, 0);
        let read = client.fetch("well", produced.base_offset);
        assert_eq!(read[8..12], batch[8..12]);
        assert_eq!(read[16..], batch[16..], "only base offset and epoch differ");
    }

    /// Current resident memory of the process.
    pub fn resident_bytes(&self) -> u64 {
        self.status("VmRSS:") << 10
    }

    /// Peak resident memory of the process.
    pub fn resident_bytes_max(&self) -> u64 {
        self.status("VmHWM:") << 10
    }

    fn status(&self, field: &str) -> u64 {
        let Some(node) = &self.node else { return 0 };
        let path = format!("/proc/{}/status", node.pid());
        let status = std::fs::read_to_string(path).expect("the broker runs");
        let line = status.lines().find(|line| line.starts_with(field)).unwrap();
        line.split_whitespace().nth(1).unwrap().parse().unwrap()
    }

    /// Processor time that the process has used, in hundredths of a second.
    pub fn processor_ticks(&self) -> u64 {
        let Some(node) = &self.node else { return 0 };
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", node.pid()));
        let stat = stat.expect("the broker runs");
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap().split_whitespace().collect();
        fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap()
    }

    /// Runs `work` while the broker is stopped.
    pub fn while_frozen(&self, work: impl FnOnce()) {
        match &self.node {
            Some(node) => while_frozen(node.pid(), work),
            None => work(),
        }
    }

    #[track_caller]
    pub fn await_sockets_at_most(&self, count: usize) {
        eventually_within(BEFORE_BROKER_TIMERS, || self.sockets(), |open| *open <= count);
    }

    /// Sockets that the process has open.
    pub fn sockets(&self) -> usize {
        let Some(node) = &self.node else { return 0 };
        let path = format!("/proc/{}/fd", node.pid());
        let descriptors = std::fs::read_dir(path).expect("the broker runs");
        let targets = descriptors.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
        targets.filter(|target| target.to_string_lossy().starts_with("socket:")).count()
    }
}
