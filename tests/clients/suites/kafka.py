"""Apache Kafka in the place of the broker, to see what it does with the same tests."""

import pathlib
import shutil
import subprocess
import tempfile
import time

from clients import JAVA_SERVER
from ports import free_port

LOG = """appender.c.type=Console
appender.c.name=C
rootLogger.level=info
rootLogger.appenderRef.c.ref=C
"""
PROPERTIES = """process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers=localhost:{controller}
listeners=PLAINTEXT://localhost:{port},CONTROLLER://localhost:{controller}
controller.listener.names=CONTROLLER
log.dirs={directory}/data
log.cleaner.dedupe.buffer.size=2097152
offsets.topic.replication.factor=1
offsets.topic.num.partitions=4
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=4
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
share.coordinator.state.topic.num.partitions=4
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
"""


class Kafka:
    def __init__(self, settings, port):
        self.bootstrap = f"127.0.0.1:{port}"
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="millstream-kafka-"))
        file = self.directory / "server.properties"
        controller = free_port()
        text = PROPERTIES.format(port=port, controller=controller, directory=self.directory)
        # The last line for a name wins, so a suite's values need the controller's listener and its user too.
        more = {"listeners": f",CONTROLLER://localhost:{controller}", "super.users": ";User:ANONYMOUS"}
        settings = [line + more.get(line.partition("=")[0], "") for line in settings]
        file.write_text(text + "\n".join(settings) + "\n")
        (self.directory / "log4j2.properties").write_text(LOG)
        java = [*JAVA_SERVER, f"-Dlog4j2.configurationFile={self.directory}/log4j2.properties"]
        storage = ["kafka.tools.StorageTool", "format", "--standalone", "-t", "MkU3OEVBNTcwNTJENDM2Qg"]
        subprocess.run([*java, *storage, "-c", file], check=True, stdout=subprocess.DEVNULL)
        self.log = open(self.directory / "log", "wb")
        self.process = subprocess.Popen([*java, "kafka.Kafka", file], stdout=self.log, stderr=self.log)
        end = time.monotonic() + 120
        while "Kafka Server started" not in (self.directory / "log").read_text(errors="replace"):
            if not self.runs() or time.monotonic() > end:
                raise RuntimeError(f"Kafka does not start: {self.last_words()}")
            time.sleep(0.2)

    def runs(self):
        return self.process.poll() is None

    def last_words(self):
        return (self.directory / "log").read_text(errors="replace")[-3000:]

    def remove(self):
        self.process.kill()
        self.process.wait()
        shutil.rmtree(self.directory, ignore_errors=True)
