//! A cluster whose listeners all take PLAIN logins. `admin` is a super user, the nodes log in as
//! `node`, and every password is the user's name.

use std::net::SocketAddr;

use millstream::acl::{AclOperation, AclResource, CLUSTER_NAME};
use millstream::protocol::Array;
use millstream::protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use millstream::protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use millstream::protocol::messages::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use millstream::protocol::messages::describe_quorum::{
    DescribeQuorumRequest, PartitionData, TopicData,
};
use millstream::protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use millstream::protocol::messages::sasl_authenticate::SaslAuthenticateRequest;
use millstream::protocol::messages::sasl_handshake::SaslHandshakeRequest;
use millstream::types::Uuid;
use millstream_testing::broker::{Broker, serve_command};
use millstream_testing::client::Client;
use millstream_testing::folder::Folder;
use millstream_testing::ports::free_address;
use millstream_testing::waiting::eventually;

pub const NODES_ARE_SUPER_USERS: &str = "super.users=User:admin;User:node";
pub const OPEN_WITHOUT_ACLS: &str = "allow.everyone.if.no.acl.found=true";
pub const CLUSTER: (AclResource, &str) = (AclResource::Cluster, CLUSTER_NAME);
pub const BOTH_ROLES: &str = "broker,controller";

pub struct Member {
    pub process: Option<Broker>,
    pub folder: Folder,
    pub broker: SocketAddr,
    pub controller: SocketAddr,
    roles: &'static str,
}

impl Member {
    pub fn log(&self) -> String {
        self.folder.read("log")
    }
}

/// The nodes, by node id. Node 0 founds the cluster.
pub struct Cluster(pub Vec<Member>);

