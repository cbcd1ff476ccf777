// Calls the node's JSON API. URLs are relative, so that a proxy may serve the console under any path.

const SESSION = `millstream.session:${location.pathname}`;

export class ApiError extends Error {
  /**
   * @param {string} message
   * @param {number} status The HTTP status, or 0 if the node did not respond.
   */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/** @param {string | null} token */
export function keepSession(token) {
  if (token) localStorage.setItem(SESSION, token);
  else localStorage.removeItem(SESSION);
}

/**
 * @param {string} path
 * @param {object} [body] Makes it a POST.
 * @returns {Promise<any>}
 */
export async function call(path, body) {
  const headers = { "x-millstream-session": localStorage.getItem(SESSION) ?? "" };
  const request = { method: body ? "POST" : "GET", headers, body: body && JSON.stringify(body) };
  let response, text;
  try {
    response = await fetch(`api/${path}`, { ...request, signal: AbortSignal.timeout(20000) });
    text = await response.text();
  } catch {
    throw new ApiError("this node does not respond; the console of any other node shows the same cluster", 0);
  }
  if (response.ok) return JSON.parse(text);
  if (response.status === 401 && path !== "login") dispatchEvent(new Event("sessionend"));
  const isJson = response.headers.get("content-type") === "application/json";
  throw new ApiError(isJson ? JSON.parse(text).error : text, response.status);
}

/**
 * @param {unknown} error
 * @returns {string}
 */
export const reason = (error) => (error instanceof Error ? error.message : String(error));
