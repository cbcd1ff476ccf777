use super::{assert_says, backward, schema};
use crate::{ReadDirection, SchemaFormat};

/// Each line has the old keywords, the new ones, and a part of the backward and the forward reason.
/// `STR` and `INT` are schemas, `CLOSED` and `LATEST` keywords.
const CASES: &str = "
'title':'a','format':'date','default':1 | 'description':'b','x':1 | |
'type':'integer' | 'type':'number' | | the new schema allows the type number
'type':'string' | 'type':['string','null'] | | string or null
'type':'string' | 'type':'object' | type string | type object
'minimum':2 | 'minimum':1.5 | | minimum 2
'exclusiveMaximum':2 | 'maximum':2 | | exclusiveMaximum 2
'maximum':2,'exclusiveMaximum':true | 'exclusiveMaximum':2.0 | |
'type':'integer','exclusiveMinimum':0 | 'type':'integer','minimum':1 | |
'maximum':9223372036854775806 | 'maximum':9223372036854775807 | | maximum
'multipleOf':0.3 | 'multipleOf':0.1 | | multipleOf 0.3
'maxLength':3 | 'maxLength':4,'minLength':0 | | maxLength 3
'pattern':'a' | | | the pattern 'a'
'pattern':'a' | 'pattern':'b' | cannot be judged | cannot be judged
'pattern':'a(?=b)','minLength':1 | 'pattern':'a(?=b)' | | minLength
'enum':['a',1] | 'enum':[1.0,'b','a'] | | the value \"b\"
'const':{'a':1} | 'enum':[{'a':1},[]] | | the value []
'enum':['ab'] | 'type':'string','pattern':'^a' | | enum
'type':'boolean' | 'enum':[true,false] | |
'properties':{} | 'properties':{'a':STR} | 'a': only the new schema declares it |
'properties':{} | 'properties':{'a':{'title':'any'}} | |
CLOSED | CLOSED,'properties':{'a':STR} | | closed content model
CLOSED | CLOSED,'properties':{'a':STR},'required':['a'] | 'a': it is required | closed
CLOSED | CLOSED,'properties':{'a':{'default':1}},'required':['a'] | | closed
CLOSED,'properties':{'a':false} | CLOSED | |
CLOSED | 'additionalProperties':STR | | further properties
'additionalProperties':STR | 'additionalProperties':STR,'properties':{'a':STR} | |
'additionalProperties':STR | 'additionalProperties':STR,'properties':{'a':INT} | 'a' | 'a'
'patternProperties':{'^s':STR} | 'patternProperties':{'^s':STR},'properties':{'s1':STR} | |
'patternProperties':{'^s':STR} | 'patternProperties':{'^s':STR},'properties':{'t':STR} | open |
CLOSED,'patternProperties':{'^s':STR} | CLOSED,'patternProperties':{'^s':STR,'^i':INT} | | closed
'properties':{'title':STR} | 'properties':{'title':INT} | 'title' | 'title'
'required':['a','b'] | 'required':['b'] | | 'a': it is required in the old schema
'maxProperties':1 | 'maxProperties':2 | | maxProperties 1
'propertyNames':{'maxLength':1} | 'propertyNames':{'maxLength':2} | | propertyNames
'dependencies':{'a':['b','c']} | LATEST,'dependentRequired':{'a':['b']} | | 'c': the dependencies
'dependencies':{'a':{'required':['b']}} | | | dependencies of 'a'
'properties':{'a':{'items':{'required':['b']}}} | 'properties':{'a':{}} | | 'a[].b'
'items':[STR] | 'items':[STR,INT] | open tuple |
'items':[STR],'additionalItems':false | LATEST,'prefixItems':[STR,INT],'items':false | | closed tuple
'items':[STR],'additionalItems':INT | 'items':[STR,INT],'additionalItems':INT | |
'uniqueItems':true | 'minItems':1 | minItems 1 | uniqueItems
'contains':INT | 'contains':{'type':'number'} | | cannot be judged
'type':'string' | 'oneOf':[{'type':'null'},STR] | | null
'type':['string','integer'] | 'anyOf':[INT,STR] | |
'oneOf':[STR,INT] | 'anyOf':[INT,STR] | |
'oneOf':[{'minimum':1},{'maximum':3}] | 'anyOf':[{'minimum':1},{'maximum':3}] | | overlap
'oneOf':[{'required':['a']}] | 'oneOf':[{'required':['b']},{'required':['a']}] | | 'a'
'anyOf':[{'minimum':5},{'maximum':1}] | 'anyOf':[{'maximum':2},{'minimum':5}] | | no branch
'allOf':[STR,{'minLength':1}] | 'allOf':[STR] | | minLength
'allOf':[STR,{'minLength':1}] | 'type':'string','minLength':1 | |
'not':{'type':'number'} | 'not':INT | | 'not' in the old schema
'if':INT,'then':{'minimum':2} | 'if':INT,'then':{'minimum':1} | | in 'then'
'if':INT,'then':false | 'if':STR,'then':false | cannot be judged | cannot be judged
'unevaluatedProperties':false | 'allOf':[{'properties':{'a':STR}}],'unevaluatedProperties':false | | closed
'if':INT,'unevaluatedItems':STR,'minItems':1 | 'if':INT,'unevaluatedItems':STR | | minItems
'if':INT,'unevaluatedItems':STR | 'if':STR,'unevaluatedItems':STR | judged | judged
'$ref':'#/$defs/a','$defs':{'a':STR},'minLength':1 | 'type':'string' | |
LATEST,'$ref':'#/$defs/a','$defs':{'a':STR},'minLength':1 | 'type':'string' | | minLength
'items':{'$ref':'#'},'maxItems':1 | 'items':{'items':{'$ref':'#'}},'maxItems':2 | | maxItems 1";

#[test]
fn the_reader_may_only_loosen() {
    let cases = CASES
        .replace("STR", "{'type':'string'}")
        .replace("INT", "{'type':'integer'}")
        .replace("CLOSED", "'additionalProperties':false")
        .replace("LATEST", "'$schema':'http://json-schema.org/draft/2020-12/schema#'");
    for case in cases.trim().lines() {
        let cells: Vec<_> = case.split('|').map(str::trim).collect();
        let [old, new] = [cells[0], cells[1]].map(|it| schema(&format!("{{{it}}}")));
        assert_says(&backward(&old, &new), cells[2], case);
        assert_says(
            &new.incompatibilities(&old, ReadDirection::Forward).join("\n"),
            cells[3],
            case,
        );
    }
}

/// The pair of `b` first passes while the pair of `a` is assumed to, in a branch that then fails.
#[test]
fn a_proof_from_a_wrong_assumption_is_forgotten() {
    let text =
        "{'properties':{'p':{'anyOf':[{'$ref':'#/$defs/a'} OTHER]},'q':{'$ref':'#/$defs/b'}},
        '$defs':{'a':{'type':'array','items':{'$ref':'#/$defs/b'},'maxItems':MOST},
                 'b':{'type':'array','items':{'$ref':'#/$defs/a'}}}}";
    let old = schema(&text.replace("OTHER", "").replace("MOST", "2").replace("anyOf", "allOf"));
    let new = schema(&text.replace("OTHER", ",{'type':'array'}").replace("MOST", "1"));
    assert_says(&backward(&old, &new), "property 'q[]'", text);
}
