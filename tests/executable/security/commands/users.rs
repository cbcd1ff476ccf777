//! `millstream users`.

use super::SecuredBroker;

#[test]
fn a_user_logs_in_with_its_latest_password_until_it_is_deleted() {
    let broker = SecuredBroker::start("");
    let login = |mechanism: &str, password: &str| {
        format!(
            "millstream topics list -b $SASL_PLAINTEXT --user alice --sasl-mechanism {mechanism} --password '{password}'"
        )
    };
    broker.admin(
        "echo 'first ' | millstream users create alice --new-password-stdin --iterations 5000",
    );
    broker.succeeds(&login("SCRAM-SHA-256", "first "));
    broker.succeeds(&login("SCRAM-SHA-512", "first "));
    broker.fails("millstream users create alice --generate --profile admin", "exists already");
    broker.fails("millstream users update bob --generate --profile admin", "there is no user bob");
    broker.fails("millstream users create bob --profile admin", "--new-password-file");
    broker.fails("millstream users create bob --password x --profile admin", "for your own login");
    broker.admin("millstream users create alice --if-not-exists");

    broker.admin("echo second > new; millstream users update alice --new-password-file new");
    broker.fails(&login("SCRAM-SHA-512", "first "), "login failed");
    broker.succeeds(&login("SCRAM-SHA-512", "second"));
    broker.admin("millstream users delete alice --mechanism scram-sha-256");
    let listed = broker.admin("millstream users list --json");
    assert_eq!(
        listed.trim(),
        r#"[{"user":"alice","mechanism":"SCRAM-SHA-512","iterations":5000}]"#
    );

    broker.fails("millstream users delete alice bob --profile admin", "there is no user bob");
    broker.admin("millstream users delete alice bob --if-exists");
    broker.fails(&login("SCRAM-SHA-512", "second"), "login failed");
}
