// The list of topics, and one topic.

import { html, part, tiles } from "../dom.js";
import { byteRate, bytes, count, plain, seconds } from "../format.js";
import { change, field, form, numberOrNull, offered } from "../forms.js";
import { address, linkTo } from "../location.js";
import { badge, table, toneOf } from "../tables.js";
import { settings } from "./access.js";

/** @typedef {import("../dom.js").Page} Page */
/** @typedef {import("../dom.js").Viewer} Viewer */

/**
 * @param {Viewer} viewer
 * @returns {Page}
 */
export function topics(viewer) {
  const number = { type: "number", min: 1, placeholder: "default" };
  const fields = [field("Name", "topic", { required: true }), field("Partitions", "partitions", number), field("Replicas", "replicas", number)];
  const creator = form("Create", fields, ({ topic, partitions, replicas }) =>
    change("create-topic", { topic: topic.trim(), partitions: numberOrNull(partitions), replication_factor: numberOrNull(replicas) }),
  );
  const list = table("topics", "All topics", "There are no topics, or none that you may describe.", [
    ["topic", "Topic", linkTo("topic"), "long"], ["state", "State", badge], ["partitions", "Partitions", count, "number"],
    ["replicas", "Replicas", count, "number"], ["records", "Records", count, "number"], ["size_bytes", "On all disks", bytes, "number"],
    ["records_per_second", "Records/s", count, "number"], ["bytes_per_second", "Written", byteRate, "number"],
  ]);
  return { title: "Topics", view: "topics", widgets: [part("topics", offered(viewer, "Create a topic", creator), list)] };
}

/**
 * @param {Viewer} viewer
 * @param {string} name
 * @returns {Page}
 */
export function topic(viewer, name) {
  const fields = [
    field("Partition", "partition", { type: "number", min: 0, required: true }),
    field("To these nodes, the leader first", "replicas", { required: true, pattern: " *\\d+( *, *\\d+)* *", placeholder: "2, 3, 4" }),
  ];
  const mover = form("Move", fields, ({ partition, replicas }) =>
    change("move-partition", { topic: name, partition: Number(partition), replicas: replicas.split(",").map(Number) }),
  );
  const browse = (/** @type {number} */ index) => html("a", { href: address("records", name, { partition: String(index) }) }, String(index));
  const state = part("topic",
    tiles((it) => [
      ["State", it.state, toneOf(it.state)], ["Partitions", count(it.partition_count)], ["Records", count(it.records)],
      ["Size of one copy", bytes(it.size_bytes)], ...tierTiles(it),
    ]),
    table("clients", "Clients", "No connected client has written or read this topic.", [
      ["role", "Role", badge], ["user", "User", plain, "long"], ["client", "Client id", plain, "long"], ["address", "Address"],
      ["software", "Library", plain, "long"], ["connections", "Connections", count, "number"],
    ]),
    table("partitions", "Partitions", "", [
      ["partition", "Partition", browse], ["state", "State", badge], ["leader", "Leader", linkTo("node")], ["replicas", "Replicas"],
      ["in_sync", "In sync"], ["start", "Start", plain, "number"], ["end", "End", plain, "number"], ["size_bytes", "Size", bytes, "number"],
    ]),
    offered(viewer, "Move a partition", mover),
  );
  const tools = [html("a", { class: "button", href: address("records", name) }, "Browse records")];
  return { title: `Topic ${name}`, view: "topic", tools, widgets: [state, settings(viewer, { topic: name })] };
}

/**
 * @param {any} topic
 * @returns {[string, string][]} Nothing for a topic that is not tiered.
 */
function tierTiles(topic) {
  if (topic.tiered_bytes == null) return [];
  return [["In the bucket", bytes(topic.tiered_bytes)], ["Oldest not uploaded", seconds(topic.upload_lag_seconds)]];
}