impl Cluster {
    pub fn stopped(roles: &[&'static str]) -> Self {
        let member = |roles| Member {
            process: None,
            folder: Folder::on_disk(),
            broker: free_address(),
            controller: free_address(),
            roles,
        };
        Self(roles.iter().copied().map(member).collect())
    }

    pub fn start(roles: &[&'static str], settings: &[&str]) -> Self {
        let mut cluster = Self::stopped(roles);
        (0..roles.len()).for_each(|id| cluster.launch(id, settings));
        cluster.await_serving();
        cluster
    }

    /// Starts a node without waiting for it.
    pub fn launch(&mut self, id: usize, settings: &[&str]) {
        let controllers = self.0.iter().filter(|it| it.roles.contains("controller"));
        let controllers = Vec::from_iter(controllers.map(|it| it.controller.to_string())).join(",");
        let Member { broker, controller, roles, folder, process } = &mut self.0[id];
        let listeners = roles.split(',').map(|role| match role {
            "broker" => format!("CLIENT://{broker}"),
            _ => format!("CONTROLLER://{controller}"),
        });
        let operations = AclResource::Cluster.operations().iter().map(|it| it.name());
        let users = ["admin", "node", "alice", "bob"].into_iter().chain(operations);
        let users = Vec::from_iter(users.map(|name| format!("user_{name}=\"{name}\""))).join(" ");
        let jaas = format!(
            "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"node\" \
             password=\"node\" {users};"
        );
        let file = format!(
            "node.id={id}\nprocess.roles={roles}\nlisteners={}\n\
             controller.quorum.bootstrap.servers={controllers}\n\
             controller.listener.names=CONTROLLER\ninter.broker.listener.name=CLIENT\n\
             listener.security.protocol.map=CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT\n\
             sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n\
             sasl.mechanism.controller.protocol=PLAIN\n\
             listener.name.client.plain.sasl.jaas.config={jaas}\n\
             listener.name.controller.plain.sasl.jaas.config={jaas}\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             super.users=User:admin\naudit.log.file=audit\n",
            Vec::from_iter(listeners).join(","),
        );
        folder.write("server.properties", &file);
        let mut command = serve_command(None, &["--config", "server.properties", "--cores", "2"]);
        command.args(settings.iter().flat_map(|it| ["--set", it])).current_dir(folder.path());
        *process = Some(Broker::launch(&mut command, Some(&folder.path().join("log"))).unwrap());
    }

    pub fn await_serving(&mut self) {
        for process in self.0.iter_mut().filter_map(|it| it.process.as_mut()) {
            process.wait_until_serving().unwrap();
        }
    }
}

/// Connects as soon as the listener is bound.
pub fn login(address: SocketAddr, user: &str) -> Client {
    let opened = eventually(|| Client::open(address), Result::is_ok);
    let (mut client, token) = (opened.unwrap(), format!("\0{user}\0{user}"));
    assert_eq!(client.call(1, &SaslHandshakeRequest { mechanism: "PLAIN" }).unwrap().error_code, 0);
    let request = SaslAuthenticateRequest { auth_bytes: token.as_bytes() };
    assert_eq!(client.call(2, &request).unwrap().error_code, 0);
    client
}

pub fn allow(admin: &mut Client, user: &str, operation: AclOperation, on: (AclResource, &str)) {
    assert_eq!(allow_at(admin, (user, "*"), operation, on), 0);
}

pub fn allow_at(
    client: &mut Client,
    (user, host): (&str, &str),
    operation: AclOperation,
    (resource, resource_name): (AclResource, &str),
) -> i16 {
    let creations = [AclCreation {
        resource_type: resource.code(),
        resource_name,
        principal: &format!("User:{user}"),
        host,
        operation: operation.code(),
        permission_type: 3,
        ..Default::default()
    }];
    let request = CreateAclsRequest { creations: Array::new(&creations) };
    client.ask(3, &request, |it| it.results.iter().next().unwrap().error_code)
}

pub fn revoke_all(admin: &mut Client, user: &str) {
    const ANY: i8 = 1;
    let principal = format!("User:{user}");
    let filters = [DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: Some(&principal),
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    }];
    let request = DeleteAclsRequest { filters: Array::new(&filters) };
    assert_eq!(admin.ask(3, &request, |it| it.filter_results.iter().next().unwrap().error_code), 0);
}

pub fn with_creation<T>(names: &[&str], send: impl FnOnce(&CreateTopicsRequest<'_>) -> T) -> T {
    let topic = |name| CreatableTopic {
        name,
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let topics = Vec::from_iter(names.iter().copied().map(topic));
    send(&CreateTopicsRequest { topics: Array::new(&topics), ..Default::default() })
}

pub fn create_topics(client: &mut Client, names: &[&str]) -> Vec<i16> {
    with_creation(names, |request| {
        client.ask(7, request, |it| it.topics.iter().map(|it| it.error_code).collect())
    })
}

/// The error code and the id of a topic in Metadata.
pub fn look_up(client: &mut Client, name: &str, allow_auto_topic_creation: bool) -> (i16, Uuid) {
    let topics = [MetadataRequestTopic { name: Some(name), topic_id: Uuid::ZERO }];
    let topics = Some(Array::new(&topics));
    let request = MetadataRequest { topics, allow_auto_topic_creation, ..Default::default() };
    client.ask(12, &request, |it| {
        it.topics.iter().map(|it| (it.error_code, it.topic_id)).next().unwrap()
    })
}

#[derive(PartialEq, Eq, Debug)]
pub struct QuorumView {
    pub leader: i32,
    pub epoch: i32,
    pub voters: usize,
}

pub fn describe_quorum(client: &mut Client) -> Result<QuorumView, i16> {
    let partitions = [PartitionData { partition_index: 0 }];
    let topics =
        [TopicData { topic_name: "__cluster_metadata", partitions: Array::new(&partitions) }];
    client.ask(2, &DescribeQuorumRequest { topics: Array::new(&topics) }, |response| {
        let topic = response.topics.iter().next().ok_or(response.error_code)?;
        let it = topic.partitions.iter().next().unwrap();
        Ok(QuorumView {
            leader: it.leader_id,
            epoch: it.leader_epoch,
            voters: it.current_voters.len(),
        })
    })
}
