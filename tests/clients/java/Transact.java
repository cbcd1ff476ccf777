import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringSerializer;

/** The verb `transact` of ../README.md. */
class Transact {
    @SuppressWarnings("removal")
    static void run(String bootstrap, String topic) throws Exception {
        Map<String, Object> settings =
            Map.of("bootstrap.servers", bootstrap, "transactional.id", topic, "transaction.timeout.ms", 600_000);
        var text = new StringSerializer();
        try (var producer = new KafkaProducer<>(Login.addedTo(settings), text, text)) {
            producer.initTransactions();
            var steps = new BufferedReader(new InputStreamReader(System.in));
            for (String line; (line = steps.readLine()) != null;) {
                String[] words = line.split(" ");
                switch (words[0]) {
                    case "begin" -> producer.beginTransaction();
                    case "send" -> producer.send(
                        new ProducerRecord<>(topic, Integer.valueOf(words[1]), words[2], words[2])).get();
                    case "offset" -> producer.sendOffsetsToTransaction(
                        Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(Long.parseLong(words[1]))),
                        new ConsumerGroupMetadata(topic));
                    case "commit" -> producer.commitTransaction();
                    case "abort" -> producer.abortTransaction();
                    default -> throw new IllegalArgumentException(line);
                }
                System.out.println("done");
            }
        }
    }
}
