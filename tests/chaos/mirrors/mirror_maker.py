"""MirrorMaker 2, as connect-mirror-maker.sh runs it. Topics keep their names."""

import subprocess

from clients import CACHE, Failed
from cluster import Cluster
from nodes import EARLIER_KAFKA

from mirrors.sites import background

JARS = EARLIER_KAFKA / "mirror-maker"
LOG = "mirror-maker.log"
OWN_TOPICS = (
    "checkpoints.topic", "heartbeats.topic", "offset-syncs.topic", "offset.storage", "status.storage", "config.storage",
)
SETTINGS = {f"{topic}.replication.factor": 1 for topic in OWN_TOPICS} | {
    "clusters": "old,new", "old->new.enabled": "true", "replication.factor": 1,
    "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
    "emit.heartbeats.enabled": "false", "sync.topic.acls.enabled": "false", "offset-syncs.topic.location": "target",
    "plugin.discovery": "service_load", "new.scheduled.rebalance.max.delay.ms": 0,
    "new.offset.storage.partitions": 1, "new.status.storage.partitions": 1,
}


def start(source: Cluster, target: Cluster, jvm: list[str], settings: dict) -> subprocess.Popen:
    if not JARS.is_dir():
        raise Failed("MirrorMaker 2 is not installed: run tests/chaos/mirror-maker")
    servers = {"old.bootstrap.servers": source.bootstrap, "new.bootstrap.servers": target.bootstrap}
    path = target.folder / "mirror-maker.properties"
    path.write_text("".join(f"{name}={value}\n" for name, value in (SETTINGS | servers | settings).items()))
    options = ["-Dlog4j2.level=warn", "-cp", f"{CACHE / 'java'}/*:{JARS}/*"]
    command = [*jvm, *options, "org.apache.kafka.connect.mirror.MirrorMaker", path]
    return background(target, command, target.folder / LOG)
