// Objectives, the heat map and the slowest requests.

import { heatMap, spanButtons } from "../charts.js";
import { html, part, rebuilt } from "../dom.js";
import { bytes, count, percent, plain, seconds, time } from "../format.js";
import { linkTo } from "../location.js";
import { badge, shares, table } from "../tables.js";

/** @typedef {import("../dom.js").Page} Page */

/**
 * Rounds down, since 100 % beside a miss would mislead.
 * @type {import("../format.js").NumberFormat}
 */
const attainment = (share) => (share == null ? "–" : `${(Math.floor(share * 1e5) / 1e3).toFixed(3)} %`);

/** @type {(left: number) => string} */
const budget = (left) => (left < -100 ? `< ${percent(-100)}` : percent(left));

/** @type {(rate: number) => string} */
const burnRate = (rate) => (rate > 1000 ? "> 1000" : rate.toFixed(1));

/** @returns {Page} */
export function latency() {
  const none = "No request was measured against an objective. Set latency.objectives on a topic or on the brokers, such as ack.p99<5ms.";
  const objectives = table("objectives", "Objectives in the last hour", none, [
    ["topic", "Topic", (topic) => (topic == null ? "all others" : linkTo("topic")(topic)), "long"], ["objective", "Objective"],
    ["state", "State", badge], ["requests", "Requests", count, "number"], ["attainment", "Met", attainment, "number"],
    ["budget_left", "Budget left", budget, "number"], ["burn_rate", "Burn rate", burnRate, "number"],
    ["causes", "Time of the missed requests", shares], ["culprit", "Culprit", plain, "long"],
  ]);
  const yielding = rebuilt(html("div", {}), (it) => [
    it.yielding.length > 0 && html("p", { class: "note" }, `Background work yields on node ${plain(it.yielding)}.`),
  ]);
  const slow = table("slow", "Slowest requests of the last minutes", "There were no requests yet.", [
    ["at", "Time", (at) => time(at)], ["node", "Node", linkTo("node")], ["api", "Request"], ["total_seconds", "Took", seconds, "number"],
    ["stages", "Stages", shares], ["culprit", "Culprit", plain, "long"],
    ["client", "Client id", plain, "long"], ["size_bytes", "Size", bytes, "number"],
  ]);
  const widgets = [part("objectives", objectives, yielding), part("history", heatMap()), part("slow", slow)];
  return { title: "Latency", view: "latency", tools: spanButtons(), widgets };
}
