//! The sources of the connection settings, and the messages for wrong ones.

use super::SecuredBroker;

#[test]
fn every_source_of_settings_logs_in() {
    let broker = SecuredBroker::start("");
    broker.admin("millstream topics create orders");
    let library = "security.protocol=sasl_ssl\nsasl.mechanisms=PLAIN\nssl.ca.location=ca.pem\n\
                   sasl.username=admin\nsasl.password=${env:SECRET}\nconfig.providers=env\n\
                   config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n";
    broker.folder.write("librdkafka.properties", library);
    broker.folder.write("password", "top-secret\r\n");
    let entry =
        r#"KafkaClient { PlainLoginModule required username="admin" password="top-secret"; };"#;
    broker.folder.write("jaas.conf", entry);
    let with_file = "KAFKA_OPTS=-Djava.security.auth.login.config=jaas.conf \
                     millstream topics list -b $SASL_PLAINTEXT --sasl-mechanism PLAIN";
    broker.fails(&format!("{with_file} --user other"), "no password for user other");
    broker.fails(&format!("{with_file} --password wrong"), "login failed");
    for line in [
        with_file,
        &format!("{with_file} --user admin"),
        "millstream topics list -b $SASL_PLAINTEXT --sasl-mechanism PLAIN -X sasl.jaas.file=jaas.conf",
        "millstream topics list -b $SSL --tls-ca ca.pem --tls-cert admin.crt --tls-key admin.key",
        "cat admin.key admin.crt > both; millstream topics list -b $SSL --tls-ca ca.pem --tls-cert both",
        "millstream topics list -b $SASL_PLAINTEXT --user admin --sasl-mechanism plain --password-file password",
        "MILLSTREAM_TLS_CA=ca.pem MILLSTREAM_USER=admin MILLSTREAM_PASSWORD=top-secret \
         MILLSTREAM_SASL_MECHANISM=PLAIN MILLSTREAM_BOOTSTRAP=$SASL_SSL millstream topics list",
        "SECRET=top-secret millstream topics list -b $SASL_SSL --command-config librdkafka.properties",
        "millstream topics list --profile admin -b $SASL_PLAINTEXT -X security.protocol=SASL_PLAINTEXT",
        // A profile on the command line wins over the variables of another cluster.
        "cd /; MILLSTREAM_BOOTSTRAP=$PLAINTEXT MILLSTREAM_USER=other MILLSTREAM_PASSWORD=other \
         millstream topics list --profile admin",
        "MILLSTREAM_COMPLETE=fish millstream -- millstream topics describe --profile admin or",
        "(sleep 0.3; echo top-secret) | script -qec \"$BINARY topics list -b $SASL_PLAINTEXT --user admin \
         --sasl-mechanism PLAIN\" /dev/null",
    ] {
        assert!(broker.succeeds(line).contains("orders"), "{line}");
    }
    let login =
        "-b $SASL_PLAINTEXT --sasl-user admin --sasl-mechanism PLAIN --password-file password";
    broker.succeeds(&format!("millstream quotas set --user ann producer_byte_rate=1MiB {login}"));
    assert!(broker.admin("millstream quotas list --user ann").contains("ann"));
    let help = broker.succeeds(
        "MILLSTREAM_PASSWORD=top-secret MILLSTREAM_TOKEN=top-secret millstream top --help",
    );
    assert!(help.contains("MILLSTREAM_PASSWORD") && !help.contains("top-secret"), "{help}");
}

#[test]
fn a_wrong_setting_is_named_at_once() {
    let broker = SecuredBroker::start("");
    for (options, expected) in [
        ("-b $SSL", "add --tls"),
        ("-b $SASL_SSL --user admin --password top-secret", "add --tls"),
        ("-b $SASL_PLAINTEXT", "add --user NAME"),
        ("-b $SASL_SSL --tls-ca ca.pem", "SCRAM-SHA-512: add --user NAME"),
        ("-b $PLAINTEXT --tls-ca ca.pem", "does not speak TLS"),
        ("-b $PLAINTEXT --user admin --password top-secret", "no SASL"),
        ("-b $SSL --tls-ca ca.pem", "certificate"),
        ("-b $SSL --tls-ca missing.pem", "--tls-ca"),
        ("-b $SSL --tls-ca ca.pem --tls-key admin.key", "add --tls-cert"),
        ("--profile admin --password wrong", "login failed"),
        ("--profile admin --user other", "no password for user other"),
        ("--profile amdin", "the profiles are admin"),
        ("--password top-secret", "add --user"),
        ("--profile admin -X acks=1", "-X acks"),
    ] {
        broker.fails(&format!("millstream consume orders {options}"), expected);
    }
    broker
        .fails("millstream cluster health --wait --profile admin --password wrong", "login failed");
}

#[test]
fn the_admin_port_takes_a_password_a_token_or_a_certificate() {
    let broker = SecuredBroker::start(
        "admin.ssl.enable=true\nadmin.login.enable=true\nadmin.login.token=0123456789abcdef0123\n\
         listener.name.admin.ssl.client.auth=requested\n",
    );
    broker.admin("millstream slowlog; millstream top --count 1 --interval 0.1");
    let slowlog = "millstream slowlog --admin $ADMIN";
    broker.succeeds(&format!("MILLSTREAM_TOKEN=0123456789abcdef0123 {slowlog} --tls-ca ca.pem"));
    broker.succeeds(&format!("{slowlog} --tls-ca ca.pem --tls-cert admin.crt --tls-key admin.key"));
    broker.fails(slowlog, "this admin port speaks TLS");
    broker.fails(&format!("{slowlog} --tls-ca ca.pem"), "asks for a login");
    broker.fails(&format!("{slowlog} --profile admin --password wrong"), "rejects the login");
}

#[test]
fn by_default_the_admin_port_needs_tls_and_a_login() {
    let broker = SecuredBroker::start("");
    broker.admin("millstream slowlog");
    broker.fails("millstream slowlog --admin $ADMIN --tls-ca ca.pem", "asks for a login");
    broker.fails("millstream slowlog --admin http://$ADMIN --profile admin", "speaks TLS");
}

#[test]
fn a_profile_with_tls_reaches_an_admin_port_without_it() {
    let broker = SecuredBroker::start("admin.ssl.enable=false\nadmin.login.enable=false\n");
    broker.admin("millstream slowlog");
    broker.fails("millstream slowlog --admin $ADMIN --tls-ca ca.pem", "does not speak TLS");
}

#[test]
fn migrate_check_names_the_client_certificates_that_only_kafka_accepts() {
    let broker = SecuredBroker::start("");
    let report = broker.succeeds("millstream migrate check --config server.properties");
    assert!(report.contains("X.509 version 1, CA:TRUE"), "{report}");
}
