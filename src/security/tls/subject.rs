//! Distinguished names as Java's `X500Principal.getName()` prints them (RFC 2253). ACLs that were
//! written for Kafka contain this exact text.

use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

pub(super) fn rfc2253(name: &X509Name<'_>) -> String {
    let mut parts: Vec<_> =
        name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+")).collect();
    parts.reverse();
    parts.join(",")
}

/// The most specific common name.
pub(super) fn subject_cn(name: &X509Name<'_>) -> Option<String> {
    text(name.iter_common_name().last()?.attr_value())
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    if let (Some(keyword), Some(text)) = (keyword, text(attribute.attr_value())) {
        return format!("{keyword}={}", escape(&text));
    }
    let encoded = attribute.attr_value().to_der_vec().unwrap_or_default();
    let hex: String = encoded.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}=#{hex}", keyword.unwrap_or(&oid))
}

/// Decodes a string value. Invalid text is `None`, since replacement characters would give two
/// different subjects the same name.
fn text(value: &Any<'_>) -> Option<String> {
    let utf8 = || str::from_utf8(value.data).ok().map(str::to_owned);
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::GeneralString => utf8(),
        Tag::TeletexString => {
            utf8().or_else(|| Some(value.data.iter().copied().map(char::from).collect()))
        }
        Tag::BmpString => {
            let (pairs, []) = value.data.as_chunks() else { return None };
            char::decode_utf16(pairs.iter().copied().map(u16::from_be_bytes))
                .collect::<Result<_, _>>()
                .ok()
        }
        _ => None,
    }
}

fn escape(text: &str) -> String {
    let blanks = [' ', '\r'];
    let inner =
        text.len() - text.trim_start_matches(blanks).len()..text.trim_end_matches(blanks).len();
    let mut escaped = String::new();
    for (index, character) in text.char_indices() {
        if character == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(character) || !inner.contains(&index) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
