import java.io.ByteArrayInputStream;
import java.util.Arrays;
import kafka.server.KafkaConfig;
import kafka.server.KafkaRaftServer;
import org.apache.kafka.common.utils.Exit;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.Utils;

/**
 * Runs several programs in one JVM, so that ../archive.py learns which classes they load. Each argument is a main
 * class and its arguments, with tabs between them. The class "broker" starts Kafka and leaves it running.
 */
public class Rehearsal {
    public static void main(String[] commands) {
        Exit.setExitProcedure((code, message) -> {
            if (code != 0) Runtime.getRuntime().halt(code);
        });
        try {
            for (String command : commands) run(command.split("\t"));
        } catch (Throwable error) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        Runtime.getRuntime().halt(0);
    }

    static void run(String[] words) throws Exception {
        System.err.println(String.join(" ", words));
        if (words[0].equals("broker")) {
            new KafkaRaftServer(KafkaConfig.fromProps(Utils.loadProps(words[1])), Time.SYSTEM).startup();
            return;
        }
        System.setIn(new ByteArrayInputStream("a record\n".getBytes()));
        Object arguments = Arrays.copyOfRange(words, 1, words.length);
        Class.forName(words[0]).getMethod("main", String[].class).invoke(null, arguments);
    }
}
