// Calls the member, and keeps the token.

/** @import { Calls, Failure } from '../../api.js' */

/** The login is stored as the instance of its console, a space, and the token. */
const LOGIN = 'revd-token';
const INSTANCE = 'revd-console';
/** A load balancer misses one of three members that often in a row once in 190,000 times. */
const ATTEMPTS_MAX = 30;
/** Short, because this call detects a frozen member. */
const SESSION_TIMEOUT_MS = 6000;
const CALL_TIMEOUT_MS = 600_000;

/** The console that this page uses, even if a load balancer leads to several. */
let instance = '';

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

/**
 * @template {keyof Calls} Name
 * @param {Name} name
 * @param {Calls[Name][0]} request
 * @param {AbortSignal} [signal]
 * @returns {Promise<Calls[Name][1]>}
 */
export async function call(name, request, signal) {
  const headers = new Headers({ 'Content-Type': 'application/json' });
  const login = name === 'log-in' ? null : localStorage.getItem(LOGIN);
  const [wanted, token] = login?.split(' ') ?? [instance];
  if (token) headers.set('Authorization', `Bearer ${token}`);
  const timeout = AbortSignal.timeout(name === 'session' ? SESSION_TIMEOUT_MS : CALL_TIMEOUT_MS);
  let response, body;
  try {
    response = await send(name, {
      headers,
      body: JSON.stringify(request),
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    }, wanted);
    body = await response.json();
  } catch {
    throw new CallError('unreachable', response
      ? `The response is incomplete or not from revd (HTTP status ${response.status}).`
      : 'The member does not respond.');
  }
  signal?.throwIfAborted();
  // An ended login must not hide a client certificate.
  const hasEnded = response.status === 401 && localStorage.getItem(LOGIN) === login;
  if (hasEnded) localStorage.removeItem(LOGIN);
  if (!response.ok) throw new CallError(body.kind, body.message);
  return body;
}

/** @param {string} name @param {string} password */
export async function logIn(name, password) {
  const { token } = await call('log-in', { name, password });
  localStorage.setItem(LOGIN, `${instance} ${token}`);
}

export async function logOut() {
  const revoked = call('log-out', {}, AbortSignal.timeout(SESSION_TIMEOUT_MS));
  // The browser forgets the token even if the member is unreachable.
  localStorage.removeItem(LOGIN);
  await Promise.allSettled([revoked]);
  location.reload();
}
