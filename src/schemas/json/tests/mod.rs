mod generated;
mod limits;
mod verdicts;

use super::JsonSchema;
use crate::{ReadDirection, SchemaFormat, SchemaImport, SchemaSource, SchemaType};

const ORDER: &str = include_str!("../samples/order.json");
const MODEL: &str = include_str!("../samples/model.json");
const TREE: &str = include_str!("../samples/tree.json");
const READING: &str = include_str!("../samples/reading.json");

/// The tests write JSON with single quotes.
fn quoted(text: &str) -> String {
    text.replace('\'', "\"")
}

fn parse(text: &str, imports: &[(&str, &str)], is_new: bool) -> Result<JsonSchema, String> {
    let imports = imports.iter().map(|it| SchemaImport { name: it.0.into(), text: quoted(it.1) });
    let source =
        SchemaSource { kind: SchemaType::Json, text: quoted(text), imports: imports.collect() };
    JsonSchema::parse(&source, is_new)
}

fn schema(text: &str) -> JsonSchema {
    parse(text, &[], true).unwrap_or_else(|error| panic!("{text:.500}: {error}"))
}

fn backward(old: &JsonSchema, new: &JsonSchema) -> String {
    new.incompatibilities(old, ReadDirection::Backward).join("\n")
}

fn refusal(schema: &JsonSchema, document: &str) -> String {
    schema.encode(&quoted(document), None).err().unwrap_or_default()
}

/// Has 1 MiB less than a main thread, as a margin for callers.
fn on_large_stack(run: impl FnOnce() + Send + 'static) {
    std::thread::Builder::new().stack_size(7 << 20).spawn(run).unwrap().join().unwrap();
}

/// An empty expectation means no message.
#[track_caller]
fn assert_says(message: &str, expected: &str, case: &str) {
    let holds = message.contains(expected) && message.is_empty() == expected.is_empty();
    assert!(holds, "{case:.500}: expected {expected:?}, got {message:?}");
}

#[test]
fn printing_keeps_order_and_digits() {
    let parsed = schema("{ 'type': 'number',\n 'enum': [2, 1.50] }");
    assert_eq!(parsed.print(false), quoted("{'type':'number','enum':[2,1.50]}"));
    assert_eq!(parsed.print(true), quoted("{'enum':[2,1.50],'type':'number'}"));
}

#[test]
fn faults_are_refused_in_new_schemas_only() {
    for (text, expected) in [
        ("{'properties':{'a':{'type':'text'}}}", "at #/properties/a: 'type' is invalid"),
        ("{'type':['null',3]}", "'type' is invalid"),
        ("{'type':'record','fields':[]}", "'type' is invalid"),
        ("{'minLength':-1}", "'minLength' is invalid"),
        ("{'multipleOf':0}", "'multipleOf' is invalid"),
        ("{'maximum':'3'}", "expected number, found string"),
        ("{'required':'a'}", "array of property names"),
        ("{'properties':{'a':'string'}}", "'a' needs a schema"),
        ("{'properties':[]}", "must be an object"),
        ("{'oneOf':{}}", "must be an array"),
        ("{'pattern':'[a'}", "not a valid pattern"),
        ("{'patternProperties':{'(a':{}}}", "not a valid pattern"),
        ("{'$ref':'#/definitions/a'}", "not found in the schema"),
        ("{'$ref':'other.json'}", "not found in the schema's references"),
        ("{'$ref':'#'}", "cycle"),
        ("{'anyOf':[{'not':{'$ref':'#'}}]}", "cycle"),
        ("{'required':['a','a'],'enum':[1,1],'examples':1,'$id':'my schema'}", ""),
        ("{'$schema':'urn:own:dialect','type':['null','null']}", ""),
    ] {
        assert_says(&parse(text, &[], true).err().unwrap_or_default(), expected, text);
        let stored = parse(text, &[], false).unwrap();
        assert_says(&backward(&stored, &stored), "", text);
        assert!(!refusal(&stored, "{}").contains("cannot validate"), "{text}");
    }
    for text in ["", "{", "[]", "'string'", "{} {}"] {
        assert!(parse(text, &[], false).is_err(), "{text}");
    }
}

#[test]
fn no_file_is_opened() {
    let url = concat!("file://", env!("CARGO_MANIFEST_DIR"), "/json/samples/order.json");
    let text = format!("{{'$ref':'{url}'}}");
    assert_says(&parse(&text, &[], true).err().unwrap(), "never opened", url);
    assert_says(&refusal(&parse(&text, &[], false).unwrap(), "1"), "", url);
    assert!(super::validation::compile(serde_json::json!({"$ref": url}), boon::Draft::V7).is_err());
}

