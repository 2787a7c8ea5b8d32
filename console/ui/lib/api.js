// Calls the member, and keeps the token.

/** @import { Calls, Failure } from '../../api.js' */

const TOKEN = 'revd-token';
/** Short, because this call detects a frozen member. */
const SESSION_TIMEOUT_MS = 6000;
const CALL_TIMEOUT_MS = 600_000;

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
 * @template {keyof Calls} Name
 * @param {Name} name
 * @param {Calls[Name][0]} request
 * @param {AbortSignal} [signal]
 * @returns {Promise<Calls[Name][1]>}
 */
export async function call(name, request, signal) {
  const headers = new Headers({ 'Content-Type': 'application/json' });
  const token = localStorage.getItem(TOKEN);
  if (token && name !== 'log-in') headers.set('Authorization', `Bearer ${token}`);
  const timeout = AbortSignal.timeout(name === 'session' ? SESSION_TIMEOUT_MS : CALL_TIMEOUT_MS);
  let response, body;
  try {
    response = await fetch(`api/${name}`, {
      method: 'POST',
      headers,
      body: JSON.stringify(request),
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
    body = await response.json();
  } catch {
    throw new CallError('unreachable', response
      ? `The response is incomplete or not from revd (HTTP status ${response.status}).`
      : 'The member does not respond.');
  }
  signal?.throwIfAborted();
  // An ended login must not hide a client certificate.
  const hasEnded = response.status === 401 && localStorage.getItem(TOKEN) === token;
  if (hasEnded) localStorage.removeItem(TOKEN);
  if (!response.ok) throw new CallError(body.kind, body.message);
  return body;
}

/** @param {string} name @param {string} password */
export async function logIn(name, password) {
  localStorage.setItem(TOKEN, (await call('log-in', { name, password })).token);
}

export async function logOut() {
  const revoked = call('log-out', {}, AbortSignal.timeout(SESSION_TIMEOUT_MS));
  // The browser forgets the token even if the member is unreachable.
  localStorage.removeItem(TOKEN);
  await Promise.allSettled([revoked]);
  location.reload();
}
