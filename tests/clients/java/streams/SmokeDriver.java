import java.time.Duration;
import org.apache.kafka.streams.tests.SmokeTestDriver;

/** Kafka's `StreamsSmokeTest run`, which takes 90 s, with a quarter of its records. */
public class SmokeDriver {
    public static void main(String[] args) {
        int keys = 10;
        int recordsPerKey = 500;
        var written = SmokeTestDriver.generate(args[0], keys, recordsPerKey, Duration.ofSeconds(20));
        SmokeTestDriver.verify(args[0], written, recordsPerKey, true);
    }
}
