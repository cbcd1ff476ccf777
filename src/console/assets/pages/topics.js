// The list of topics, and one topic.

import { lines } from "../charts.js";
import { html, part, rebuilt, tiles, together } from "../dom.js";
import { byteRate, bytes, compact, count, plain, seconds } from "../format.js";
import { change, deleter, field, form, numberOrNull, offered } from "../forms.js";
import { address, linkTo } from "../location.js";
import { badge, shares, table, toneOf } from "../tables.js";
import { settings } from "./access.js";

/** @typedef {import("../dom.js").Page} Page */
/** @typedef {import("../dom.js").Viewer} Viewer */
/** @typedef {import("../dom.js").Widget} Widget */

const RATE_SAMPLES_MAX = 200;

/** @type {(name: string, row: any) => import("../dom.js").Child} */
const marked = (name, { mark }) => html("span", {}, linkTo("topic")(name), mark && " ", mark && badge(mark));

/** @returns {Widget} */
function mirrorNotice() {
  const { element, update } = rebuilt(html("p", { class: "card note" }), ({ mirror }) =>
    mirror ? [badge("mirrored"), " This topic is read-only until mirror ", linkTo("mirror")(mirror), " switches it."] : [],
  );
  return {
    element,
    update(topic) {
      update(topic);
      element.toggleAttribute("hidden", !topic.mirror);
    },
  };
}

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
    ["topic", "Topic", marked, "long"], ["state", "State", badge], ["partitions", "Partitions", count, "number"],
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
  const remover = deleter(viewer, "topic", name, "All its records are lost, also those in tiered storage. This cannot be undone.");
  const sums = tiles((it) => [
    ["State", it.state, toneOf(it.state)], ["Partitions", count(it.partition_count)], ["Records", count(it.records)],
    ["Size of one copy", bytes(it.size_bytes)], ["Records/s", count(it.record_rates.at(-1))], ["Written", byteRate(it.bytes_per_second)],
    ...tierTiles(it),
  ]);
  const sinceOpened = () => "Since this page was opened";
  const latency = lines("Acknowledgement latency", seconds, 0.001, [["ack_p50", "p50"], ["ack_p99", "p99"]]);
  const coverage = (/** @type {any} */ it) =>
    `Requests timed: ${count(it.requests)}.${it.untimed_leaders.length ? ` No figures from node ${plain(it.untimed_leaders)}.` : ""}`;
  const charts = together("grid",
    ofTopic(captioned(lines("Records written", compact, 10, [["record_rates", "per second"]]), sinceOpened)),
    withFigures(ofTopic(captioned(lines("Bytes written", byteRate, 1024, [["byte_rates", "in"]]), sinceOpened))),
    withFigures(part("latency", captioned(latency, coverage))),
  );
  const groups = table("groups", "Groups", "No group reads this topic, or none that you may describe.", [
    ["group", "Group", linkTo("group"), "long"], ["state", "State", badge], ["members", "Members", count, "number"],
    ["lag", "Lag in records", count, "number"],
  ]);
  const clients = table("clients", "Clients", "No connected client has written or read this topic.", [
    ["role", "Role", badge], ["user", "User", plain, "long"], ["client", "Client id", plain, "long"], ["address", "Address"],
    ["software", "Library", plain, "long"], ["connections", "Connections", count, "number"],
  ]);
  const partitions = table("partitions", "Partitions", "", [
    ["partition", "Partition", browse], ["state", "State", badge], ["leader", "Leader", linkTo("node")], ["replicas", "Replicas"],
    ["in_sync", "In sync"], ["start", "Start", plain, "number"], ["end", "End", plain, "number"], ["size_bytes", "Size", bytes, "number"],
  ]);
  const details = together("stack", ...[
    charts, withFigures(part("objectives", objectives())), part("groups", groups), withFigures(ofTopic(clients)), ofTopic(partitions),
    offered(viewer, "Move a partition", mover), settings(viewer, { topic: name }),
  ].filter((it) => it !== false));
  const [all, withRates] = [together("stack", part("topic", mirrorNotice(), sums), details), rateRecorder()];
  details.element.toggleAttribute("hidden", true);
  const update = (/** @type {any} */ response) => {
    const { error, is_internal: isInternal } = response.topic;
    // The other parts would only repeat the error.
    details.element.toggleAttribute("hidden", Boolean(error));
    if (remover) remover.hidden = Boolean(isInternal) || response.topic.status === 404;
    all.update(error ? response : { ...response, topic: withRates(response.topic) });
  };
  const tools = [remover, html("a", { class: "button", href: address("records", name) }, "Browse records")];
  return { title: `Topic ${name}`, view: "topic", tools, widgets: [{ element: all.element, update }] };
}

/** @type {(widget: Widget) => Widget} */
const ofTopic = ({ element, update }) => ({ element, update: (response) => response.topic.error || update(response.topic) });

/**
 * Brokers keep no history for each topic, so the page collects the rates while it is open.
 * @returns {(topic: any) => object} Adds the series so far to a topic's facts.
 */
function rateRecorder() {
  /** @type {{ at: number, ends: string | null, records: number | null, bytes: number | null }[]} */
  let samples = [];
  return (topic) => {
    const [{ checked_at: at, end_sum: ends }, last] = [topic, samples.at(-1)];
    if (!last || at > last.at) {
      const grown = last?.ends && ends ? Math.max(0, (1000 * Number(BigInt(ends) - BigInt(last.ends))) / (at - last.at)) : null;
      samples = [...samples, { at, ends, records: topic.records_per_second ?? grown, bytes: topic.bytes_per_second }].slice(-RATE_SAMPLES_MAX);
    }
    return { ...topic, times: samples.map((it) => it.at), record_rates: samples.map((it) => it.records), byte_rates: samples.map((it) => it.bytes) };
  };
}

/** Hides a widget if no broker gives its figures to this viewer; one note has the reason. @type {(widget: Widget) => Widget} */
function withFigures({ element, update }) {
  return {
    element,
    update(response) {
      update(response);
      element.toggleAttribute("hidden", !response.topic.has_figures);
    },
  };
}

/** @type {(chart: Widget, text: (data: any) => string) => Widget} */
function captioned(chart, text) {
  const caption = rebuilt(html("small", { class: "faint" }), (data) => [text(data)]);
  chart.element.append(caption.element);
  return { element: chart.element, update: (data) => [chart, caption].forEach((it) => it.update(data)) };
}

/** @returns {Widget} */
function objectives() {
  // Rounds down, since 100 % beside a miss would mislead.
  const met = (/** @type {number | null} */ share) => (share == null ? "–" : `${(Math.floor(share * 1e5) / 1e3).toFixed(3)} %`);
  const none = "Set latency.objectives on this topic, such as ack.p99<5ms, to see the causes of slow requests.";
  return table("objectives", "Latency objectives in the last hour", none, [
    ["objective", "Objective"], ["state", "State", badge], ["requests", "Requests", count, "number"], ["attainment", "Met", met, "number"],
    ["causes", "Time of the missed requests", shares],
  ]);
}

/**
 * @param {any} topic
 * @returns {[string, string][]} Nothing for a topic that is not tiered.
 */
function tierTiles(topic) {
  if (topic.tiered_bytes == null) return [];
  return [["In the bucket", bytes(topic.tiered_bytes)], ["Oldest not uploaded", seconds(topic.upload_lag_seconds)]];
}