#[test]
fn references_are_followed() {
    for (own_id, reference, name, imported_id) in [
        ("", "a.json", "a.json", ""),
        ("", "./a.json#", "a.json", ""),
        ("", "../x/a.json#/$defs/n", "../x/a.json", ""),
        ("", "a.json#/$defs/n", "a.json#/$defs/n", ""),
        ("", "com.shop.My Type#n", "com.shop.My Type", "urn:other"),
        ("", "https://s.example/a", "https://s.example/a", ""),
        ("", "https://s.example/a", "a-value", "https://s.example/a"),
        ("urn:main", "a.json", "a.json", "urn:main"),
        ("https://s.example/x/main", "../a", "https://s.example/a", ""),
        ("https://s.example/x/main", "https://s.example/x/a", "a", ""),
    ] {
        let main = format!("{{'$id':'{own_id}','properties':{{'p':{{'$ref':'{reference}'}}}}}}");
        let rest = "'$ref':'#/$defs/n','$defs':{'n':{'$anchor':'n','$ref':'leaf'}}";
        let middle = format!("{{'$id':'{imported_id}',{rest}}}");
        let [narrow, wide] = ["{'type':'integer'}", "{'type':'number'}"]
            .map(|leaf| parse(&main, &[("leaf", leaf), (name, &middle)], true).unwrap());
        assert_says(&backward(&narrow, &wide), "", &main);
        assert_says(&backward(&wide, &narrow), "property 'p'", &main);
        assert_says(&refusal(&narrow, "{'p':1.5}"), "property 'p'", &main);
    }
}

#[test]
fn encoding_names_the_failing_property() {
    for (text, document, expected) in [
        (ORDER, "{'id':1,'lines':[{'sku':'a-b.12','price':19.99}],'note':null}", ""),
        (ORDER, "{}", "missing required property 'id'"),
        (ORDER, "{'id':1,'x':1}", "allows no property 'x'"),
        (ORDER, "{'id':1,'note':1}", "'note': expected string, found number"),
        (ORDER, "{'id':1,'lines':[{},{'price':0.001}]}", "'lines[1].price'"),
        (ORDER, "{'id':1,'lines':[{'sku':'a,12'}]}", "'lines[0].sku'"),
        (ORDER, "{'id':1,'replaces':{'id':0}}", "'replaces.id'"),
        (ORDER, "{'id':1,'lines':[{}],'payment':{'kind':'invoice','days':91}}", "'payment.days'"),
        (ORDER, "{'id':", "invalid JSON"),
        (MODEL, "{'id':'x','amount':'1.5','note':'aa','point':[1,'a']}", ""),
        (MODEL, "{'id':'x','amount':'.5'}", "'amount': the string does not match"),
        (MODEL, "{'id':'x','point':[1,2]}", "'point[1]'"),
        (MODEL, "{'id':'x','labels':{'mid':''}}", "'mid'"),
        (TREE, "{'id':1,'lines':[{'x-é':1}],'note':[1.0]}", ""),
        (TREE, "{'lines':[{'other':1}]}", "'lines[0].other'"),
        (READING, "{'point':[0.15,'A b']}", ""),
        (READING, "{'next':{'id':0}}", "'next.id'"),
        ("{'oneOf':[{'pattern':'a(?=b)'},{'pattern':'a(?=c)'}]}", "'ab'", ""),
        ("{'not':{'pattern':'a(?=b)'}}", "'ac'", ""),
        ("{'patternProperties':{'a(?=b)':{}},'additionalProperties':false}", "{'ab':1}", ""),
    ] {
        assert_says(&refusal(&schema(text), document), expected, document);
    }
}

#[test]
fn records_become_one_line() {
    let (any, text) =
        (schema("true"), quoted("{ 'b' : [1.50, 1e999],\n 'a': ' \\u00e9\\n\\'[' }\n"));
    let line = quoted("{'b':[1.50,1e999],'a':' é\\n\\'['}");
    assert_eq!(any.decode(text.as_bytes()).unwrap(), line);
    assert_eq!(any.encode(&text, None).unwrap(), line.as_bytes());
    let deep = "[".repeat(100_000) + &"]".repeat(100_000);
    for data in [&b""[..], b"1 2", b"\"\xff\"", deep.as_bytes()] {
        assert!(any.decode(data).is_err());
    }
}
