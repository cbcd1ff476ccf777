// Browses, searches and follows the records of a topic.

import { call, reason } from "../api.js";
import { button, fill, html, refusal, sentence } from "../dom.js";
import { csv, isTruncated, jsonLines, save } from "../export.js";
import { bytes, count, hexDump, indented, schemaType, time } from "../format.js";
import { change, field, form, numberOrNull, offered } from "../forms.js";
import { address, options, setOptions } from "../location.js";

/** @typedef {import("../dom.js").Page} Page */
/** @typedef {import("../dom.js").Viewer} Viewer */
/** @typedef {import("../export.js").Bytes} Bytes */
/** @typedef {import("../export.js").ShownRecord} ShownRecord */

const SHOWN_MAX = 500;
const FOLLOW_MILLIS = 1000;

/**
 * @param {Bytes} value
 * @returns {string}
 */
const oneLine = (value) => (value ? (value.text ?? `0x${value.hex}`).slice(0, 300) : "null");

/**
 * @param {string} label
 * @param {Bytes} value
 * @returns {HTMLElement[]}
 */
function entry(label, value) {
  const text = !value ? "null" : value.text == null ? hexDump(value.hex ?? "") : indented(value.text);
  const cut = value?.is_cut && html("p", { class: "note" }, `This is the beginning of ${bytes(value.size)}.`);
  const schema = value?.schema && html("small", {}, `${schemaType(value.schema.type)}, schema ${value.schema.id}`);
  const problem = value?.error && html("output", { class: "warning" }, `Not decoded: ${value.error}`);
  return [html("dt", {}, label, schema), html("dd", {}, problem, html("pre", { class: !value && "faint" }, text), cut)];
}

/**
 * @param {ShownRecord} record
 * @returns {HTMLElement}
 */
function row({ partition, offset, timestamp, key, value, headers, header_count: headerCount }) {
  const faint = [time(timestamp, true), `${partition} @ ${offset}`].map((text) => html("span", { class: "faint" }, text));
  const contents = [key, value].map((it) => html("span", { class: !it && "faint" }, it?.error && html("span", { class: "badge warning" }, "not decoded"), oneLine(it)));
  const element = html("details", { class: "record" }, html("summary", {}, ...faint, ...contents));
  const open = () => {
    const named = headers.flatMap(([name, content]) => entry(`header ${oneLine(name)}`, content));
    element.append(html("dl", {}, ...entry("key", key), ...entry("value", value), ...named));
    if (headerCount > headers.length) element.append(html("p", { class: "note" }, `${count(headerCount - headers.length)} more headers are not shown.`));
  };
  element.addEventListener("toggle", open, { once: true });
  return element;
}

/**
 * Shows the search that the URL describes. The returned element stops reading once it is removed.
 * @param {string} topic
 * @returns {HTMLElement}
 */
function results(topic) {
  const { partition = "", from = "", key, header, text, follow, committed, raw } = Object.fromEntries(options());
  const search = {
    topic, partition: numberOrNull(partition), from: follow || from.trim() === "newest" ? "" : from.trim(), key, header, text,
    follows: Boolean(follow), reads_committed: Boolean(committed), is_raw: Boolean(raw),
  };
  const [list, progress] = [html("div", { class: "records" }), html("p", { class: "note", role: "status" }, "Reading…")];
  const sums = { read: 0, skipped: 0, cursor: {} };
  const undecoded = { count: 0, first: "" };
  /** In the order of the list. @type {ShownRecord[]} */
  let shown = [];
  const warning = html("output", { class: "warning" });
  const exporter = (/** @type {string} */ label, /** @type {string} */ suffix, /** @type {typeof csv} */ write) => button(label, () => {
    save(`${topic}.${suffix}`, write(topic, shown));
    const cut = shown.filter(isTruncated).length;
    fill(warning, ...sentence(cut ? `The file marks ${count(cut)} of its records as truncated. \`millstream consume --format json\` writes them whole.` : ""));
  });
  const exporters = html("div", { class: "bar", hidden: true }, exporter("Export JSON lines", "jsonl", jsonLines), exporter("Export CSV", "csv", csv));
  const read = async () => {
    if (more.ariaDisabled) return;
    more.ariaDisabled = "true";
    try {
      const page = await call("records", { ...search, cursor: sums.cursor });
      Object.assign(sums, { read: sums.read + page.read, skipped: sums.skipped + page.skipped, cursor: page.cursor });
      if (search.from) list.append(...page.records.map(row));
      else list.prepend(...page.records.map(row).reverse());
      while (list.children.length > SHOWN_MAX) (search.from ? list.firstChild : list.lastChild)?.remove();
      shown = search.from ? [...shown, ...page.records].slice(-SHOWN_MAX) : [...page.records.reverse(), ...shown].slice(0, SHOWN_MAX);
      exporters.hidden = !shown.length;
      const newest = `These are the newest among the last ${count(page.window)} of each partition; set From to go further back`;
      const end = follow ? "Following" : page.left ? `${count(page.left)} later offsets are left` : search.from ? "This is the end" : newest;
      const skipped = sums.skipped ? `, ${count(sums.skipped)} skipped to keep up` : "";
      Object.assign(undecoded, { count: undecoded.count + page.undecoded[0], first: undecoded.first || page.undecoded[1] });
      if (undecoded.count) page.notes.push(`The filter hides ${count(undecoded.count)} that could not be decoded, such as ${undecoded.first}`);
      fill(progress, [`${count(list.children.length)} shown, ${count(sums.read)} read${skipped}`, end, ...page.notes].join(". "), ".");
      const isDone = Boolean(follow) || !page.left;
      if (isDone && document.activeElement === more) list.querySelector(".record:last-child")?.querySelector("summary")?.focus();
      more.hidden = isDone;
    } catch (error) {
      fill(progress, html("output", { class: "problem" }, ...sentence(reason(error))));
    }
    more.ariaDisabled = null;
  };
  const more = button("Read on", read);
  more.hidden = true;
  const element = html("section", { class: "card", "aria-label": "Records" }, html("div", { class: "bar apart" }, progress, exporters), warning, list, more);
  const keepReading = async () => {
    if (!document.hidden || !follow) await read();
    if (follow) setTimeout(() => element.isConnected && keepReading(), FOLLOW_MILLIS);
  };
  keepReading();
  return element;
}

