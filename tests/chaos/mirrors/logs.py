"""Reads and writes partitions without Millstream's code, in versions that Kafka 2.8 has too."""

from types import SimpleNamespace

import admin
import batches
import confluent_kafka
import wire
from clients import Failed
from cluster import Cluster, expect
from logins import Login, login_at

LEADER_EPOCH = slice(12, 16)
CRC = slice(17, 21)


def client_settings(site: Cluster, login: Login | None = None) -> dict:
    """The settings of librdkafka. The default login is the administrator's."""
    login = login or login_at(site.live("broker")[0].bootstrap)
    return dict(option.removeprefix("-X").split("=", 1) for option in login.kcat_options()) | {
        "bootstrap.servers": site.bootstrap, "log_level": 2, "reconnect.backoff.max.ms": 500,
        "retry.backoff.max.ms": 300, "topic.metadata.refresh.interval.ms": 1000, "metadata.max.age.ms": 600_000,
        "metadata.recovery.strategy": "none",
    }


def ask_leader(site: Cluster, topic: str, index: int, api: str, version: int, **fields: object) -> SimpleNamespace:
    return site.wait(f"{api} of {topic}", lambda: wire.checked(site.leader(topic, index).call(api, version, **fields)))


def offset(site: Cluster, topic: str, index: int = 0, which: int = admin.LATEST) -> int:
    topics = [{"name": topic, "partitions": [{"partition_index": index, "timestamp": which}]}]
    return ask_leader(site, topic, index, "ListOffsets", 6, replica_id=-1, topics=topics).topics[0].partitions[0].offset


def bounds(site: Cluster, topic: str, index: int = 0) -> tuple[int, int]:
    return offset(site, topic, index, admin.EARLIEST), offset(site, topic, index)


def indexes(site: Cluster, topic: str) -> range:
    return range(len(site.wait(f"topic {topic}", lambda: site.partitions(topic=topic))))


def fetch(site: Cluster, topic: str, start: int = 0, index: int = 0, **fields: object) -> bytes:
    partitions = [{"partition": index, "fetch_offset": start, "partition_max_bytes": 1 << 20}]
    topics = [{"topic": topic, "partitions": partitions}]
    return ask_leader(site, topic, index, "Fetch", 12, topics=topics, **fields).responses[0].partitions[0].records


def served(site: Cluster, topic: str, index: int, start: int, end: int) -> list[bytes]:
    """The batches between two offsets, without their leader epochs."""
    found: list[batches.Batch] = []
    while start < end:
        found += site.wait("batches", lambda at=start: list(batches.split(fetch(site, topic, at, index) or b"")))
        start = found[-1].end
    return [it.bytes[:LEADER_EPOCH.start] + it.bytes[LEADER_EPOCH.stop:] for it in found if it.base < end]


def compare(source: Cluster, target: Cluster, *topics: str) -> int:
    """The target serves all batches of the source, byte for byte. Returns their number."""
    count = 0
    for place in [(topic, index) for topic in topics for index in indexes(source, topic)]:
        start, end = bounds(source, *place)
        expect(f"the log start offset of {place}", offset(target, *place, admin.EARLIEST), start)
        for copy, original in zip(*(served(it, *place, start, end) for it in (target, source)), strict=True):
            expect(f"a batch of {place}", copy, original)
            count += 1
    return count


def append(site: Cluster, topic: str, batch: bytes, index: int = 0) -> int:
    """Returns the acknowledged offset."""
    data = [{"name": topic, "partition_data": [{"index": index, "records": batch}]}]
    response = ask_leader(site, topic, index, "Produce", 9, acks=-1, timeout_ms=30_000, topic_data=data, seconds=60)
    return response.responses[0].partition_responses[0].base_offset


def write(site: Cluster, topic: str, *values: str) -> None:
    for value in values:
        append(site, topic, batches.build(value.encode()))


def trim(site: Cluster, topic: str, start: int, index: int = 0) -> None:
    topics = [{"name": topic, "partitions": [{"partition_index": index, "offset": start}]}]
    ask_leader(site, topic, index, "DeleteRecords", 2, topics=topics, timeout_ms=8000)


def read(site: Cluster, topic: str, index: int = 0) -> list[str]:
    """The committed values, as librdkafka reads them."""
    settings = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True}
    consumer, values = confluent_kafka.Consumer(client_settings(site) | settings | {"fetch.wait.max.ms": 10}), []
    consumer.assign([confluent_kafka.TopicPartition(topic, index, confluent_kafka.OFFSET_BEGINNING)])

    def is_at_end() -> bool:
        for message in consumer.consume(10_000, 0.05):
            if not message.error():
                values.append(message.value().decode())
            elif message.error().code() == confluent_kafka.KafkaError._PARTITION_EOF:
                return True
            else:
                raise Failed(f"reading {topic}-{index}: {message.error()}")
        return False

    site.wait(f"the end of {topic}-{index}", is_at_end, 0)
    consumer.close()
    return values
