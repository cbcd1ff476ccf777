"""Each tool that Apache Kafka ships, as a person uses it. A check passes when the tool ends well, or
with the refusal that is expected, and says what is expected. Later checks use what earlier ones left."""

import json
import re
import subprocess

from clients import JAVA
from suites import security

SECONDS_MAX = 300

CONFIG = "kafka.admin.ConfigCommand"
GROUPS = "consumer.group.ConsumerGroupCommand"
SHARE_GROUPS = "consumer.group.ShareGroupCommand"
REASSIGN = "reassign.ReassignPartitionsCommand"
CONSUME = "consumer.ConsoleConsumer --from-beginning --timeout-ms 120000"
PRODUCE = "ConsoleProducer --reader-property parse.key=true --reader-property key.separator=:"
PERFORM = "ProducerPerformance --throughput -1 --topic things"

# Name, what the output has to match, the tool. A number before the tool is that of the lines that it
# reads; with `refused` it may end with an error.
CHECKS = [
    ("cluster-id", "Cluster ID", "ClusterTool cluster-id --bootstrap-server localhost:9092"),
    ("api-versions", r"Produce\(0\)", "BrokerApiVersionsCommand"),
    ("features", "metadata.version", "FeatureCommand describe"),
    ("quorum-status", "LeaderId", "MetadataQuorumCommand describe --status"),
    ("quorum-replication", "Leader", "MetadataQuorumCommand describe --replication"),
    ("topic-create", "Created topic", "TopicCommand --create --topic things --partitions 3 --replication-factor 1 --config retention.ms=7200000"),
    ("topic-create-again", "already exists", "refused TopicCommand --create --topic things"),
    ("topic-create-illegal", "nvalid|illegal", "refused TopicCommand --create --topic bad/name"),
    ("topic-describe", "PartitionCount: 3", "TopicCommand --describe --topic things"),
    ("topic-list", "^things$", "TopicCommand --list"),
    ("topic-alter", "^$", "TopicCommand --alter --topic things --partitions 4"),
    ("topic-altered", "PartitionCount: 4", "TopicCommand --describe --topic things"),
    ("config-topic", "Completed updating", f"{CONFIG} --alter --entity-type topics --entity-name things --add-config max.message.bytes=2000000"),
    ("config-topic-described", "max.message.bytes=2000000", f"{CONFIG} --describe --entity-type topics --entity-name things"),
    ("config-topic-deleted", "Completed updating", f"{CONFIG} --alter --entity-type topics --entity-name things --delete-config max.message.bytes"),
    ("config-brokers", "Completed updating", f"{CONFIG} --alter --entity-type brokers --entity-default --add-config log.cleaner.threads=1"),
    ("config-broker-described", "log.dirs", f"{CONFIG} --describe --entity-type brokers --entity-name 1 --all"),
    ("config-quota", "Completed updating", f"{CONFIG} --alter --entity-type clients --entity-name q1 --add-config producer_byte_rate=1000000000"),
    ("config-quota-described", "producer_byte_rate", f"{CONFIG} --describe --entity-type clients --entity-name q1"),
    ("config-scram", "Completed updating", f"{CONFIG} --alter --entity-type users --entity-name u1 --add-config SCRAM-SHA-256=[iterations=4096,password=pw]"),
    ("config-scram-described", "SCRAM-SHA-256=iterations=4096", f"{CONFIG} --describe --entity-type users --entity-name u1"),
    ("config-group", "Completed updating", f"{CONFIG} --alter --entity-type groups --entity-name readers --add-config consumer.session.timeout.ms=50000"),
    ("client-metrics", "Altered|Created", "ClientMetricsCommand --alter --name m1 --metrics org.apache.kafka.producer. --interval 60000"),
    ("console-producer", "", f"300 {PRODUCE} --topic things"),
    ("console-producer-gzip", "", f"50 {PRODUCE} --topic things --compression-codec gzip"),
    ("console-producer-snappy", "", f"50 {PRODUCE} --topic things --compression-codec snappy"),
    ("console-producer-lz4", "", f"50 {PRODUCE} --topic things --compression-codec lz4"),
    ("console-producer-zstd", "", f"50 {PRODUCE} --topic things --compression-codec zstd"),
    ("console-consumer", "Processed a total of 500", f"{CONSUME} --topic things --group readers --max-messages 500"),
    ("console-consumer-kip848", "Processed a total of 500", f"{CONSUME} --topic things --group new-readers --max-messages 500 --command-property group.protocol=consumer"),
    ("offsets-latest", r"things:0:\d+", "GetOffsetShell --topic things --time -1"),
    ("offsets-earliest", "things:0:0", "GetOffsetShell --topic things --time -2"),
    ("offsets-max-timestamp", r"things:\d:\d+", "GetOffsetShell --topic things --time -3"),
    ("groups-of-consumers", "readers", f"{GROUPS} --list"),
    ("groups-all", "readers", "GroupsCommand --list"),
    ("group-describe", r"things +0 +\d+ +\d+ +0", f"{GROUPS} --describe --group readers"),
    ("group-state", "Empty", f"{GROUPS} --describe --group readers --state"),
    ("group-reset", "NEW-OFFSET", f"{GROUPS} --reset-offsets --group readers --topic things --to-earliest --execute"),
    ("group-reset-datetime", "NEW-OFFSET", f"{GROUPS} --reset-offsets --group readers --topic things --to-datetime 2026-01-01T00:00:00.000 --dry-run"),
    ("group-delete-offsets", "Success", f"{GROUPS} --delete-offsets --group readers --topic things"),
    ("group-delete", "successful", f"{GROUPS} --delete --group readers"),
    ("delete-records", "low_watermark: 5", "DeleteRecordsCommand --offset-json-file records.json"),
    ("log-dirs", '"brokers"', "LogDirsCommand --describe --topic-list things"),
    ("reassign-generate", "Proposed", f"{REASSIGN} --generate --topics-to-move-json-file topics.json --broker-list 1"),
    ("reassign-execute", "Success", f"{REASSIGN} --execute --reassignment-json-file replicas.json"),
    ("reassign-verify", "complete", f"{REASSIGN} --verify --reassignment-json-file replicas.json"),
    ("leader-election", "", "LeaderElectionCommand --election-type preferred --topic things --partition 0"),
    ("transactional-producer", "records sent", f"{PERFORM} --num-records 5000 --record-size 100 --transactional-id transfers --transaction-duration-ms 100"),
    ("transactions-list", "transfers", "TransactionsCommand list"),
    ("transactions-describe", "CompleteCommit", "TransactionsCommand describe --transactional-id transfers"),
    ("transactions-producers", "ProducerId", "TransactionsCommand describe-producers --topic things --partition 0"),
    ("transactions-hanging", "", "TransactionsCommand find-hanging --broker-id 1"),
    ("transactions-terminate", "", "TransactionsCommand forceTerminateTransaction --transactionalId transfers"),
    ("transactions-terminated", "transfers.*Empty", "TransactionsCommand list --transactional-id-pattern trans.*"),
    ("producer-performance", "records sent", f"{PERFORM} --num-records 20000 --record-size 200"),
    ("consumer-performance", r"\b2\d{4}\b", "ConsumerPerformance --topic things --num-records 20000 --timeout 120000"),
    ("end-to-end-latency", "Avg latency", "EndToEndLatency --topic things --num-records 300 --producer-acks all --record-size 100"),
    ("verifiable-producer", '"sent":2000', "VerifiableProducer --topic verified --max-messages 2000"),
    ("verifiable-consumer", "records_consumed", "VerifiableConsumer --topic verified --group-id verifiers --max-messages 2000 --reset-policy earliest"),
    ("verifiable-consumer-kip848", "records_consumed", "VerifiableConsumer --topic verified --group-id new-verifiers --max-messages 2000 --reset-policy earliest --group-protocol consumer"),
    ("share-config", "Completed updating", f"{CONFIG} --alter --entity-type groups --entity-name sharers --add-config share.auto.offset.reset=earliest"),
    ("share-consumer", "Processed a total of 100", "consumer.ConsoleShareConsumer --topic verified --group sharers --max-messages 100 --timeout-ms 120000"),
    ("share-groups", r"sharers +Empty", f"{SHARE_GROUPS} --list --state"),
    ("share-group-reset", r"verified +3 +0", f"{SHARE_GROUPS} --reset-offsets --group sharers --topic verified --to-earliest --execute"),
    ("share-group-describe", r"verified +\d +0 +[1-9]\d* *$", f"{SHARE_GROUPS} --describe --group sharers"),
    ("share-consumer-performance", r", 2000, ", "ShareConsumerPerformance --topic verified --group sharers --num-records 2000 --timeout 120000"),
    ("share-state", r'"groupId":"sharers"', f"{CONSUME} --topic __share_group_state --max-messages 4 --formatter org.apache.kafka.tools.consumer.group.share.ShareGroupStateMessageFormatter"),
    ("share-group-delete-offsets", r"verified +Successful", f"{SHARE_GROUPS} --delete-offsets --group sharers --topic verified"),
    ("share-group-delete", "successful", f"{SHARE_GROUPS} --delete --group sharers"),
    ("acls-add", "Adding ACLs", "AclCommand --add --allow-principal User:zz --operation Read --topic closed"),
    ("acls-list", r"name=closed.*\s+\(principal=User:zz, host=\*, operation=READ", "AclCommand --list"),
    ("delegation-tokens", "not (supported|enabled|allowed)|TOKENID|disabled", "refused DelegationTokenCommand --describe --command-config /dev/null"),
    ("topic-delete", "^$", "TopicCommand --delete --topic things|verified"),
]
FILES = {
    "records.json": {"partitions": [{"topic": "things", "partition": 0, "offset": 5}], "version": 1},
    "topics.json": {"topics": [{"topic": "things"}], "version": 1},
    "replicas.json": {"version": 1, "partitions": [{"topic": "things", "partition": 0, "replicas": [1]}]},
}


