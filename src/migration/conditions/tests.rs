use super::*;

fn values(text: &str) -> SettingValues {
    let pairs = text.split_whitespace().map(|it| it.split_once('=').unwrap());
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Parses `file | all brokers | this node`.
fn layers(text: &str) -> NodeLayers {
    let mut parts = text.split('|').map(values);
    let [fixed, for_all, for_this] = [(); 3].map(|()| parts.next().unwrap_or_default());
    NodeLayers { node: NodeId::new(1), fixed, for_all, for_this }
}

#[test]
fn kafka_gets_the_settings_that_it_applies() {
    for text in [
        "| num.replica.fetchers=2 num.io.threads=4 log.retention.ms=-1 ack.durability=memory",
        "num.replica.fetchers=2 | num.replica.fetchers=4",
        "process.roles=controller | num.replica.fetchers=4",
        "| log.retention.ms=-1 log.local.retention.ms=-1",
        "metric.reporters=a.B,c.D | metric.reporters=a.B",
        "log.dirs=/a,/b | | cordoned.log.dirs=/b",
        "| | cordoned.log.dirs=* max.connections=5 listener.name.a.ssl.keystore.location=b",
    ] {
        assert_eq!(layers(text).obstacles_for_kafka(), [], "{text}");
    }
}

#[test]
fn a_setting_that_kafka_rejects_has_one_cure_that_keeps_the_retention() {
    for (text, cure) in [
        ("| num.replica.fetchers=3", "delete --all-brokers num.replica.fetchers`"),
        ("| | num.io.threads=3", "delete --broker 1 num.io.threads`"),
        ("| num.io.threads=16 | num.io.threads=32", "--broker 1 num.io.threads`"),
        ("| num.io.threads=16 | num.io.threads=4", "--broker 1 num.io.threads`"),
        ("| num.recovery.threads.per.data.dir=4", "per.data.dir`"),
        ("| log.cleaner.threads=0", "log.cleaner.threads`"),
        ("| log.cleaner.dedupe.buffer.size=1000", "log.cleaner.dedupe.buffer.size`"),
        ("| | listener.name.a.num.network.threads=7", "a.num.network.threads`"),
        ("| max.connection.creation.rate=0", "max.connection.creation.rate`"),
        ("| metric.reporters=a.B", "metric.reporters`"),
        ("log.dirs=/a,/b | | cordoned.log.dirs=/b/", "cordoned.log.dirs`"),
        ("| log.local.retention.ms=-1", "--all-brokers log.local.retention.ms`"),
        ("| log.local.retention.ms=9 | log.retention.ms=8", "brokers log.local.retention.ms`"),
        ("log.local.retention.bytes=9 | log.retention.bytes=8", "local.retention.bytes from"),
        ("| log.remote.copy.lag.ms=9 log.retention.ms=8", "brokers log.remote.copy.lag.ms`"),
        ("log.local.retention.bytes=8 | log.remote.copy.lag.bytes=9", "copy.lag.bytes`"),
        ("| | max.connections=5 listener.name.a.ssl.client.auth=required", "put the stored"),
    ] {
        let found = layers(text).obstacles_for_kafka();
        assert!(matches!(&found[..], [only] if only.cure.contains(cure)), "{text}: {found:?}");
    }
}

#[test]
fn a_stored_number_of_threads_needs_the_file() {
    assert!(layers("| num.io.threads=8").need_of_file().is_some());
    assert!(layers("| log.retention.ms=-1").need_of_file().is_none());
}

#[test]
fn millstream_ignores_only_settings_that_protect_nothing() {
    for (node, topic, obstacles, warnings) in [
        ("| log.retention.ms=-1 unknown=1", "retention.ms=-1", 0, 0),
        ("| | log.segment.bytes=500", "segment.bytes=500 message.format.version=3.0", 0, 3),
        ("log.segment.bytes=500", "retention.ms=-2", 2, 0),
        ("| | principal.builder.class=a.B", "", 1, 0),
        ("listeners=A://:1 | | listeners=A://:2", "", 1, 0),
        ("listener.name.a.plain.sasl.server.callback.handler.class=a.B", "", 1, 0),
    ] {
        let mut found = Objections::default();
        found.judge_node(&layers(node));
        found.judge_topic("t", &values(topic));
        let counts = (found.obstacles.len(), found.warnings.len());
        assert_eq!(counts, (obstacles, warnings), "{node}: {found:?}");
    }
}
