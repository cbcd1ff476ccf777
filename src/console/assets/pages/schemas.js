// The subjects of the schema registry, their versions, and the difference between two.

import { call, reason } from "../api.js";
import { compared, listing } from "../difference.js";
import { fill, html, part, sentence, tiles } from "../dom.js";
import { count, indented, plain, schemaType } from "../format.js";
import { address, linkTo, options, setOptions } from "../location.js";
import { badge, table } from "../tables.js";

/** @typedef {import("../dom.js").Child} Child */
/** @typedef {import("../dom.js").Page} Page */
/**
 * @typedef {{ version: number, id: number, guid: string | null, schemaType: string, schema: string,
 *   references: { name: string, subject: string, version: number }[], metadata?: object, ruleSet?: object }} Version
 */

/** Lets a long level wrap. @type {(name: string | null) => string} */
const words = (name) => plain(name).replace("_", " ");

/** @returns {Page} */
export function schemas() {
  const list = table("subjects", "All subjects", "There are no subjects. A serializer or millstream schemas register adds one.", [
    ["subject", "Subject", linkTo("subject"), "long"], ["state", "State", badge], ["type", "Type", schemaType],
    ["version", "Latest version", plain, "number"], ["id", "Schema id", plain, "number"],
  ]);
  const facts = tiles((it) => [["Subjects", count(it.count)], ["Compatibility", words(it.level), "word"], ["Mode", words(it.mode), "word"]]);
  return { title: "Schemas", view: "schemas", widgets: [part("schemas", facts, list)] };
}

/**
 * The schema's text, followed by all else in which two versions can differ.
 * @param {Version} version
 * @returns {string[]}
 */
function linesOf({ schema, references, metadata, ruleSet }) {
  const blocks = [
    indented(schema).trimEnd(), references.map((it) => `// reference ${it.name}: ${it.subject} version ${it.version}`).join("\n"),
    metadata && `// metadata\n${JSON.stringify(metadata, null, 2)}`, ruleSet && `// rules\n${JSON.stringify(ruleSet, null, 2)}`,
  ];
  return blocks.filter(Boolean).join("\n\n").split(/\r?\n/);
}

/**
 * @param {Version} shown
 * @param {Version} [base]
 * @returns {Child[]}
 */
function described(shown, base) {
  const lines = compared(linesOf(base ?? shown), linesOf(shown));
  const [added, removed] = [lines.filter((it) => !it.before), lines.filter((it) => !it.after)].map((it) => count(it.length));
  const facts = [schemaType(shown.schemaType), `id ${shown.id}`, shown.guid && `GUID ${shown.guid}`].filter(Boolean).join(" · ");
  const links = shown.references.flatMap((it, at) => [
    at ? ", " : " · refers to ", html("a", { href: address("subject", it.subject, { version: String(it.version), base: "none" }) }, it.subject),
  ]);
  const changes = base && html("p", { class: "note" }, `Lines changed from version ${base.version} (id ${base.id}): `,
    html("span", { class: "badge good" }, `${added} added`), " ", html("span", { class: "badge problem" }, `${removed} removed`));
  return [html("div", { class: "bar apart" }, html("p", { class: "note" }, facts, ...links), changes), listing(lines)];
}

/**
 * Shows the version that the URL names, by default the latest, compared with the one before it.
 * @param {string} name
 * @returns {import("../dom.js").Widget}
 */
function comparison(name) {
  const [shown, base] = ["version", "base"].map((option) => html("select", { name: option }));
  shown.addEventListener("change", () => setOptions({ version: shown.value }));
  base.addEventListener("change", () => setOptions({ base: base.value }));
  const [title, content] = [html("h2", {}), html("div", { class: "stack" })];
  const top = html("div", { class: "bar" }, title, html("label", { class: "faint" }, "Version ", shown), html("label", { class: "faint" }, "Compare with ", base));
  let loaded = "";
  const update = async (/** @type {{ versions: [number, boolean][] }} */ { versions }) => {
    const live = versions.filter(([, isDeleted]) => !isDeleted);
    const numbers = (live.length ? live : versions).map(([number]) => number);
    const version = options().get("version") ?? String(numbers[0]);
    const other = options().get("base") ?? String(numbers.find((it) => it < Number(version)) ?? "none");
    const wanted = JSON.stringify([version, other, versions]);
    if (wanted === loaded) return;
    loaded = wanted;
    const choices = () => versions.map(([value, isDeleted]) => html("option", { value }, isDeleted ? `${value} (deleted)` : String(value)));
    fill(shown, ...choices());
    fill(base, html("option", { value: "none" }, "nothing"), ...choices());
    [shown.value, base.value] = [version, other];
    fill(title, `Version ${version}`);
    try {
      const read = (/** @type {string} */ number) => call(`schema?${new URLSearchParams({ name, version: number })}`);
      const [one, earlier] = await Promise.all([read(version), other === "none" ? undefined : read(other)]);
      if (wanted === loaded) fill(content, ...described(one, earlier));
    } catch (error) {
      if (wanted !== loaded) return;
      fill(content, html("output", { class: "problem" }, ...sentence(reason(error))));
      loaded = "";
    }
  };
  return { element: html("section", { class: "card stack comparison", "aria-label": "Schema" }, top, content), update };
}

/**
 * @param {import("../dom.js").Viewer} viewer
 * @param {string} name
 * @returns {Page}
 */
export function subject(viewer, name) {
  const facts = tiles(({ versions, level, mode }) => {
    const deleted = versions.filter((/** @type {[number, boolean]} */ it) => it[1]).length;
    const origin = (/** @type {{ is_own: boolean }} */ it) => (it.is_own ? "set for this subject" : "the global setting");
    return [
      ["Versions", count(versions.length - deleted), false, deleted > 0 && `and ${count(deleted)} deleted`],
      ["Compatibility", words(level.value), "word", origin(level)], ["Mode", words(mode.value), "word", origin(mode)],
    ];
  });
  const topic = name.match(/^([\w.-]+)-(?:key|value)$/)?.[1];
  const tools = [topic && !viewer.records_refusal && html("a", { href: address("records", topic) }, "Records of its topic")];
  return { title: `Subject ${name}`, view: "subject", tools, widgets: [part("subject", facts, comparison(name))] };
}
