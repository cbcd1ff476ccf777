// The first page: is something wrong, and what?

import { lines, spanButtons } from "../charts.js";
import { html, part, rebuilt, sentence, tiles, together } from "../dom.js";
import { byteRate, compact, count, percent, seconds, time } from "../format.js";
import { badge } from "../tables.js";

/** @typedef {import("../dom.js").Page} Page */

/**
 * @param {number} number
 * @param {string} noun
 * @returns {string}
 */
const counted = (number, noun) => (number ? `${count(number)} ${noun}${number === 1 ? "" : "s"}` : "");

/**
 * @param {any} health
 * @returns {HTMLElement}
 */
function verdict({ problems, warnings, findings, not_checked: gaps, checked_at: checkedAt }) {
  const found = [counted(problems, "problem"), counted(warnings, "warning")].filter(Boolean).join(" and ");
  const tone = problems ? "problem" : warnings || gaps.length ? "warning" : "good";
  const title = found || (gaps.length ? "Nothing found, but not everything could be checked" : "Nothing is wrong");
  const items = findings.map((/** @type {Record<string, string>} */ it) =>
    html("li", {}, badge(it.severity), html("span", {}, it.finding), html("p", { class: "note" }, "Remedy: ", ...sentence(it.remedy))),
  );
  const unchecked = gaps.map((/** @type {string} */ gap) => html("li", {}, badge("skipped"), html("p", { class: "note" }, ...sentence(gap))));
  const top = html("div", { class: "bar" }, html("h2", {}, title), html("span", { class: "faint" }, `checked at ${time(checkedAt)}`));
  return html("section", { class: `card verdict ${tone}` }, top, html("ul", {}, ...items, ...unchecked));
}

/** @returns {import("../dom.js").Widget} */
export function historyCharts() {
  return part("history", together("grid",
    lines("Throughput", byteRate, 1024, [["written", "in"], ["sent", "out"]]),
    lines("Acknowledgement latency", seconds, 0.001, [["ack_p50", "p50"], ["ack_p99", "p99"]]),
    lines("Consumer lag", seconds, 1, [["lag_seconds", "longest"]]),
    lines("Unread records", compact, 10, [["lag_records", "all groups"]]),
    lines("Disk commits", seconds, 0.001, [["commit_p99", "p99"]]),
    lines("Disk space", percent, 1, [["disk_used", "fullest disk"]]),
  ));
}

/** @returns {Page} */
export function overview() {
  const remark = (/** @type {any} */ health, /** @type {number} */ internal) =>
    health.is_partial ? "that you may see" : internal > 0 && `and ${count(internal)} internal`;
  const sums = tiles((it) => [
    ["Nodes up", `${it.node_count - it.down_count} of ${it.node_count}`, it.down_count > 0 && "problem", remark(it, 0)],
    ["Topics", count(it.topic_count), false, remark(it, it.internal_topic_count)],
    ["Partitions", count(it.partition_count), false, remark(it, it.internal_partition_count)],
    ["Under-replicated", count(it.under_replicated), it.under_replicated > 0 && "warning"],
    ["Offline", count(it.offline), it.offline > 0 && "problem"],
  ]);
  const health = part("health", rebuilt(html("div", {}), (it) => [verdict(it)]), sums);
  return { title: "Overview", view: "overview", tools: spanButtons(), widgets: [health, historyCharts()] };
}
