//! Settings that Millstream has and Kafka does not.

use crate::config::definition::{
    Allowed::{Any, ItemsOrNone, OneOf},
    DURABILITIES, Definition,
    Effect::Effective,
    Kind::{Boolean, Int, List, Long, Password, Text},
    Update::{ClusterWide, PerBroker, ReadOnly},
    between, from, inheriting, row, same,
};

#[rustfmt::skip]
pub(super) static BROKER_ROWS: &[Definition] = &[
    row("ack.durability", Text, Some("disk"), DURABILITIES, ClusterWide, Effective,
        "Whether a write is acknowledged once it is on the disks of all in-sync replicas, on \
         those of a majority (the default of a new cluster), or only in memory."),
    row("produce.validation", Text, Some("full"), OneOf(&["header", "full"]), ReadOnly, Effective,
        "Whether the broker decompresses a batch and validates every record, or trusts its header \
         and so may store a broken batch that stops every consumer of its partition."),
    row("admin.listen", Text, Some("127.0.0.1:9644"), Any, ReadOnly, Effective,
        "The address of the HTTP server for metrics and health checks, as ADDRESS:PORT; an empty \
         value disables the server."),
    row("admin.ssl.enable", Boolean, None, Any, ReadOnly, Effective,
        "Whether the admin port and the schema registry speak only HTTPS; if unset, they offer it \
         if a listener has TLS, and then take no login without it."),
    row("admin.login.enable", Boolean, None, Any, ReadOnly, Effective,
        "Whether the admin port asks for a login, except for its health checks; if unset, it does \
         with SASL, an authorizer, required client certificates or admin.login.token."),
    row("admin.login.token", Password, None, Any, ReadOnly, Effective,
        "A bearer token that the admin port accepts as a login, for example from Prometheus."),
    row("admin.allowed.hosts", List, Some(""), ItemsOrNone, ReadOnly, Effective,
        "Further host names under which the admin port may be requested."),
    row("security.downgrade.enable", Boolean, Some("false"), Any, ReadOnly, Effective,
        "Whether the node may start without the ACLs of its last run, or the ACLs, logins or TLS of \
         the other nodes; set it for the restart that turns them off."),
    row("console.enable", Boolean, Some("true"), Any, ReadOnly, Effective,
        "Whether the admin port serves the web console, and the node keeps an hour of its groups' \
         lag for it."),
    row("console.records.enable", Boolean, None, Any, ReadOnly, Effective,
        "Whether the console shows records; if unset, it shows them after a login, or if the admin \
         port is on loopback."),
    row("console.changes.enable", Boolean, Some("false"), Any, ReadOnly, Effective,
        "Whether viewers of the console may create topics, change settings, produce, reset offsets \
         and move partitions."),
    row("console.administration.enable", Boolean, Some("false"), Any, ReadOnly, Effective,
        "Whether viewers of the console may delete topics and groups, and edit ACLs."),
    row("console.schema.registry.url", Text, None, Any, ReadOnly, Effective,
        "The URL of the schema registry with which the console decodes records; if unset, the \
         node's own registry."),
    row("console.schema.registry.user.info", Password, None, Any, ReadOnly, Effective,
        "The login for console.schema.registry.url, as USER:PASSWORD."),
    row("schema.registry.listen", Text, Some(""), Any, ReadOnly, Effective,
        "The address of the schema registry, as HOST:PORT; an empty value disables the registry."),
    row("latency.objectives", List, Some(""), ItemsOrNone, ClusterWide, Effective,
        "Up to four limits on the time until an acknowledgement or a delivery, such as \
         ack.p99<5ms or delivery.p99<20ms, for all topics that have none of their own."),
    row("remote.log.storage.url", Text, None, Any, ReadOnly, Effective,
        "The place of tiered storage, as s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, \
         az://CONTAINER/PREFIX or file:///DIRECTORY."),
    row("remote.log.storage.endpoint", Text, None, Any, ReadOnly, Effective,
        "The URL of a server other than Amazon's, Google's or Microsoft's."),
    row("remote.log.storage.host.id", Text, None, Any, ReadOnly, Effective,
        "Tells this broker from a clone of its disk, in place of an advertised host that changes \
         at each start; no clone may have the same value."),
    row("remote.log.storage.region", Text, None, Any, ReadOnly, Effective,
        "The bucket's region; if unset, AWS_REGION or else us-east-1."),
    row("remote.log.storage.access.key.id", Text, None, Any, ReadOnly, Effective,
        "The id of the access key for the bucket; for az://, the name of the storage account."),
    row("remote.log.storage.secret.access.key", Password, None, Any, ReadOnly, Effective,
        "The secret of the access key for the bucket."),
    row("remote.log.storage.credentials.file", Text, None, Any, ReadOnly, Effective,
        "A file with the access key for the bucket, in the format of ~/.aws/credentials; changes \
         take effect at once; for gs://, a service account's key, which is read at the start."),
    row("remote.log.storage.instance.credentials.enable", Boolean, Some("false"), Any, ReadOnly,
        Effective,
        "Whether the cloud's metadata service is asked for credentials if there are no others."),
    row("remote.log.storage.ca.file", Text, None, Any, ReadOnly, Effective,
        "A PEM file with the authorities that may sign the store's certificate; if unset, the \
         system's."),
    row("remote.log.storage.proxy", Password, None, Any, ReadOnly, Effective,
        "The proxy for the bucket, as http://USER:PASSWORD@HOST:PORT with an optional login, or \
         none; if unset, HTTPS_PROXY, HTTP_PROXY and NO_PROXY apply."),
    row("remote.log.storage.encryption", Text, None, Any, ReadOnly, Effective,
        "The server-side encryption that uploads to S3 ask for: AES256, aws:kms or aws:kms:dsse; \
         if unset, AWS_SERVER_SIDE_ENCRYPTION or else the bucket's default."),
    row("remote.log.storage.encryption.kms.key.id", Text, None, Any, ReadOnly, Effective,
        "The key for aws:kms and aws:kms:dsse; if unset, AWS_SSE_KMS_KEY_ID or else the key that \
         Amazon manages."),
    row("remote.log.cache.bytes", Long, Some("2147483648"), from(0), ReadOnly, Effective,
        "The space in the first log directory for records that were read from tiered storage."),
    row("remote.log.topic.delete.delay.ms", Long, None, from(0), ClusterWide, Effective,
        "How long the objects of a deleted topic stay in the bucket; if unset, three days, or ten \
         task intervals if remote.log.manager.task.interval.ms is below a second."),
    row("remote.log.upload.interval.max.ms", Long, Some("3600000"), from(1), ClusterWide, Effective,
        "How long records of a tiered topic wait in the active segment before it is closed for \
         an upload."),
    row("replica.balancing", Text, Some("off"), OneOf(&["off", "bytes", "load"]), ClusterWide,
        Effective,
        "Whether the controller moves replicas to even out the brokers' bytes on disk or bytes \
         written per second, and replaces the replicas of dead brokers."),
    row("replica.balancing.bytes.per.second", Long, Some("52428800"), from(1024), ClusterWide,
        Effective,
        "The rate at which a broker sends, and receives, the old records of moving partitions \
         while replica.balancing is on."),
    row("replica.balancing.replace.delay.ms", Long, Some("1800000"), between(-1, 1 << 38),
        ClusterWide, Effective,
        "How long a broker must be down before replica.balancing replaces its replicas; -1 means \
         never."),
    row("replica.balancing.interval.ms", Int, Some("30000"), from(100), ClusterWide, Effective,
        "How often brokers report the sizes of their partitions, and the controller compares the \
         brokers."),
    row("replica.balancing.base.bytes", Long, Some("16777216"), between(0, 1 << 40), ClusterWide,
        Effective,
        "The weight that each replica has in addition to its size, so that empty partitions are \
         spread too; a thousandth of it is added to a write rate."),
    row("replica.fetch.connections", Int, Some("8"), between(1, 1024), ReadOnly, Effective,
        "The number of connections to each leader that the cores of a follower share; it opens \
         more only while those are saturated."),
    row("coordinator.skip.damaged.enable", Boolean, Some("false"), Any, ClusterWide, Effective,
        "Whether coordinators skip damaged batches of their logs, which can set committed offsets \
         back and tear transactions."),
    row("replica.slow.give.way.enable", Boolean, Some("true"), Any, ClusterWide, Effective,
        "Whether a replica whose disk is much slower than those of its peers hands over its \
         leadership and leaves the in-sync replicas until the disk has recovered."),
    row("super.users", Text, Some(""), Any, ReadOnly, Effective,
        "The principals that may do everything, separated by semicolons."),
    row("allow.everyone.if.no.acl.found", Boolean, Some("false"), Any, ReadOnly, Effective,
        "Whether a resource without any ACL is open to all principals."),
    row("authorizer.mode", Text, Some("enforce"), OneOf(&["enforce", "log"]), ReadOnly, Effective,
        "Whether a request that the ACLs deny is refused, or only logged and then served."),
    row("audit.log.file", Text, None, Any, ReadOnly, Effective,
        "The file for logins, denials and changes, in JSON lines; if unset, only denials and \
         failed logins are written, to the broker's log."),
    row("audit.log.bytes", Long, Some("268435456"), from(1 << 16), ReadOnly, Effective,
        "The maximum size of all files of the audit log together."),
    row("audit.log.allowed", Boolean, Some("false"), Any, ReadOnly, Effective,
        "Whether the audit log also counts allowed requests; it always does with \
         authorizer.mode=log."),
    row("sasl.jaas.file", Text, None, Any, ReadOnly, Effective,
        "The path of a JAAS file; if unset, -Djava.security.auth.login.config in KAFKA_OPTS is \
         used."),
    row("log.format", Text, Some("text"), OneOf(&["text", "json"]), ReadOnly, Effective,
        "The format of the broker's log messages, which go to standard error, one line per event."),
    row("log.level", Text, Some("info"), OneOf(&["error", "warn", "info", "debug", "trace"]),
        ClusterWide, Effective,
        "The lowest severity that is logged; the RUST_LOG environment variable overrides the level \
         that the node starts with."),
    row("maintenance.enable", Boolean, Some("false"), Any, PerBroker, Effective,
        "Whether the broker leads only partitions that have no other in-sync replica; it is set by \
         `millstream cluster maintenance`, and refused in a configuration file."),
    row("cores", Int, Some("0"), between(0, 1024), ReadOnly, Effective,
        "The number of CPU cores to use, with one thread on each; 0 means all cores."),
    row("shard.cpus", Text, Some(""), Any, ReadOnly, Effective,
        "The processors that each get a shard, such as 2-15,18, which may be isolated; if \
         empty, the broker chooses by the machine's topology."),
    row("worker.cpus", Text, Some(""), Any, ReadOnly, Effective,
        "The processors of all threads besides the shards, such as 0-1; if empty, the broker \
         chooses by the machine's topology."),
    row("io.driver", Text, Some("auto"), OneOf(&["auto", "io_uring", "io_uring_plain", "epoll"]),
        ReadOnly, Effective,
        "How the broker waits for disks and sockets; auto takes the fastest driver that the kernel \
         allows, and with another value the broker starts only with that driver."),
    row("core.balancing.enable", Boolean, Some("true"), Any, ReadOnly, Effective,
        "Whether the broker concentrates a light load on a few cores and spreads it as it grows; \
         if false, partitions and connections stay on their initial cores."),
    row("socket.send.zero.copy.enable", Boolean, Some("true"), Any, ReadOnly, Effective,
        "Whether large responses from memory are sent without a copy in the kernel (SEND_ZC)."),
    row("fetch.cold.pacing.enable", Boolean, Some("true"), Any, ReadOnly, Effective,
        "Whether fetches that read from a disk with write-ahead logs yield to commits; if false, \
         consumers and followers catch up faster, and acknowledgements take longer meanwhile."),
    row("memory.bytes", Long, None, from(64 << 20), ReadOnly, Effective,
        "The memory for recent records and requests in flight; if unset, a quarter of the \
         machine's memory, at least 64 MiB and at most 1 GiB per core."),
    row("wal.bytes.max", Long, Some("1073741824"), from(16 << 20), ReadOnly, Effective,
        "The total disk space for the write-ahead logs of all cores, plus 24 KiB for each \
         partition that is written to, and at least 16 MiB for each core and disk; if unset, it \
         grows to 64 MiB for each core, within 1/32 of the first disk's free space."),
    row("wal.file.bytes", Long, Some("134217728"), from(4 << 20), ReadOnly, Effective,
        "The maximum size of a write-ahead log file; if unset, the default is adjusted to exceed \
         socket.request.max.bytes and to be at most half of wal.bytes.max."),
    row("wal.lanes.enable", Boolean, Some("true"), Any, ReadOnly, Effective,
        "Whether log directories on other file systems than the first get write-ahead logs of \
         their own; if false, all commits go to the first, which suits one fast disk beside slow \
         ones."),
    row("wal.commit.bytes.max", Int, Some("1048576"), between(4096, 64 << 20), ReadOnly, Effective,
        "The maximum size of one write to a write-ahead log; must be a multiple of 4096."),
    row("checkpoint.bytes", Long, Some("67108864"), from(1 << 20), ReadOnly, Effective,
        "The number of bytes written to a core's write-ahead logs after which the next checkpoint \
         starts at the latest, limited to 1/8 of their size."),
    row("checkpoint.interval.ms", Long, Some("5000"), from(10), ReadOnly, Effective,
        "The maximum time between two checkpoints."),
    row("disk.bottleneck", Text, Some("auto"), OneOf(&["auto", "none", "bytes", "operations"]),
        ReadOnly, Effective,
        "What the disks run out of first, which decides whether batches are written once or in \
         few writes; auto compares the load with each disk's bytes and operations a second."),
    row("disk.bytes.per.second", Long, Some("0"), from(0), ReadOnly, Effective,
        "The bytes a second that the disk of each log directory can write; 0 measures each disk \
         once, and keeps the result in its file disk.rates."),
    row("disk.operations.per.second", Long, Some("0"), from(0), ReadOnly, Effective,
        "The writes a second (IOPS) that the disk of each log directory can take; 0 measures each \
         disk once, and keeps the result in its file disk.rates."),
    row("disk.reserve.bytes", Long, Some("67108864"), from(0), ReadOnly, Effective,
        "The disk space that produce requests may not use, so that deletions and commits still \
         work when the disk is full; each core above 16 adds 1/16 of it."),
    row("scrub.bytes.per.second", Long, Some("4194304"), from(0), ReadOnly, Effective,
        "The rate at which a cluster node checks its segments for corruption; 0 disables checks \
         and repairs."),
    row("scrub.interval.ms", Long, Some("604800000"), from(10), ReadOnly, Effective,
        "The minimum time between two checks of all segments for corruption."),
    row("transactional.id.expiration.min.ms", Int, Some("86400000"), from(1), ReadOnly, Effective,
        "How long a transactional id must be idle before it may expire early to make room for a \
         new one."),
];

#[rustfmt::skip]
pub(super) static TOPIC_ROWS: &[Definition] = &[
    inheriting("ack.durability", Text, Some("disk"), DURABILITIES, &[same("ack.durability")],
        Effective,
        "Whether a write is acknowledged once it is on the disks of all in-sync replicas, on \
         those of a majority (the default of a new cluster), or only in memory."),
    inheriting("latency.objectives", List, Some(""), ItemsOrNone, &[same("latency.objectives")],
        Effective,
        "Up to four limits on the time until an acknowledgement or a delivery, such as \
         ack.p99<5ms or delivery.p99<20ms."),
    inheriting("confluent.key.schema.validation", Boolean, Some("false"), Any, &[], Effective,
        "Whether the broker refuses a record whose key has no schema id of the subject TOPIC-key."),
    inheriting("confluent.value.schema.validation", Boolean, Some("false"), Any, &[], Effective,
        "Whether the broker refuses a record whose value has no schema id of the subject \
         TOPIC-value."),
];
