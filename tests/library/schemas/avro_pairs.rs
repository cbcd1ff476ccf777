//! Generates pairs of related Avro schemas.
//!
//! Both schemas of a pair follow one random plan, and each deviates from it in a few decisions.
//! Every type and field has a plan of its own, so that a deviation stays local.

use millstream::prng::Prng;

/// Types with a valid default. A deviation moves to a neighbour, which is often a promotion.
const PRIMITIVES: &[(&str, &str, &str)] = &[
    ("null", "", "null"),
    ("boolean", "", "true"),
    ("int", r#","logicalType":"date""#, "0"),
    ("int", "", "-7"),
    ("long", "", "4294967296"),
    ("float", "", "1.50"),
    ("double", "", "12e9"),
    ("long", r#","logicalType":"timestamp-micros""#, "1"),
    ("string", r#","z":1,"logicalType":"uuid""#, r#""""#),
    ("string", "", r#""é\n""#),
    ("bytes", "", r#""\u001f""#),
    ("bytes", r#","scale":2,"precision":9,"logicalType":"decimal""#, r#""\u0000""#),
];
const EXTRAS: &[&str] = &[
    "",
    "",
    "",
    "",
    r#""doc":"a \"b\"","#,
    r#""z":{"b":1.0,"a":[]},"y":null,"#,
    r#""order":"ignore","#,
];

/// Two schemas in the format of the oracle's input.
pub fn pair(random: &mut Prng) -> [String; 2] {
    let seed = random.next_u64();
    [(); 2].map(|()| {
        let mut author = AvroAuthor {
            deviations: random.fork(),
            known: Vec::new(),
            texts: Vec::new(),
            mentions: 0,
        };
        let root = author.any(Prng::new(seed), "", 0, false);
        author.texts.push(root.text);
        author.texts.join(" | ")
    })
}

struct GeneratedType {
    text: String,
    /// The name that must be unique in a union.
    label: String,
    default: Option<String>,
}

impl GeneratedType {
    fn new(text: String, label: &str, default: Option<&str>) -> Self {
        Self { text, label: label.into(), default: default.map(String::from) }
    }
}

struct AvroAuthor {
    deviations: Prng,
    /// The full names that a type can mention, including those of enclosing records.
    known: Vec<String>,
    /// The referenced schemas.
    texts: Vec<String>,
    mentions: usize,
}

impl AvroAuthor {
    fn decide(&mut self, plan: &mut Prng, choices: usize) -> usize {
        let shift = if self.deviations.percent(5) { 1 + self.deviations.below(3) } else { 0 };
        (plan.below(choices as u64) + shift) as usize % choices
    }

    fn pick<T: Clone>(&mut self, plan: &mut Prng, choices: &[T]) -> T {
        choices[self.decide(plan, choices.len())].clone()
    }

    fn any(&mut self, mut plan: Prng, space: &str, depth: usize, is_branch: bool) -> GeneratedType {
        let kinds: &[&str] = match depth {
            0 => &["record", "record", "record", "record", "record", "union", "array"],
            1 => &[
                "plain", "plain", "plain", "known", "enum", "fixed", "array", "map", "union",
                "union", "record",
            ],
            2 => &["plain", "plain", "plain", "plain", "known", "enum", "union", "record"],
            _ => &["plain", "plain", "plain", "known"],
        };
        let is_optional = self.decide(&mut plan, 6) == 0 && !is_branch;
        let made = match self.pick(&mut plan, kinds) {
            "union" if !is_branch => return self.union(plan, space, depth),
            "union" => self.named(plan, "record", space, depth),
            keyword @ ("record" | "enum" | "fixed") => self.named(plan, keyword, space, depth),
            keyword @ ("array" | "map") => {
                let (key, default) =
                    if keyword == "map" { ("values", "{}") } else { ("items", "[]") };
                let extra = self.pick(&mut plan, EXTRAS);
                let inner = self.any(plan, space, depth + 1, false).text;
                GeneratedType::new(
                    format!(r#"{{{extra}"type":"{keyword}","{key}":{inner}}}"#),
                    keyword,
                    Some(default),
                )
            }
            "known" if !self.known.is_empty() => {
                let name = self.pick(&mut plan, &self.known.clone());
                self.mentions += 1;
                // Null ends a recursion.
                let text =
                    if is_branch { format!("{name:?}") } else { format!(r#"["null","{name}"]"#) };
                return GeneratedType::new(text, &name, (!is_branch).then_some("null"));
            }
            _ => {
                let (keyword, rest, default) = self.pick(&mut plan, PRIMITIVES);
                let is_bare = rest.is_empty() && plan.percent(80);
                let text = if is_bare {
                    format!("{keyword:?}")
                } else {
                    format!(r#"{{"type":"{keyword}"{rest}}}"#)
                };
                GeneratedType::new(text, keyword, Some(default))
            }
        };
        if is_optional && made.label != "null" {
            return GeneratedType { text: format!(r#"["null",{}]"#, made.text), ..made };
        }
        made
    }

    fn union(&mut self, mut plan: Prng, space: &str, depth: usize) -> GeneratedType {
        let mut branches: Vec<GeneratedType> = Vec::new();
        for _ in 0..=self.decide(&mut plan, 4) {
            let known = self.known.len();
            let branch = self.any(plan.fork(), space, depth + 1, true);
            if branches.iter().all(|it| it.label != branch.label) {
                branches.push(branch);
            } else {
                self.known.truncate(known);
            }
        }
        let texts: Vec<_> = branches.iter().map(|it| &*it.text).collect();
        GeneratedType::new(
            format!("[{}]", texts.join(",")),
            "union",
            branches[0].default.as_deref(),
        )
    }

    fn named(&mut self, mut plan: Prng, keyword: &str, outer: &str, depth: usize) -> GeneratedType {
        let is_referenced = self.decide(&mut plan, 6) == 0 && depth > 0;
        let outer = if is_referenced { "" } else { outer };
        // Java misprints a type that has a namesake without a namespace.
        let number = plan.below(if outer.is_empty() { 1_000_000 } else { 10 });
        let space = self.pick(&mut plan, &[outer, outer, "a", "b.c"]);
        let short = format!("{}{number}", self.pick(&mut plan, &["T", "T", "U"]));
        let full = if space.is_empty() { short.clone() } else { format!("{space}.{short}") };
        let name = match plan.below(3) {
            0 => format!(r#""namespace":"{space}","name":"{short}""#),
            1 if space == outer => format!(r#""name":"{short}""#),
            _ => format!(r#""name":"{full}""#),
        };
        let aliases = format!(r#""aliases":["T{number}","a.U{number}"],"#);
        let aliases = self.pick(&mut plan, &["", &aliases]);
        let extra = self.pick(&mut plan, EXTRAS);
        let hidden = if is_referenced { std::mem::take(&mut self.known) } else { Vec::new() };
        self.known.push(full.clone());
        let (body, default) = match keyword {
            "record" => self.fields(plan, space, depth),
            "enum" => {
                let symbols =
                    self.pick(&mut plan, &[r#""A""#, r#""A","B""#, r#""B","A""#, r#""C","A""#]);
                let default = self.pick(&mut plan, &["", r#""default":"A","#]);
                (format!(r#"{default}"symbols":[{symbols}]"#), Some(r#""A""#.into()))
            }
            _ => {
                let sizes = [
                    "4",
                    r#"4,"logicalType":"decimal","precision":9"#,
                    r#"16,"logicalType":"uuid""#,
                ];
                (format!(r#""size":{}"#, self.pick(&mut plan, &sizes)), Some(r#""abcd""#.into()))
            }
        };
        self.known.extend(hidden);
        let mut text = format!(r#"{{{aliases}{extra}{name},"type":"{keyword}",{body}}}"#);
        if is_referenced {
            self.texts.push(std::mem::replace(&mut text, format!("{full:?}")));
        }
        GeneratedType { text, label: full, default }
    }

    /// A record's fields, and a default for the record.
    fn fields(&mut self, mut plan: Prng, space: &str, depth: usize) -> (String, Option<String>) {
        let (mut fields, mut required) = (Vec::new(), Vec::new());
        let mentions = self.mentions;
        for position in 0..3 {
            let mut plan = plan.fork();
            if self.decide(&mut plan, 4) == 0 {
                continue;
            }
            let (name, alias) = self.pick(&mut plan, &[("f", "g"), ("f", "h"), ("g", "f")]);
            let aliases = format!(r#""aliases":["{alias}{position}"],"#);
            let aliases = self.pick(&mut plan, &["", &aliases]);
            let extra = self.pick(&mut plan, EXTRAS);
            let kind = self.any(plan.fork(), space, depth + 1, false);
            let default = match (self.decide(&mut plan, 2), kind.default) {
                // A stored reference may have an invalid default, so only the outermost record gets one.
                _ if depth == 0 && self.deviations.percent(1) => {
                    format!(r#""default":{},"#, self.pick(&mut plan, PRIMITIVES).2)
                }
                (0, Some(value)) => format!(r#""default":{value},"#),
                (_, value) => {
                    required.push(value.map(|it| format!(r#""{name}{position}":{it}"#)));
                    String::new()
                }
            };
            fields.push(format!(
                r#"{{{extra}{aliases}{default}"name":"{name}{position}","type":{}}}"#,
                kind.text
            ));
        }
        // This also makes forward references.
        if self.deviations.percent(10) {
            fields.reverse();
        }
        let required: Option<Vec<_>> = required.into_iter().collect();
        // Java can fail on a valid default of a recursive record in a reference.
        let required = required.filter(|_| self.mentions == mentions);
        (
            format!(r#""fields":[{}]"#, fields.join(",")),
            required.map(|it| format!("{{{}}}", it.join(","))),
        )
    }
}
