import java.io.OutputStream;
import java.time.Duration;
import java.util.Arrays;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Produced;

/**
 * Counts the words of the packages' short descriptions with Kafka Streams:
 * WordCount BOOTSTRAP FROM TO STATE PROTOCOL, which is that of its group: classic or streams.
 * Ends when its stdin does.
 */
public class WordCount {
    static final String DESCRIPTION = "\nDescription: ";

    public static void main(String[] args) throws Exception {
        Properties settings = new Properties();
        settings.put("application.id", "word-count");
        settings.put("bootstrap.servers", args[0]);
        settings.put("processing.guarantee", "at_least_once");
        settings.put("state.dir", args[3]);
        settings.put("commit.interval.ms", 500);
        settings.put("num.stream.threads", 2);
        settings.put("group.protocol", args[4]);
        settings.put("reconnect.backoff.max.ms", 500);
        settings.putAll(Login.addedTo(Map.of()));
        var text = Serdes.String();
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(args[1], Consumed.with(text, text))
            .flatMapValues(stanza -> Arrays.asList(description(stanza).split(" ")))
            .groupBy((name, word) -> word, Grouped.with(text, text))
            .count()
            .toStream()
            .mapValues(String::valueOf)
            .to(args[2], Produced.with(text, text));
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.start();
        System.in.transferTo(OutputStream.nullOutputStream());
        // Each consumer may wait 30 seconds for a coordinator that has just been killed.
        var options = CloseOptions.timeout(Duration.ofSeconds(90));
        // By default a classic member stays in its group, which then waits 45 seconds for its session to end.
        if (args[4].equals("classic")) {
            options = options.withGroupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP);
        }
        if (!streams.close(options)) {
            System.exit(1);
        }
    }

    static String description(String stanza) {
        int start = stanza.indexOf(DESCRIPTION);
        if (start < 0) {
            return "";
        }
        int end = stanza.indexOf('\n', start + 1);
        return stanza.substring(start + DESCRIPTION.length(), end < 0 ? stanza.length() : end);
    }
}
