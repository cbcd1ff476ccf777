//! The mapping of Kerberos principals to user names.

use millstream::security::sasl::kerberos::rules::NameRules;

use super::assert_has;

fn short_name(rules: &str, principal: &str) -> Result<String, String> {
    NameRules::parse(rules.split(','), "HOME")?.short_name(principal)
}

#[test]
fn the_first_matching_rule_gives_the_name() {
    for (rules, principal, name) in [
        ("DEFAULT", "ann@HOME", "ann"),
        ("DEFAULT", "kafka/node1@HOME", "kafka"),
        (r"RULE:[1:$1@$0](.*@AWAY\.COM)s/@.*//,DEFAULT", "Ann@AWAY.COM", "Ann"),
        ("RULE:[1:$1@$0](.*@AWAY)s/@.*///L", "Ann@AWAY", "ann"),
        ("RULE:[1:$1](nn)s/n/x/,RULE:[2:$2],RULE:[1:$1]/U", "ann@AWAY", "ANN"),
        ("RULE:[1:$1]s/n/x/", "ann@AWAY", "axn"),
        ("RULE:[1:$1]s/n/x/g/U", "ann@AWAY", "AXX"),
        (r"RULE:[2:$1.$2](app\..*)s/app\.(.*)/$1_x$10\$/", "app/a@HOME", "a_xa0$"),
    ] {
        assert_eq!(short_name(rules, principal).as_deref(), Ok(name), "{rules}");
    }
}

#[test]
fn foreign_realms_compound_names_and_bad_rules_are_refused() {
    for (rules, principal, problem) in [
        ("DEFAULT", "ann@AWAY", "no rule"),
        ("DEFAULT", "a/b/c@HOME", "not of the form"),
        ("DEFAULT", r"kafka\/x@HOME", "not of the form"),
        ("RULE:[1:$1@$0]", "ann@HOME", "not a simple name"),
        ("RULE:[1:$1]s/.*//", "ann@HOME", "not a simple name"),
        ("RULE:[1:$2]", "ann@HOME", "$0 to $1"),
        ("RULE:[1:$1]s/a/$1/", "ann@HOME", "names no group"),
        ("RULE:[1:$1]s/(?=a)//", "ann@HOME", "look-around"),
        ("RULE:[1:$1]/X", "ann@HOME", "expected DEFAULT"),
    ] {
        assert_has(&short_name(rules, principal).unwrap_err(), problem);
    }
}
