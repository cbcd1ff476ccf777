import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** The verb `join` of ../README.md in a share group. Earlier client versions never load this class. */
class Share {
    static void join(String bootstrap, String topic, String group) throws IOException {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", bootstrap,
            "group.id", group,
            "share.acknowledgement.mode", "explicit",
            "share.acquire.mode", "record_limit",
            "max.poll.records", 200);
        var bytes = new ByteArrayDeserializer();
        AtomicBoolean ended = Client.untilStdinEnds();
        try (var consumer = new KafkaShareConsumer<>(Login.addedTo(settings), bytes, bytes)) {
            consumer.subscribe(List.of(topic));
            while (!ended.get()) {
                List<ConsumerRecord<byte[], byte[]>> finished = new ArrayList<>();
                StringBuilder lines = new StringBuilder();
                var records = consumer.poll(Duration.ofMillis(200));
                long received = System.nanoTime();
                for (var record : records) {
                    AcknowledgeType verdict = verdict(record);
                    consumer.acknowledge(record, verdict);
                    if (verdict != AcknowledgeType.RELEASE) {
                        finished.add(record);
                        lines.append(Client.line(record));
                    }
                }
                System.out.print(lines);
                consumer.commitSync().forEach((partition, error) -> error.ifPresentOrElse(
                    System.err::println, () -> confirm(partition.partition(), received, finished)));
            }
        }
    }

    static AcknowledgeType verdict(ConsumerRecord<byte[], byte[]> record) {
        if (record.offset() % 10 == 3 && record.deliveryCount().orElseThrow() == 1) {
            return AcknowledgeType.RELEASE;
        }
        return record.offset() % 10 == 7 ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT;
    }

    static void confirm(int partition, long received, List<ConsumerRecord<byte[], byte[]>> finished) {
        StringBuilder line = new StringBuilder("confirmed " + partition + " " + received + " " + System.nanoTime());
        finished.stream().filter(it -> it.partition() == partition)
            .forEach(it -> line.append(" " + it.offset() + ":" + it.deliveryCount().orElseThrow()));
        System.out.println(line);
    }
}
