//! Schemas that would take exponential time, or much stack or memory, without the limits.

use super::{assert_says, backward, on_large_stack, parse, refusal, schema};

fn listed(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

/// Definitions that each refer to the next one wherever `link` has `@`.
fn chain(length: usize, link: &str, end: &str) -> String {
    let next = |at| format!("{{'$ref':'#/$defs/{}'}}", at + 1);
    let links = listed(length, |at| format!("'{at}':{}", link.replace('@', &next(at))));
    format!("{{'$ref':'#/$defs/0','$defs':{{{links},'{length}':{end}}}}}")
}

#[test]
fn chains_and_diamonds_end() {
    let cases = [
        (5000, "@", "", "expected integer"),
        (700, "{'properties':{'a':@}}", "too complex", ""),
        (700, "{'additionalProperties':@}", "too complex", ""),
        (700, "{'anyOf':[@]}", "too complex", "too complex"),
        (210, "{'dependencies':{'b':@},'type':'object'}", "", "expected integer"),
        (60, "{'properties':{'a':@,'c':@}}", "", ""),
        (60, "{'allOf':[@,@]}", "", "too complex"),
        (60, "{'anyOf':[@,@]}", "", "too complex"),
    ];
    let run = move || {
        for (length, link, reason, error) in cases {
            let [old, new] = ["{'type':'integer'}", "{'type':'number'}"]
                .map(|end| schema(&chain(length, link, end)));
            assert_says(&backward(&old, &old), "", link);
            assert_says(&backward(&old, &new), reason, link);
            assert_says(&refusal(&old, "{'b':{}}"), error, link);
        }
    };
    on_large_stack(run);
}

#[test]
fn wide_schemas_are_judged() {
    let event = |at| format!("{{'type':'object','properties':{{'kind':{{'const':{at}}}}}}}");
    let old = schema(&format!("{{'oneOf':[{}]}}", listed(500, |at| event(at + 1))));
    let new = schema(&format!("{{'oneOf':[{}]}}", listed(501, event)));
    assert_says(&backward(&old, &new), "", "one more event");
    assert_says(&backward(&new, &old), "no branch", "one event less");
}

#[test]
fn large_patterns_are_not_compiled() {
    let properties = listed(500, |at| format!("'{at}':{{'pattern':'(a{{1000}}){{1000}}{at}'}}"));
    let parsed = schema(&format!("{{'properties':{{{properties}}}}}"));
    assert_says(&refusal(&parsed, "{'1':'a'}"), "", "large patterns");
}

#[test]
fn oversized_schemas_are_refused() {
    for (text, expected) in [
        ("{'not':".repeat(200) + "{}" + &"}".repeat(200), "nested deeper"),
        (format!("{{'$id':'{}'}}", "a".repeat(3000)), "exceeds 2048 bytes"),
        (format!("{{'allOf':[{}]}}", listed(100_001, |_| "{}".into())), "100000 subschemas"),
    ] {
        assert_says(&parse(&text, &[], true).err().unwrap(), expected, &text);
    }
}
