import java.io.BufferedReader;
import java.io.FileReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The Java client with many security settings in one JVM. Each line of stdin is a verb and its arguments, with tabs
 * between them. Each answer is a line that starts with "ok" or "error".
 */
public class Logins {
    public static void main(String[] unused) throws Exception {
        var answers = System.out;
        System.setOut(System.err);
        var lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = lines.readLine()) != null;) {
            try {
                answers.println("ok " + run(line.split("\t")));
            } catch (Exception error) {
                var causes = new StringBuilder("error");
                for (Throwable cause = error; cause != null; cause = cause.getCause()) causes.append(" " + cause);
                answers.println(causes.toString().replace('\n', ' '));
            }
        }
        System.exit(0);
    }

    static String run(String[] words) throws Exception {
        if (words[0].equals("keytool")) {
            Object arguments = Arrays.copyOfRange(words, 1, words.length);
            Class.forName("sun.security.tools.keytool.Main").getMethod("main", String[].class).invoke(null, arguments);
            return "";
        }
        var settings = new Properties();
        try (var file = new FileReader(words[1])) {
            settings.load(file);
        }
        if (words[0].equals("transfer")) return transfer(settings, words[2], Long.parseLong(words[3]));
        try (var admin = Admin.create(settings)) {
            return administer(admin, words);
        }
    }

    static String administer(Admin admin, String[] words) throws Exception {
        switch (words[0]) {
            case "user" -> {
                var info = new ScramCredentialInfo(ScramMechanism.fromMechanismName(words[2]), 8192);
                var user = new UserScramCredentialUpsertion(words[3], info, words[4]);
                admin.alterUserScramCredentials(List.of(user)).all().get();
            }
            case "allow" -> {
                var acls = new ArrayList<AclBinding>();
                for (String user : Arrays.copyOfRange(words, 2, words.length)) {
                    acls.add(new AclBinding(
                        new ResourcePattern(ResourceType.TOPIC, user, PatternType.LITERAL),
                        new AccessControlEntry("User:" + user, "*", AclOperation.ALL, AclPermissionType.ALLOW)));
                }
                admin.createAcls(acls).all().get();
            }
            case "token" -> {
                var token = admin.createDelegationToken().delegationToken().get();
                return token.tokenInfo().tokenId() + " " + token.hmacAsBase64String();
            }
            case "connect" -> admin.describeCluster().clusterId().get();
            default -> throw new IllegalArgumentException(words[0]);
        }
        return "";
    }

    /**
     * Produces until the producer has authenticated again that often, and reads the records back. Answers the numbers
     * of records, of re-authentications, and of connections that were closed meanwhile.
     */
    static String transfer(Properties settings, String topic, long logins) throws Exception {
        var sent = new ArrayList<Future<RecordMetadata>>();
        String connections;
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            sent.add(producer.send(new ProducerRecord<>(topic, 0, "", "0")));
            sent.get(0).get();
            var metrics = producer.metrics().values();
            long closed = total(metrics, "connection-close-total"), end = System.currentTimeMillis() + 120_000;
            do {
                if (System.currentTimeMillis() > end) throw new IllegalStateException("too few re-authentications");
                for (int i = 0; i < 20; i++) sent.add(producer.send(new ProducerRecord<>(topic, 0, "", "" + sent.size())));
                Thread.sleep(10);
            } while (total(metrics, "successful-reauthentication-total") < logins);
            for (var record : sent) record.get();
            connections = total(metrics, "successful-reauthentication-total") + " "
                + (total(metrics, "connection-close-total") - closed);
        }
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            var partition = new TopicPartition(topic, 0);
            consumer.assign(List.of(partition));
            consumer.seek(partition, sent.get(0).get().offset());
            long end = System.currentTimeMillis() + 120_000;
            for (int read = 0; read < sent.size();) {
                if (System.currentTimeMillis() > end) throw new IllegalStateException(read + " records were read");
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    if (!record.value().equals("" + read++)) throw new IllegalStateException("out of order: " + record);
                }
            }
        }
        return sent.size() + " " + connections;
    }

    static long total(Collection<? extends Metric> metrics, String name) {
        var metric = metrics.stream().filter(it -> it.metricName().name().equals(name)).findFirst().orElseThrow();
        return ((Double) metric.metricValue()).longValue();
    }
}
