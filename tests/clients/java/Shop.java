import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Shop BOOTSTRAP TOPIC: compressed JSON with skewed keys and mixed sizes, and a group that reads it, until killed. */
public class Shop {
    static final int RECORDS_PER_SECOND = 500;

    public static void main(String[] arguments) {
        String bootstrap = arguments[0], topic = arguments[1];
        new Thread(() -> consume(bootstrap, topic)).start();
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "compression.type", "lz4", "linger.ms", 80);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.partitionsFor(topic);
        var random = new Random(1);
        for (long due = System.nanoTime(); ; due += 1_000_000_000 / RECORDS_PER_SECOND) {
            LockSupport.parkNanos(due - System.nanoTime());
            String key = "customer-" + (int) Math.pow(100, random.nextDouble());
            producer.send(new ProducerRecord<>(topic, key, order(random)));
        }
    }

    static String order(Random random) {
        var text = new StringBuilder("[");
        for (int items = random.nextInt(5) == 0 ? 20 : 2 + random.nextInt(4); items > 0; items--) {
            text.append("{\"article\":").append(random.nextInt(1_000_000)).append(",\"currency\":\"EUR\",\"cents\":");
            text.append(random.nextInt(10_000)).append(items > 1 ? "}," : "}]");
        }
        return text.toString();
    }

    static void consume(String bootstrap, String topic) {
        Map<String, Object> settings =
            Map.of("bootstrap.servers", bootstrap, "group.id", topic, "auto.commit.interval.ms", 500);
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        for (int count = 0; count < 2 * RECORDS_PER_SECOND; ) {
            count += consumer.poll(Duration.ofSeconds(1)).count();
        }
        System.out.println("steady");
        while (true) {
            consumer.poll(Duration.ofSeconds(1));
        }
    }
}
