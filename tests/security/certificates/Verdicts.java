import java.io.ByteArrayInputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.Arrays;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;

/** Judges each chain of a file with the PKIX trust manager, which is Kafka's default. */
public class Verdicts {
    public static void main(String[] arguments) throws Exception {
        System.out.println("chain\tas a client\tas a server");
        for (String entry : Files.readString(Path.of(arguments[0])).substring(2).split("# ")) {
            String[] parts = entry.split("\n", 2);
            System.out.println(parts[0] + "\t" + verdict(parts[1], true) + "\t" + verdict(parts[1], false));
        }
    }

    static String verdict(String pem, boolean isClient) throws Exception {
        try {
            X509Certificate[] all = CertificateFactory.getInstance("X.509")
                .generateCertificates(new ByteArrayInputStream(pem.getBytes())).toArray(new X509Certificate[0]);
            KeyStore store = KeyStore.getInstance("JKS");
            store.load(null, null);
            store.setCertificateEntry("trusted", all[all.length - 1]);
            TrustManagerFactory factory = TrustManagerFactory.getInstance("PKIX");
            factory.init(store);
            X509TrustManager trust = (X509TrustManager) factory.getTrustManagers()[0];
            X509Certificate[] sent = Arrays.copyOf(all, Math.max(1, all.length - 1));
            if (isClient) {
                trust.checkClientTrusted(sent, "EC");
                return "User:" + sent[0].getSubjectX500Principal().getName();
            }
            trust.checkServerTrusted(sent, "ECDHE_ECDSA");
            return "accepted";
        } catch (CertificateException refusal) {
            return "refused";
        }
    }
}
