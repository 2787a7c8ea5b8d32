// Hooks that load data, keep it current, and retry after temporary failures.

import { CallError, call } from './api.js';
import { useLayoutEffect, useRef, useState } from './dom.js';

/** @import { Calls } from '../../api.js' */

const RETRY_MS = 2000;
const TEMPORARY = ['unreachable', 'unavailable', 'busy', 'login'];

/** Makes every view load its data again. */
export function refresh() {
  dispatchEvent(new Event('refresh'));
}

/**
 * Repeats `step` after the delay that it returns, if any, while the tab is visible.
 * @param {(signal: AbortSignal) => Promise<number | undefined>} step
 * @returns A function that stops it.
 */
function repeat(step) {
  const controller = new AbortController();
  const { signal } = controller;
  const run = async () => {
    if (signal.aborted) return;
    if (document.hidden) {
      document.addEventListener('visibilitychange', run, { once: true, signal });
      return;
    }
    const delayMs = await step(signal);
    if (delayMs !== undefined) setTimeout(run, delayMs);
  };
  run();
  return () => controller.abort();
}

/**
 * A failure keeps the last data. A new `subject` discards it, and `null` loads nothing.
 * @template T
 * @param {unknown} subject
 * @param {(signal: AbortSignal, previous: T | undefined) => Promise<T>} load
 * @param {{ delayMs?: (data: T) => number | undefined, isPaused?: boolean }} options
 * @returns {{ data?: T, error?: CallError }}
 */
export function useLoad(subject, load, { delayMs, isPaused } = {}) {
  const id = JSON.stringify(subject);
  const state = useRef(/** @type {{ id: string, data?: T, error?: CallError }} */ ({ id }));
  const [, setShown] = useState(state.current);
  if (state.current.id !== id) state.current = { id };

  /** @param {AbortSignal} signal */
  async function step(signal) {
    let { data } = state.current;
    let error;
    try {
      data = await load(signal, data);
    } catch (thrown) {
      error = CallError.from(thrown);
    }
    if (signal.aborted) return undefined;
    if (error && !TEMPORARY.includes(error.kind)) data = undefined;
    setShown((state.current = { id, data, error }));
    if (!error) return data && delayMs?.(data);
    const mayRecover = TEMPORARY.includes(error.kind) || (delayMs && error.kind === 'failed');
    return mayRecover ? RETRY_MS : undefined;
  }

  useLayoutEffect(() => {
    if (subject === null || isPaused) return undefined;
    let stop = repeat(step);
    const restart = () => {
      stop();
      stop = repeat(step);
    };
    addEventListener('refresh', restart);
    return () => {
      stop();
      removeEventListener('refresh', restart);
    };
  }, [id, isPaused]);
  return state.current;
}

/**
 * @template {keyof Calls} Name
 * @param {Name} name
 * @param {Calls[Name][0] | null} request
 * @param {number} [intervalMs]
 */
export function useCall(name, request, intervalMs) {
  const options = intervalMs ? { delayMs: () => intervalMs } : {};
  return useLoad(request, (signal) => call(name, request ?? {}, signal), options);
}

/** Runs what the user has requested, once, and tracks its outcome. */
export function useAction() {
  const [state, setState] = useState(/** @type {{ isBusy?: true, error?: CallError }} */ ({}));
  /** @param {() => unknown} action */
  async function run(action) {
    if (state.isBusy) return;
    setState({ isBusy: true });
    try {
      await action();
      setState({});
    } catch (error) {
      setState({ error: CallError.from(error) });
    }
  }
  return { ...state, run };
}
