// Calls the member, and keeps the token. A page serves one login and is loaded again for the next,
// so no dialog or view has to discard its own state when the user changes.

/** @import { Calls, Failure, Session } from '../../api.js' */

/** The login is stored as the instance of its console, the token and the time, with spaces. */
const LOGIN = 'revd-token';
const INSTANCE = 'revd-console';
/** A load balancer misses one of three members that often in a row once in 190,000 times. */
const ATTEMPTS_MAX = 30;
/** Short, because this call detects a frozen member. */
const SESSION_TIMEOUT_MS = 6000;
const CALL_TIMEOUT_MS = 600_000;

/** The console that this page uses, even if a load balancer leads to several. */
let instance = '';
/** Read once, so that this page cannot make a call as a user who has logged in from another tab. */
const login = localStorage.getItem(LOGIN);
/** Tells logins apart, and reveals neither the user nor the token. */
export const loginId = login?.split(' ')[2] ?? 'none';
/** @type {Session['user'] | undefined} Undefined until the member has accepted this page. */
let user;
let isLeaving = false;

export class CallError extends Error {
  /** @param {Failure['kind'] | 'unreachable'} kind @param {string} message */
  constructor(kind, message) {
    super(message);
    this.kind = kind;
  }

  /** @param {unknown} error */
  static from(error) {
    if (error instanceof CallError) return error;
    return new CallError('failed', error instanceof Error ? error.message : String(error));
  }
}

/**
 * @param {string} name
 * @param {{ headers: Headers, body: string, signal: AbortSignal }} request
 * @param {string} wanted The instance.
 */
async function send(name, request, wanted) {
  for (let attempt = 1; ; attempt++) {
    // If its console has stopped, the page continues with any other.
    request.headers.set(INSTANCE, attempt < ATTEMPTS_MAX ? wanted : '');
    const response = await fetch(`api/${name}`, { method: 'POST', ...request });
    if (response.status !== 421 || attempt >= ATTEMPTS_MAX) {
      if (wanted || !instance) instance = response.headers.get(INSTANCE) ?? instance;
      return response;
    }
    await response.arrayBuffer();
  }
}

/** @param {keyof Calls} name @param {object} request @param {AbortSignal} [signal] */
async function post(name, request, signal) {
  const headers = new Headers({ 'Content-Type': 'application/json' });
  const [wanted, token] = login && name !== 'log-in' ? login.split(' ') : [instance];
  if (token) headers.set('Authorization', `Bearer ${token}`);
  const timeout = AbortSignal.timeout(name === 'session' ? SESSION_TIMEOUT_MS : CALL_TIMEOUT_MS);
  let response;
  try {
    response = await send(name, {
      headers,
      body: JSON.stringify(request),
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    }, wanted);
    return { response, body: await response.json() };
  } catch {
    throw new CallError('unreachable', response
      ? `The response is incomplete or not from revd (HTTP status ${response.status}).`
      : 'The member does not respond.');
  }
}

/**
 * @template {keyof Calls} Name
 * @param {Name} name
 * @param {Calls[Name][0]} request
 * @param {AbortSignal} [signal]
 * @returns {Promise<Calls[Name][1]>}
 */
export async function call(name, request, signal) {
  const { response, body } = await post(name, request, signal);
  if (response.status === 401 && name !== 'log-in' && (login || user !== undefined)) {
    // An ended login must not hide a client certificate.
    forgetLogin();
    leave();
  } else if (response.ok && name === 'session') {
    // The user also changes when an operator disables authentication.
    if (user !== undefined && user !== body.user) leave();
    user = body.user;
  }
  // The caller would put the earlier user's result into the URL, or start a download.
  if (isLeaving) await new Promise(() => {});
  signal?.throwIfAborted();
  if (!response.ok) throw new CallError(body.kind, body.message);
  return body;
}

function forgetLogin() {
  if (localStorage.getItem(LOGIN) === login) localStorage.removeItem(LOGIN);
}

/**
 * Empties the page at once, because loading it again can take long.
 * @param {Promise<unknown>} [pending] A request that the reload would cancel.
 */
async function leave(pending) {
  if (isLeaving) return;
  isLeaving = true;
  // The question about unsaved text would let the next user keep the page.
  window.onbeforeunload = null;
  document.body.replaceChildren();
  // A link that no user has seen yet has no state (see route.js), and opens after the login.
  if (history.state) history.replaceState(null, '', location.pathname);
  await Promise.allSettled([pending]);
  location.reload();
}

/** Follows the logins and logouts of other tabs. */
export function watchLogin() {
  const check = () => localStorage.getItem(LOGIN) !== login && leave();
  addEventListener('storage', check);
  // A page in the back/forward cache misses the storage events.
  addEventListener('pageshow', check);
}

/** @param {string} name @param {string} password */
export async function logIn(name, password) {
  const { token } = await call('log-in', { name, password });
  localStorage.setItem(LOGIN, `${instance} ${token} ${Date.now()}`);
  await leave();
}

export function logOut() {
  // The browser forgets the token even if the member is unreachable.
  forgetLogin();
  return leave(post('log-out', {}, AbortSignal.timeout(SESSION_TIMEOUT_MS)));
}
