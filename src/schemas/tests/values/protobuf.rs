use millstream_schemas::{ParsedSchema, SchemaType};

use crate::{Dice, ExactJson, NUMBERS, assert_round_trips, assert_rows, parse, quoted, stored};

const SCALARS: &str = "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 \
    float double bool string bytes E";
const STANDARD: &str =
    "@Timestamp @Duration @FieldMask @Any @Struct @Value @FloatValue @Int64Value";

/// A file with the message `M`. In its body, `@` stands for the package of the standard messages.
fn file(syntax: &str, body: &str) -> String {
    let imports = ["any", "duration", "field_mask", "struct", "timestamp", "wrappers"];
    let imports = imports.map(|it| format!("import 'google/protobuf/{it}.proto';")).concat();
    let body = body.replace('@', "google.protobuf.");
    format!(
        "syntax = '{syntax}'; {imports} message M {{ {body} }} enum E {{ ZERO = 0; LOW = -1; }}"
    )
}

fn proto3(body: &str) -> ParsedSchema {
    parse(SchemaType::Protobuf, &file("proto3", body))
}

/// The rows have the type and the value of one field.
fn check_field(rows: &str) {
    let widen = |row: &str| {
        let [kind, given, expected] = row.split(" | ").collect::<Vec<_>>().try_into().unwrap();
        let is_refused = expected.starts_with('!');
        let expected = if is_refused { expected.to_owned() } else { format!("{{'a':{expected}}}") };
        format!("{kind} a = 1; | {{'a':{given}}} | {expected}\n")
    };
    assert_rows(&rows.lines().map(widen).collect::<String>(), proto3);
}

#[test]
fn scalars_are_not_changed() {
    check_field(
        "float | 20000001 | !field 'a': a float would round
float | '47.3768866' | !would round
float | '1e39' | !expected float
float | 2097152.2 | 2097152.2
float | 'inf' | !expected float
float | '-Infinity' | '-Infinity'
float | 3.4028235e38 | 3.4028235e+38
double | 9007199254740993 | !would round
double | -0.0 | -0.0
double | 1.2345678901234567e-200 | 1.2345678901234567e-200
int64 | 9007199254740993.0 | '9007199254740993'
int64 | 9223372036854775808.0 | !expected int64
int64 | -9223372036854775809 | !expected int64
uint64 | 18446744073709551616 | !expected uint64
int32 | 1.0000000000000000001 | !expected int32
int32 | '1e2' | 100
E | 4294967297 | !expected E
E | 'low' | !expected E
bool | 'true' | !expected bool
string | 1 | !expected string
bytes | 'AB==' | !base64
bytes | '-_8' | '+/8='
repeated int32 | [1,null] | !field 'a[1]'
map<int32,int32> | {'1':null} | !field 'a.1'
map<int32,int32> | {'1':1,'01':2} | !given twice
map<string,M> | {'k':{},'k':{}} | !given twice",
    );
}

#[test]
fn standard_messages_are_not_changed() {
    check_field(
        "@Timestamp | '2026-01-02T03:04:05.1234567891Z' | !whole nanoseconds
@Timestamp | '2026-01-02T03:04:05.1234567890Z' | '2026-01-02T03:04:05.123456789Z'
@Timestamp | '2016-12-31T23:59:60Z' | !leap second
@Timestamp | '2026-01-02T03:04:05' | !expected a time
@Timestamp | '2026-02-30T03:04:05Z' | !expected a time
@Timestamp | '0000-01-02T03:04:05Z' | !expected a time
@Timestamp | '2026-01-02T03:04:05-00:30' | '2026-01-02T03:34:05Z'
@Timestamp | {'seconds':'253402300800'} | {'seconds':'253402300800'}
@Duration | '0.0000000001s' | !whole nanoseconds
@Duration | '315576000001s' | !expected a duration
@FieldMask | 'a,,b' | !expected paths
@FieldMask | 'a_b' | !expected paths
@Value | 9007199254740993 | !would round
@Value | null | null
@Struct | {'k':1,'k':2} | !given twice
@FloatValue | 16777217 | !would round
@Any | {} | {}
@Any | {'@type':'a/B','value':'AA=='} | {'@type':'a/B','value':'AA=='}
@Any | {'@type':'a/B','b':1} | !no message for a/B
@Any | {'@type':'a/M','@type':'b/M'} | !given twice
@Any | {'a':{},'@type':'a/M'} | {'@type':'a/M','a':{}}
@Any | {'@type':'a/google.protobuf.Empty'} | {'@type':'a/google.protobuf.Empty','value':{}}
@Any | {'@type':'a/google.protobuf.BoolValue','value':true,'b':1} | !only the key",
    );
}

