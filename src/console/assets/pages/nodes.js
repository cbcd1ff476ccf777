// Nodes, disks, the quorum and moves; and one node's history and settings.

import { spanButtons } from "../charts.js";
import { html, part, rebuilt } from "../dom.js";
import { bytes, count, percent, plain, seconds } from "../format.js";
import { linkTo } from "../location.js";
import { badge, meter, table } from "../tables.js";
import { settings } from "./access.js";
import { historyCharts } from "./overview.js";

/** @typedef {import("../dom.js").Page} Page */
/** @typedef {import("../dom.js").Viewer} Viewer */

/**
 * @param {number[] | null} loads
 * @returns {import("../dom.js").Child}
 */
function cores(loads) {
  if (!loads?.length) return "–";
  const all = loads.length > 1 && html("div", { class: "faint" }, loads.map(percent).join(", "));
  return html("div", {}, meter(Math.max(...loads)), all);
}

/** @returns {Page} */
export function nodes() {
  const node = /** @type {import("../tables.js").Column} */ (["node", "Node", linkTo("node")]);
  const health = part("health",
    table("nodes", "Nodes", "No node has registered.", [
      node, ["state", "State", badge], ["address", "Address"], ["rack", "Rack"], ["roles", "Roles"], ["version", "Version"],
      ["leaders", "Leaders", count, "number"], ["replicas", "Replicas", count, "number"], ["core_loads", "Busiest core", cores, "long"],
    ]),
    table("disks", "Disks", "No node has reported its disks.", [
      node, ["state", "State", badge], ["path", "Directory", plain, "long"], ["replicas", "Replicas", count, "number"],
      ["size_bytes", "Records", bytes, "number"], ["usable_bytes", "Free", bytes, "number"], ["used", "Used", meter],
    ]),
    table("quorum", "Quorum", "No quorum has answered. A standalone broker has none.", [
      node, ["role", "Role", badge], ["lag", "Lag in records", plain, "number"], ["silent_seconds", "Last fetch", seconds, "number"],
    ]),
    table("moves", "Moves", "No partition is moving.", [
      ["topic", "Topic", linkTo("topic"), "long"], ["partition", "Partition", plain, "number"], ["from", "From"], ["to", "To"],
      ["left_bytes", "Left to copy", bytes, "number"],
    ]),
    rebuilt(html("p", { class: "note" }), (it) => [it.move_progress && `Moves: ${it.move_progress}. `, `Cluster id: ${plain(it.cluster_id)}`]),
  );
  return { title: "Nodes", view: "nodes", widgets: [health] };
}

/**
 * @param {Viewer} viewer
 * @param {string} name
 * @returns {Page}
 */
export function node(viewer, name) {
  return { title: `Node ${name}`, view: "node", tools: spanButtons(), widgets: [historyCharts(), settings(viewer, { node: Number(name) })] };
}
