// Groups and transactions.

import { call, reason } from "../api.js";
import { lines } from "../charts.js";
import { button, fill, html, part, tiles, together } from "../dom.js";
import { compact, count, plain, seconds, time } from "../format.js";
import { change, deleter, field, form, offered } from "../forms.js";
import { linkTo } from "../location.js";
import { badge, table, toneOf } from "../tables.js";

/** @typedef {import("../dom.js").Page} Page */
/** @typedef {import("../dom.js").Viewer} Viewer */

/** @type {import("../tables.js").Column[]} */
const LAG = [["lag", "Lag in records", count, "number"], ["lag_seconds", "Lag in time", seconds, "number"]];

/** @returns {Page} */
export function groups() {
  const list = table("groups", "All groups", "There are no groups, or none that you may describe.", [
    ["group", "Group", linkTo("group"), "long"], ["state", "State", badge], ["type", "Type"], ["members", "Members", count, "number"], ...LAG,
  ]);
  return { title: "Groups", view: "groups", widgets: [part("groups", list)] };
}

/**
 * Shows the plan of a reset, with a button that carries it out.
 * @param {Record<string, string>} request
 * @returns {Promise<HTMLElement>}
 */
async function resetPlan(request) {
  const { plan, partitions } = await call("reset-offsets", request);
  const rows = plan.map((/** @type {any} */ it) => `partition ${it.partition}: ${plain(it.committed)} → ${it.new}`);
  const shown = html("div", {}, html("pre", {}, rows.join("\n")));
  const commit = async () => fill(shown, await change("reset-offsets", { ...request, execute: true }).catch(reason));
  shown.append(button(partitions === 1 ? "Commit this offset" : `Commit the offsets of ${count(partitions)} partitions`, commit));
  return shown;
}

/**
 * @param {Viewer} viewer
 * @param {string} name
 * @returns {Page}
 */
export function group(viewer, name) {
  const places = "beginning, end, 42, -100, 2026-01-31T12:00:00Z";
  const fields = [field("Topic", "topic", { required: true }), field("To", "to", { required: true, placeholder: places })];
  const state = part("group",
    tiles((it) => [
      ["State", it.state, toneOf(it.state)], ["Members", count(it.member_count)], ["Lag in records", count(it.lag)],
      ["Lag in time", seconds(it.lag_seconds)],
    ]),
    together("grid",
      lines("Lag in records", compact, 10, [["lag_records_history", "unread"]]),
      lines("Lag in time", seconds, 1, [["lag_seconds_history", "oldest unread record"]]),
    ),
    table("offsets", "Offsets", "The group has no offsets.", [
      ["topic", "Topic", linkTo("topic"), "long"], ["partition", "Partition", plain, "number"], ["committed", "Committed", plain, "number"],
      ["end", "End", plain, "number"], ...LAG, ["client", "Client id", plain, "long"],
    ]),
    offered(viewer, "Reset offsets", form("Show the plan", fields, ({ topic, to }) => resetPlan({ group: name, topic: topic.trim(), to }))),
    table("members", "Members", "The group has no members.", [
      ["client", "Client id", plain, "long"], ["host", "Host"], ["instance", "Static id", plain, "long"],
      ["partitions", "Partitions", count, "number"], ["member", "Member id", plain, "long"],
    ]),
    table("rebalances", "Last rebalances", "The coordinator has seen no rebalance since it started.", [
      ["at", "Time", (at) => time(at, true)], ["reason", "Why", plain, "long"], ["client_reason", "The client's words", plain, "long"],
      ["member", "Member id", plain, "long"],
    ]),
  );
  const consequence = "Its offsets are lost, so its consumers will skip records or read them again. Stop them first.";
  return { title: `Group ${name}`, view: "group", tools: [deleter(viewer, "group", name, consequence)], widgets: [state] };
}

/** @returns {Page} */
export function transactions() {
  const list = table("transactions", "Transactional ids", "There are no transactional ids, or none that you may describe.", [
    ["id", "Id", plain, "long"], ["state", "State", badge], ["open_seconds", "Open for", seconds, "number"],
    ["timeout_seconds", "Timeout", seconds, "number"], ["producer_id", "Producer", plain, "number"],
    ["coordinator", "Coordinator", linkTo("node")], ["partitions", "Partitions", plain, "long"],
  ]);
  return { title: "Transactions", view: "transactions", widgets: [part("transactions", list)] };
}