#[test]
fn a_field_has_one_value() {
    assert_rows(
        "int32 a = 1; | {'a':1,'a':2} | !the field a is given twice
int32 a_b = 1; | {'a_b':1,'aB':0} | !the field a_b is given twice
int32 a = 1; | {'a':1,'a':null} | !given twice
oneof o { int32 a = 1; M b = 2; } | {'b':{},'a':0} | !several fields of the oneof o
oneof o { int32 a = 1; M b = 2; } | {'b':null,'a':0} | {'a':0}
repeated M a = 1; | {'a':[{},{'b':1}]} | !field 'a[1].b': the schema has no such field",
        proto3,
    );
}

#[test]
fn an_any_has_any_message_of_the_file_or_a_standard_one_without_its_import() {
    let text = "syntax = 'proto3'; import 'google/protobuf/any.proto'; \
        message M { google.protobuf.Any a = 1; N b = 2; } \
        message N { int32 c = 1; } message O { N d = 1; }";
    let schema = parse(SchemaType::Protobuf, text);
    let encoder = parse(SchemaType::Protobuf, text).into_encoder(Some("M")).unwrap();
    for json in [
        "{'a':{'@type':'/google.protobuf.Struct','value':{'k':[1.5]}},'b':{'c':1}}",
        "{'a':{'@type':'/O','d':{'c':2}}}",
    ] {
        let record = encoder.encode(&quoted(json)).unwrap();
        assert_eq!(schema.decode(&record).unwrap(), quoted(json));
    }
}

#[test]
fn equal_values_have_equal_bytes() {
    let schema = proto3("int32 a = 1; map<string, int32> b = 2; @Any c = 3;");
    let [one, other] = [
        "{'a':1,'b':{'x':1,'y':2},'c':{'@type':'/M','b':{'x':0,'y':0}}}",
        "{'c':{'b':{'y':0,'x':0},'a':0,'@type':'/M'},'b':{'y':2,'x':1},'a':'1'}",
    ]
    .map(|it| schema.encode(&quoted(it), None).unwrap());
    assert_eq!(one, other);
}

#[test]
fn no_record_is_too_deep_for_the_decoder() {
    for (kind, open, end, close) in [
        ("M", "{'a':", "{}", "}"),
        ("@Value", "[", "1", "]"),
        ("@Struct", "{'a':", "{}", "}"),
        ("@Any", "{'@type':'/M','a':", "{}", "}"),
    ] {
        let schema = proto3(&format!("{kind} a = 1;"));
        let is_stored = |depth: usize| {
            let json = format!("{{'a':{}{end}{}}}", open.repeat(depth), close.repeat(depth));
            stored(&schema, &json).is_ok()
        };
        assert!(is_stored(30) && !is_stored(5000), "{kind}");
        (31..102).for_each(|depth| _ = is_stored(depth));
    }
}

/// A label or the type of a map's keys, and the type of the values.
type FieldModel = (String, String);

fn generate(dice: &mut Dice) -> (String, Vec<FieldModel>) {
    let syntax = dice.word("proto2 proto3");
    let (mut body, mut members, mut fields) = (String::new(), String::new(), Vec::new());
    for at in 0..=dice.below(6) {
        let label = dice.word("optional optional repeated oneof plain string sint64 bool");
        let kind = dice.word(&format!("{SCALARS} {STANDARD} M M M"));
        let rest = format!("f{at} = {};", (7 - at) * dice.pick(&[1, 11, 1009]));
        match &*label {
            "oneof" => members += &format!("{kind} {rest}"),
            "plain" if syntax == "proto3" => body += &format!("{kind} {rest}"),
            "plain" | "optional" => body += &format!("optional {kind} {rest}"),
            "repeated" => body += &format!("repeated {kind} {rest}"),
            key => body += &format!("map<{key}, {kind}> {rest}"),
        }
        fields.push((label, kind));
    }
    if !members.is_empty() {
        body += &format!("oneof o {{ {members} }}");
    }
    (file(&syntax, &body), fields)
}

