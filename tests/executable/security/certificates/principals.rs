//! Subjects and `ssl.principal.mapping.rules`.

use millstream::security::tls::MappingRules;

use super::{client, fixture, has, principal, server, shake};

const BOTH: &str =
    "keystore.location=odd-subject.pem truststore.location=ca.pem client.auth=required";

#[test]
fn a_subject_is_printed_as_java_prints_it() {
    let of_java = std::fs::read_to_string(fixture("odd-subject.txt")).unwrap();
    assert_eq!(principal(&server(BOTH), &client(BOTH)), format!("User:{of_java}"));
}

#[test]
fn a_subject_without_a_rule_has_no_principal() {
    let server = server(&format!("{BOTH} principal.mapping.rules=RULE:CN=(.*)/$1/"));
    let accepted = shake(&server, &client(BOTH), "localhost").unwrap();
    let message = server.principal(accepted.peer_certificates()).unwrap_err().0;
    has(&message, "listener.name.x.ssl.principal.mapping.rules: no rule matches");
}

#[test]
fn rules_map_as_in_kafka() {
    let several =
        r"RULE:^CN=(.*?),OU=Services.*$/$1/L, RULE:^CN=([^,]{1,9}),OU=(.*?),.*$/$1@$2/U ,,DEFAULT,";
    for (rules, subject, name) in [
        (several, "CN=Web,OU=Services,O=x", Some("web")),
        (several, "CN=ann,OU=ops,O=x", Some("ANN@OPS")),
        (several, "O=x", Some("O=x")),
        ("RULE:CN=(a)/$1/", "CN=a,O=x", None),
        ("RULE:(?i)^cn=(\\p{L}+)$/$1/", "CN=Zoë", Some("Zoë")),
        ("RULE:(.*)/<$1>/", "CN=a", Some("<CN=a><>")),
        ("RULE:CN=(.*?)/[$1]/", "CN=ab", Some("[]ab")),
        ("RULE:^CN=(a)(b)?$/$1_$2$12$3$0/", "CN=a", Some("a_a2$3CN=a")),
        (r"RULE:^CN=(?<host>\w+)\/(\d)$/${host}\/\$$2/", "CN=db/1", Some("db/$1")),
        (r"RULE:^CN=(\w+)$/$1/", "CN=Zoë", None),
        (r"RULE:^CN=\Q*.\E([\w-.]+)\\\<\p{Digit}$/$1/", r"CN=*.a-b.c\<1", Some("a-b.c")),
        ("RULE:(?i)^CN=kafka$/node/,DEFAULT", "CN=\u{212a}afka", None),
        ("RULE:^CN=(.*)$/$1/U", "CN=op\u{17f}", None),
        ("DEFAULT", "CN=op\u{17f}", Some("CN=op\u{17f}")),
        ("RULE:^CN=.*$//", "CN=a", Some("")),
    ] {
        let mapped = MappingRules::parse(rules).unwrap().apply(subject);
        assert_eq!(mapped.as_deref(), name, "{rules} on {subject}");
    }
}

#[test]
fn malformed_rules_are_refused() {
    for (rules, cause) in [
        ("default", "rule 1 is invalid"),
        ("DEFAULT,RULE:a/b", "rule 2 is invalid"),
        ("DEFAULT/L", "follows it"),
        ("RULE:a/b/LU", "follows it"),
        ("RULE:a/$1/", "names no group"),
        ("RULE:a)(b/c/", "cannot be used"),
        ("RULE:^CN=(?!x)(.*)$/$1/", "look-around"),
    ] {
        has(&MappingRules::parse(rules).unwrap_err().0, cause);
    }
}
