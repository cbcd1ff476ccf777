//! JAAS settings and files.

use millstream::security::sasl::jaas::{parse_file, parse_setting};
use millstream_testing::folder::Folder;

use super::*;

#[test]
fn values_are_read_as_java_reads_them() {
    for (written, value) in [
        (r#""a b;c=d""#, "a b;c=d"),
        (r#"'say "x"'"#, r#"say "x""#),
        (r#""\"\\\t\101\477\q""#, "\"\\\tA'7q"),
        ("a-1.b_$é", "a-1.b_$é"),
        ("/* one */ word // two\n", "word"),
        ("word/rest of the line\n", "word"),
        (r#""http://host/*x*/""#, "http://host/*x*/"),
        (r#"first key = "last""#, "last"),
    ] {
        let module = parse_setting(&format!("a.b.Module Required key={written};")).unwrap();
        assert_eq!((module.class.as_str(), module.get("key")), ("a.b.Module", Some(value)));
    }
}

#[test]
fn an_error_has_the_place_and_no_secret() {
    for (text, place) in [
        (r#"M required password="hunter2""#, "expected ;"),
        (r#"M password="hunter2";"#, "required"),
        ("M required a=b password=2hunter;", "option 2"),
        ("M required password=my hunter2;", "option 2"),
        ("M required password=my!hunter2;", "after option 1"),
        ("M required; hunter2 required;", "one login module"),
    ] {
        let error = parse_setting(text).unwrap_err();
        assert_has(&error, place);
        assert!(!error.contains("hunter"), "{error}");
    }
    assert_has(&parse_file("A {\n M required\n a=b\n};").unwrap_err(), "line 4");
    assert_has(&parse_file("A { M required; };\nA { M required; };").unwrap_err(), "same name");
}

#[test]
fn a_prefixed_setting_precedes_the_listeners_section_and_then_the_general_one() {
    let folder = Folder::temporary();
    folder.write(
        "jaas.conf",
        r#"KafkaServer { ScramLoginModule required; PlainLoginModule required user_u="general"; };
        inner.KafkaServer { PlainLoginModule required username=u password=inner user_u="inner"; };
        KafkaClient { PlainLoginModule required username="u" password="general"; };"#,
    );
    let file = folder.path().join("jaas.conf").display().to_string();
    let common = format!(
        "sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN
        sasl.jaas.file={file}\nsasl.jaas.config=PlainLoginModule required user_u=unprefixed;"
    );
    let prefixed =
        "listener.name.inner.plain.sasl.jaas.config=PlainLoginModule required user_u=own;";
    for (line, listener, expected) in
        [("", "OUTER", "general"), ("", "INNER", "inner"), (prefixed, "INNER", "own")]
    {
        let server = SaslServer::load(&settings(&format!("{common}\n{line}")), listener).unwrap();
        for password in ["general", "inner", "own", "unprefixed"] {
            let outcome = log_in(&server, &user("PLAIN", "u", password));
            assert_eq!(outcome.is_ok(), password == expected, "{listener} {password}");
        }
    }
    assert_eq!(client("PLAIN", &[("sasl.jaas.file", &file)]).password(), Some(("u", "general")));
    let node = settings(&common);
    let options = node.client_options(node.security.to_brokers.as_ref().unwrap());
    assert_eq!(Connector::new(&options).unwrap().password(), Some(("u", "inner")));
}