def settings():
    return security.OPEN


def check(bootstrap, scratch, name, pattern, words):
    """What went wrong, or None."""
    words = words.split()
    refused = words[0] == "refused" and words.pop(0)
    lines = int(words.pop(0)) if words[0].isdigit() else 0
    tool = words[0] if words[0].startswith("kafka.") else f"org.apache.kafka.tools.{words[0]}"
    server = [] if "--bootstrap-server" in words else ["--bootstrap-server", bootstrap]
    command = [*JAVA, tool, *server, *words[1:]]
    try:
        ran = subprocess.run(
            command, input="".join(f"k{at}:v{at}\n" for at in range(lines)), text=True, cwd=scratch,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=SECONDS_MAX, check=False,
        )
    except subprocess.TimeoutExpired:
        return f"did not end in {SECONDS_MAX} s"
    (scratch / name).write_text(ran.stdout)
    if (ran.returncode and not refused) or not re.search(pattern, ran.stdout, re.M):
        said = [line for line in ran.stdout.splitlines() if line and not line.startswith("\tat ")]
        return f"ended with {ran.returncode}: {' / '.join(said[-2:])[:300]}"
    return None


def run(bootstrap, scratch, _left_out, only):
    for name, content in FILES.items():
        (scratch / name).write_text(json.dumps(content))
    return {
        name: check(bootstrap, scratch, name, pattern, words)
        for name, pattern, words in CHECKS if not only or re.search(only, name)
    }
