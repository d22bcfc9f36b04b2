// The console's session: the user, its token, and all requests and streams that are sent for it.
//
// A session ends at a logout, at a login, and when the member refuses its token. Its requests and streams are then cancelled.
// Each of them throws an AbortError, even if its reply has arrived, so that no caller shows that reply to the next user.

/** @typedef {{ user?: string, token?: string, controller: AbortController }} Session */

/** @type {Session} */
let current = { controller: new AbortController() };

/** Dispatches `change` when a session has replaced another. */
export const sessions = new EventTarget();

/** The user who is logged in, or undefined. */
export const currentUser = () => current.user;

/** @type {(user?: string, token?: string) => void} */
function replaceSession(user, token) {
  current.controller.abort();
  current = { user, token, controller: new AbortController() };
  sessions.dispatchEvent(new Event("change"));
}

/** @type {(name: string, password: string) => Promise<void>} */
export async function logIn(name, password) {
  /** @type {{ token: string }} */
  const { token } = await call("auth/authenticate", { name, password });
  replaceSession(name, token);
}

export function logOut() {
  replaceSession();
}

/**
 * The error to throw for a refusal by the member. A refusal of the credentials ends the session.
 * @param {string} message
 */
export function refusal(message) {
  if (!/user name is empty|invalid auth token|revision of auth store is old/.test(message)) return new Error(message);
  logOut();
  return new DOMException(message, "AbortError");
}

/**
 * A signal that is aborted with the current session, and with `signal`.
 * @param {AbortSignal} [signal]
 */
const withSession = (signal) => AbortSignal.any([current.controller.signal, ...(signal ? [signal] : [])]);

/**
 * Waits for one step of a request, unless the request is cancelled meanwhile.
 * @template T
 * @param {Promise<T>} step
 * @param {AbortSignal} signal
 */
async function received(step, signal) {
  const [result] = await Promise.allSettled([step]);
  signal.throwIfAborted();
  // The browser's text for a lost connection differs between browsers, and helps nobody.
  if (result.status === "rejected") throw new Error("This member does not answer. What is shown may be old.");
  return result.value;
}

/** @type {(path: string, request: object, signal: AbortSignal) => Promise<Response>} */
async function post(path, request, signal) {
  const headers = current.token ? { Authorization: current.token } : undefined;
  const response = await received(fetch("/v3/" + path, { method: "POST", headers, body: JSON.stringify(request), signal }), signal);
  if (response.ok) return response;
  const { message } = await received(response.json().catch(() => ({})), signal);
  throw refusal(message || `the member answers ${response.status}`);
}

/**
 * Sends a request to the JSON gateway, and returns its response.
 * @template T
 * @param {string} path
 * @param {object} [request]
 * @param {AbortSignal} [cancel]
 * @returns {Promise<T>}
 */
export async function call(path, request = {}, cancel = undefined) {
  const signal = withSession(cancel);
  const response = await post(path, request, signal);
  return received(response.json(), signal);
}

/**
 * Sends a request to the JSON gateway, and yields the responses of its stream, which has one in each line.
 * @param {string} path
 * @param {object} request
 * @param {AbortSignal} cancel
 */
export async function* stream(path, request, cancel) {
  const signal = withSession(cancel);
  const { body } = await post(path, request, signal);
  if (!body) return;
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  try {
    for (;;) {
      const { value, done } = await received(reader.read(), signal);
      if (done) return;
      const lines = (rest + value).split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines.filter(Boolean)) {
        const { result, error } = JSON.parse(line);
        if (error) throw refusal(error.message);
        yield result;
      }
    }
  } finally {
    reader.cancel().catch(() => {});
  }
}

/**
 * Reads one of the member's plain pages, which need no user.
 * @param {string} path
 */
export async function read(path) {
  const signal = withSession();
  const response = await received(fetch(path, { headers: { Accept: "text/plain" }, signal }), signal);
  return received(response.text(), signal);
}
