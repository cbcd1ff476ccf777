//! Altered logins of the nodes of a cluster.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use millstream::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millstream::protocol::messages::sasl_authenticate::SaslAuthenticateRequest;
use millstream::protocol::messages::sasl_handshake::SaslHandshakeRequest;
use millstream::protocol::{Array, ErrorCode};
use millstream_testing::client::Client;
use millstream_testing::ports::free_address;
use millstream_testing::waiting::eventually;

use super::cluster::{BOTH_ROLES, Cluster, NODES_ARE_SUPER_USERS, login};

const WITHOUT_BOB: &str = "PlainLoginModule required username=\"node\" password=\"node\" \
    user_node=\"node\" user_admin=\"admin\";";

fn alter(client: &mut Client, node: &str, listener: &str, entry: &str) -> i16 {
    let name = &format!("listener.name.{listener}.plain.sasl.jaas.config");
    let configs = [AlterableConfig { name, config_operation: 0, value: Some(entry) }];
    let configs = Array::new(&configs);
    let resources = [AlterConfigsResource { resource_type: 4, resource_name: node, configs }];
    let request =
        IncrementalAlterConfigsRequest { resources: Array::new(&resources), validate_only: false };
    client.call(1, &request).unwrap().responses.iter().next().unwrap().error_code
}

fn admits_bob(address: SocketAddr) -> bool {
    let mut client = eventually(|| Client::open(address), Result::is_ok).unwrap();
    client.call(1, &SaslHandshakeRequest { mechanism: "PLAIN" }).unwrap();
    client.call(2, &SaslAuthenticateRequest { auth_bytes: b"\0bob\0bob" }).unwrap().error_code == 0
}

#[test]
fn brokers_and_controllers_try_and_apply_their_alterations() {
    let cluster = Cluster::start(&["controller", "broker"], &[NODES_ARE_SUPER_USERS]);
    let (controller, refused) = (cluster.0[0].controller, ErrorCode::InvalidRequest.code());
    let mut admin = login(cluster.0[1].broker, "admin");
    assert_eq!(alter(&mut admin, "1", "client", "broken"), refused);
    assert_eq!(alter(&mut admin, "0", "controller", "broken"), refused);
    assert_eq!(alter(&mut login(controller, "admin"), "0", "controller", "broken"), refused);
    assert!(admits_bob(controller));
    assert_eq!(alter(&mut admin, "0", "controller", WITHOUT_BOB), 0);
    eventually(|| admits_bob(controller), |admits| !admits);
}

#[test]
fn the_controller_listener_opens_with_the_alterations_of_the_previous_run() {
    let mut cluster = Cluster::start(&[BOTH_ROLES], &[NODES_ARE_SUPER_USERS]);
    assert_eq!(alter(&mut login(cluster.0[0].broker, "admin"), "0", "controller", WITHOUT_BOB), 0);
    eventually(|| admits_bob(cluster.0[0].controller), |admits| !admits);
    cluster.0[0].process.take().unwrap().stop().unwrap();
    cluster.launch(0, &[NODES_ARE_SUPER_USERS]);
    assert!(!admits_bob(cluster.0[0].controller));
}

#[test]
fn the_admin_port_takes_no_password_before_the_alterations_are_known() {
    let (mut cluster, address) = (Cluster::stopped(&["controller", "broker"]), free_address());
    let status = || -> io::Result<String> {
        let (mut stream, mut text) = (TcpStream::connect(address)?, String::new());
        // The login is admin:admin.
        stream
            .write_all(b"GET /status HTTP/1.1\r\nauthorization: Basic YWRtaW46YWRtaW4=\r\n\r\n")?;
        stream.read_to_string(&mut text)?;
        Ok(text[9..12].to_owned())
    };
    let listen = format!("admin.listen={address}");
    let settings = [NODES_ARE_SUPER_USERS, "admin.login.enable=true", &listen];
    cluster.launch(1, &settings);
    assert_eq!(eventually(status, Result::is_ok).unwrap(), "503");
    cluster.launch(0, &[NODES_ARE_SUPER_USERS]);
    cluster.await_serving();
    assert_eq!(status().unwrap(), "200");
    drop(cluster);

    // One of three new controllers has a listener, but no metadata.
    let mut cluster = Cluster::stopped(&[BOTH_ROLES; 3]);
    cluster.launch(0, &settings);
    assert!(admits_bob(cluster.0[0].controller));
    assert_eq!(eventually(status, Result::is_ok).unwrap(), "503");
}
