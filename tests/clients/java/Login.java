import java.io.IOException;
import java.io.StringReader;
import java.util.HashMap;
import java.util.Map;
import java.util.Properties;

/** The TLS and SASL settings of ../README.md. */
class Login {
    static Map<String, Object> addedTo(Map<String, Object> settings) throws IOException {
        Properties login = new Properties();
        login.load(new StringReader(System.getenv().getOrDefault("LOGIN_PROPERTIES", "")));
        Map<String, Object> all = new HashMap<>(settings);
        login.forEach((name, value) -> all.put((String) name, value));
        return all;
    }
}