/**
 * @param {string} topic
 * @returns {HTMLFormElement}
 */
function producer(topic) {
  const fields = [
    field("Key", "key"), field("Partition", "partition", { type: "number", min: 0, placeholder: "by key" }),
    field("Headers", "headers", { placeholder: "name=value, name=value" }), field("Value", "value", { rows: 3 }),
  ];
  return form("Produce", fields, ({ key, partition, headers, value }) => {
    const pairs = headers.split(",").filter((it) => it.trim()).map((it) => it.trim().split("="));
    const named = pairs.map(([name, ...rest]) => [name, rest.join("=")]);
    return change("produce", { topic, key: key || null, partition: numberOrNull(partition), headers: named, value });
  });
}

/**
 * @param {Viewer} viewer
 * @param {string} name
 * @returns {Page}
 */
export function records(viewer, name) {
  const title = `Records of ${name}`;
  const tools = [html("a", { href: address("topic", name) }, "Partitions and settings")];
  const writer = offered(viewer, "Produce a record", producer(name));
  if (viewer.records_refusal) {
    return { title, tools, widgets: [{ element: refusal("You may not see records", viewer.records_refusal), update() {} }, writer] };
  }
  const shown = html("div", {}, results(name));
  const follow = button("Follow", () => restart({ follow: options().has("follow") ? "" : "1" }));
  follow.ariaPressed = String(options().has("follow"));
  const restart = (/** @type {Record<string, string>} */ changes) => {
    setOptions(changes);
    follow.ariaPressed = String(options().has("follow"));
    fill(shown, results(name));
  };
  const fields = [
    ["From", "from", "newest; or beginning, 42, -100, a time"], ["Partition", "partition", "all"], ["Key contains", "key", ""],
    ["Header", "header", "name, or name=text"], ["Value contains", "text", ""],
  ].map(([label, option, hint]) => {
    const type = option === "partition" ? "number" : "text";
    return field(label, option, { type, min: 0, placeholder: hint, title: hint, value: options().get(option) });
  });
  const choices = [["", "all records"], ["1", "committed only"]].map(([value, label]) =>
    html("option", { value, selected: value === (options().get("committed") ?? "") }, label),
  );
  fields.push(html("label", {}, "Transactions", html("select", { name: "committed" }, ...choices)));
  const forms = [html("option", { value: "" }, "decoded"), html("option", { value: "1", selected: options().has("raw") }, "as stored")];
  if (viewer.has_registry) fields.push(html("label", {}, "Keys and values", html("select", { name: "raw" }, ...forms)));
  const search = form("Search", fields, async (values) => restart(values.from ? { ...values, follow: "" } : values));
  search.querySelector("output")?.before(follow);
  return { title, tools, widgets: [{ element: html("div", { class: "card" }, search), update() {} }, writer, { element: shown, update() {} }] };
}
