//! Metrics of logins, ACLs, the audit log and certificates.

use std::sync::atomic::{AtomicU64, Ordering};

use super::Page;
use crate::security::Security;

pub(super) fn write(page: &mut Page, security: &Security) {
    let (counts, read) = (&security.audit.counts, |it: &AtomicU64| it.load(Ordering::Relaxed));
    let name = "millstream_logins_total";
    page.head(name, "counter", "Logins by SASL or by a client certificate, by outcome.");
    page.sample(name, "{outcome=\"succeeded\"}", read(&counts.logins));
    page.sample(name, "{outcome=\"failed\"}", read(&counts.failed_logins));
    let name = "millstream_acl_denials_total";
    page.head(name, "counter", "Operations that the ACLs deny, by whether they were refused.");
    page.sample(name, "{enforced=\"true\"}", read(&counts.denials));
    page.sample(name, "{enforced=\"false\"}", read(&counts.unenforced));
    let help = "Events that the audit log has dropped.";
    page.single("millstream_audit_dropped_total", help, read(&counts.dropped));
    let (name, failed) =
        ("millstream_security_renewals_failed_total", read(&security.failed_renewals));
    page.single(name, "Changed key stores or settings that could not be loaded.", failed);
    let name = "millstream_certificate_expiry_timestamp_seconds";
    page.head(name, "gauge", "When a listener's certificate expires, in seconds since 1970.");
    for (listener, expires) in security.expiries() {
        page.sample(name, &format!("{{listener={listener:?}}}"), expires.get() / 1000);
    }
}