fn members(dice: &mut Dice, fields: &[FieldModel], depth: usize) -> Vec<String> {
    let (mut members, mut has_oneof) = (Vec::new(), false);
    for (at, (label, kind)) in fields.iter().enumerate().filter(|_| depth < 3) {
        if dice.below(3) <= depth || (label == "oneof" && has_oneof && !dice.takes_risk()) {
            continue;
        }
        has_oneof |= label == "oneof";
        let one = |dice: &mut Dice| value(dice, kind, fields, depth + 1);
        let json = match &**label {
            "repeated" => dice.array(one),
            "string" => dice.map("é  a", one),
            "sint64" => dice.map("-9223372036854775808 0 7", one),
            "bool" => dice.map("true false", one),
            _ => one(dice),
        };
        members.push(format!("'f{at}':{json}"));
    }
    members
}

fn value(dice: &mut Dice, kind: &str, fields: &[FieldModel], depth: usize) -> String {
    match kind {
        "M" | "@Any" => {
            let mut members = members(dice, fields, depth);
            members.extend((kind == "@Any").then(|| "'@type':'a/M'".to_owned()));
            dice.object(members)
        }
        "E" => dice.word("'ZERO' 'LOW' 7"),
        "@Timestamp" if dice.takes_risk() => {
            dice.word("'2026-01-02T03:04:05.0000000001Z' '2016-12-31T23:59:60Z'")
        }
        "@Timestamp" => dice.word("'1970-01-01T00:00:00Z' '0001-01-01T00:00:00.000000001Z'"),
        "@Duration" if dice.takes_risk() => "'1.0000000001s'".to_owned(),
        "@Duration" => dice.word("'0s' '-0.500s' '315576000000.000001s'"),
        "@FieldMask" => dice.word("'' 'a' 'a.bC,d'"),
        "@Struct" => dice.map("é  a", |dice| value(dice, "@Value", fields, depth + 1)),
        "@Value" => {
            let kind =
                dice.word(if depth < 4 { "double string bool list @Struct" } else { "bool" });
            value(dice, &kind, fields, depth)
        }
        "list" => dice.array(|dice| dice.word("null 1.5 {} []")),
        _ if dice.takes_risk() => dice.word(NUMBERS),
        "bool" => dice.word("true false"),
        "string" => dice.text(),
        "bytes" => dice.word(&format!("'' 'AA==' '{}'", "+/8A".repeat(50))),
        "float" | "@FloatValue" | "double" => dice.floating(kind == "double"),
        _ => dice.integer(if kind.contains("32") { 32 } else { 64 }, !kind.starts_with(['u', 'f'])),
    }
}

/// Integers of 64 bits are printed as strings, and a field may be omitted if it is zero or empty.
fn without_zeros(json: ExactJson) -> ExactJson {
    let is_zero = |json: &ExactJson| match json {
        ExactJson::Number(number) => *number == 0,
        ExactJson::Other(value) => *value == false || *value == "" || *value == "ZERO",
        ExactJson::Array(items) => items.is_empty(),
        ExactJson::Object(members) => members.is_empty(),
    };
    match json {
        ExactJson::Other(serde_json::Value::String(text)) if text.parse::<i128>().is_ok() => {
            ExactJson::Number(text.parse().unwrap())
        }
        ExactJson::Object(mut members) => {
            members.retain(|key, it| key == "false" || !(key.starts_with('f') && is_zero(it)));
            ExactJson::Object(members)
        }
        other => other,
    }
}

#[test]
fn generated_values_come_back_or_are_refused() {
    let record = |dice: &mut Dice, fields: &Vec<FieldModel>| value(dice, "M", fields, 0);
    assert_round_trips(SchemaType::Protobuf, generate, record, without_zeros);
}
