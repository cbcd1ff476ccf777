// The mirrors, and the records that a failover would lose.

import { html, part, rebuilt, sentence, tiles } from "../dom.js";
import { count, plain, seconds, time } from "../format.js";
import { linkTo } from "../location.js";
import { badge, table, toneOf } from "../tables.js";

/** @typedef {import("../dom.js").Page} Page */

/** An inexact number arrives as words. @type {(value: number | string | null) => string} */
const amount = (value) => (typeof value === "number" ? count(value) : (value ?? "unknown"));

/** @type {(value: number | null) => string} */
const age = (value) => (value == null ? "unknown" : seconds(value));

/** @type {import("../tables.js").Column[]} */
const LAG = [["lag", "Lag in records", amount, "number"], ["lag_seconds", "Lag in time", age, "number"]];

/** @returns {Page} */
export function mirrors() {
  const none = "No mirror copies into this cluster. The command millstream mirror create makes one.";
  const list = table("mirrors", "All mirrors", none, [
    ["mirror", "Mirror", linkTo("mirror")], ["state", "State", badge], ["severity", "Findings", (it) => (it ? badge(it) : "none")],
    ["source", "Source", plain, "long"], ["topics", "Topics", count, "number"], ["stopped", "Stopped partitions", count, "number"], ...LAG,
  ]);
  return { title: "Mirrors", view: "mirrors", widgets: [part("mirrors", list)] };
}

/**
 * @param {any} status
 * @returns {HTMLElement}
 */
function verdict({ summary, findings, unknown, lag, checked_at: checkedAt }) {
  const tone = findings[0]?.severity ?? (unknown.length || typeof lag !== "number" ? "warning" : "good");
  const items = findings.map((/** @type {Record<string, string>} */ it) =>
    html("li", {}, badge(it.severity), html("span", {}, it.finding), html("p", { class: "note" }, "Remedy: ", ...sentence(it.remedy))),
  );
  const gaps = unknown.map((/** @type {string} */ gap) => html("li", {}, badge("unknown"), html("span", {}, gap)));
  const title = html("h2", {}, summary[0].toUpperCase() + summary.slice(1));
  const top = html("div", { class: "bar" }, title, html("span", { class: "faint" }, `checked at ${time(checkedAt)}`));
  return html("section", { class: `card verdict ${tone}` }, top, html("ul", {}, ...items, ...gaps));
}

/**
 * @param {import("../dom.js").Viewer} _viewer
 * @param {string} name
 * @returns {Page}
 */
export function mirror(_viewer, name) {
  const sums = tiles((it) => [
    ["State", it.state, toneOf(it.state), `from ${it.source}`], ["Lag in records", amount(it.lag)], ["Lag in time", age(it.lag_seconds)],
    ["Stopped partitions", count(it.stopped), it.stopped > 0 && "problem"],
    ["Open transactions", amount(it.open_transactions), false, it.open_transactions > 0 && "a failover aborts them"],
    ["Age of group offsets", it.is_finished ? "–" : age(it.offsets_age_seconds)],
  ]);
  const topics = table("topics", "Topics", "The mirror has no topics, or none that you may describe.", [
    ["topic", "Topic", linkTo("topic"), "long"], ["state", "State", badge], ["partitions", "Partitions", count, "number"],
    ["stopped", "Stopped", count, "number"], ...LAG, ["left_seconds", "Retention left", seconds, "number"],
  ]);
  const partitions = table("partitions", "Partitions", "No partition is being copied.", [
    ["topic", "Topic", plain, "long"], ["partition", "Partition"], ["state", "State", badge], ["leader", "Leader", linkTo("node")],
    ["end", "End", amount, "number"], ["source_end", "Source's end", amount, "number"], ...LAG, ["cause", "Cause", plain, "long"],
  ]);
  const skipped = table("skipped", "Skipped", "No topic, setting or group is left out.", [["text", "Reason", plain, "long"]]);
  const widgets = [part("mirror", rebuilt(html("div", {}), (it) => [verdict(it)]), sums, topics, partitions, skipped)];
  return { title: `Mirror ${name}`, view: "mirror", widgets };
}
