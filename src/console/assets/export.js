// Saves the records of a page as a file. Bytes that are not text are written in base64.

import { html } from "./dom.js";

/** @typedef {{ text?: string, hex?: string, size: number, is_cut: boolean, schema?: { type: string, id: string }, error?: string } | null} Bytes */
/**
 * @typedef {{ partition: number, offset: string, timestamp: number, key: Bytes, value: Bytes, headers: Bytes[][],
 *   header_count: number }} ShownRecord
 */

const COLUMNS = "topic,partition,offset,timestamp,key,key_encoding,value,value_encoding,headers,truncated";
/** The start of a formula, also in full-width signs; or an apostrophe, so that the guard can be undone. */
const NEEDS_GUARD = /^(?:['\t\r\n]|\s*[=+\-@\uff1d\uff0b\uff0d\uff20])/;
/** Without it, spreadsheets read the file in the machine's legacy encoding. */
const BYTE_ORDER_MARK = "\ufeff";

/** @type {(bytes: Bytes) => string | null} */
const content = (bytes) => bytes && (bytes.text ?? btoa((bytes.hex ?? "").replace(/../g, (pair) => String.fromCharCode(parseInt(pair, 16)))));

/** @type {(bytes: Bytes) => string} */
const encoding = (bytes) => (!bytes ? "null" : bytes.text == null ? "base64" : bytes.schema ? "decoded" : "text");

/** Names the fields as `millstream consume --format json` does. @type {(pair: Bytes[]) => object} */
const keyAndValue = (pair) =>
  Object.fromEntries(["key", "value"].map((name, at) => [encoding(pair[at]) === "base64" ? `${name}_base64` : name, content(pair[at])]));

/** Whether the page has only a part of the record. @type {(record: ShownRecord) => boolean} */
export const isTruncated = ({ key, value, headers, header_count: headerCount }) =>
  headerCount > headers.length || [key, value, ...headers.flat()].some((it) => it?.is_cut);

/** @type {(topic: string, records: ShownRecord[]) => Blob} */
export function jsonLines(topic, records) {
  const lines = records.map((it) => {
    const decoding = { key_schema: it.key?.schema?.id, key_error: it.key?.error, value_schema: it.value?.schema?.id, value_error: it.value?.error };
    const rest = { timestamp: it.timestamp, ...keyAndValue([it.key, it.value]), ...decoding, headers: it.headers.map(keyAndValue), truncated: isTruncated(it) };
    // The offset is written as it came, since JavaScript would round it.
    const line = `{"topic":${JSON.stringify(topic)},"partition":${it.partition},"offset":${it.offset},${JSON.stringify(rest).slice(1)}\n`;
    // Some readers end a line at these two.
    return line.replaceAll("\u2028", "\\u2028").replaceAll("\u2029", "\\u2029");
  });
  return new Blob(lines, { type: "application/x-ndjson" });
}

/** @type {(text: string | null) => string} */
const cell = (text) => (text == null ? "" : `"${NEEDS_GUARD.test(text) ? "'" : ""}${text.replaceAll('"', '""')}"`);

/** @type {(topic: string, records: ShownRecord[]) => Blob} */
export function csv(topic, records) {
  const rows = records.map((it) => [
    cell(topic), it.partition, it.offset, it.timestamp, ...[it.key, it.value].flatMap((bytes) => [cell(content(bytes)), encoding(bytes)]),
    cell(JSON.stringify(it.headers.map(keyAndValue))), isTruncated(it),
  ].join(","));
  return new Blob([BYTE_ORDER_MARK, ...[COLUMNS, ...rows].map((row) => `${row}\r\n`)], { type: "text/csv;charset=utf-8" });
}

/** @type {(name: string, file: Blob) => void} */
export function save(name, file) {
  const href = URL.createObjectURL(file);
  html("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60000);
}
