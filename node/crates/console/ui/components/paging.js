// Fills one page of a list from responses that can be short or empty.

import { div, span, useState } from '../lib/dom.js';
import { counted, number } from '../lib/format.js';
import { useLoad } from '../lib/requests.js';
import { hrefWith } from '../lib/route.js';
import { button } from './controls.js';
import { progress } from './display.js';

/** Up to this many keys, a page reads all of them without a request from the user. */
export const SMALL_STORE_KEYS = 20_000;

/** @typedef {{ next: string | null, scanned?: number, total?: number }} Response */

/**
 * @template {Response} R
 * @template Item
 * @param {unknown} subject
 * @param {object} source
 * @param {string} [source.from]
 * @param {(from: string | undefined, signal: AbortSignal) => Promise<R>} source.load
 * @param {(response: R) => Item[]} source.items
 * @param {number} [source.wanted] The number of items at which the page is full.
 * @param {number} [source.intervalMs] Repeats the scan in a small store.
 */
export function useScan(subject, { from, load, items, wanted = 1, intervalMs }) {
  /** @typedef {{ items: Item[], last: R, scanned: number, isDone: boolean }} Scan */
  const id = JSON.stringify([subject, from]);
  const [stopped, setStopped] = useState('');
  if (stopped && stopped !== id) setStopped('');
  const isSmall = (/** @type {Scan} */ scan) => (scan.last.total ?? 0) <= SMALL_STORE_KEYS;

  /** @param {AbortSignal} signal @param {Scan} [previous] @returns {Promise<Scan>} */
  async function step(signal, previous) {
    let scan = previous?.isDone ? undefined : previous;
    // A short repetition shows only its result, so that the list does not flicker.
    do {
      const last = await load(scan?.last.next ?? from, signal);
      const all = [...(scan?.items ?? []), ...items(last)];
      const scanned = (scan?.scanned ?? 0) + (last.scanned ?? 0);
      scan = { items: all, last, scanned, isDone: last.next === null || all.length >= wanted };
    } while (!scan.isDone && previous?.isDone && isSmall(scan));
    return scan;
  }

  const isPaused = stopped === id;
  const state = useLoad(id, step, {
    isPaused,
    delayMs: (scan) => (scan.isDone ? (isSmall(scan) ? intervalMs : undefined) : 0),
  });
  const { data } = state;
  const total = data?.last.total ?? 0;
  const status = data && !data.isDone && div('scan',
    span('muted small', isPaused ? 'Stopped' : 'Searching',
      data.scanned > 0 && `: ${number(data.scanned)} of ${counted(total, 'key')}`),
    data.scanned > 0 && progress('Keys examined', data.scanned, total),
    button(isPaused ? 'Continue' : 'Stop', () => setStopped(isPaused ? '' : id)));
  return { ...state, status, next: data?.isDone ? data.last.next : null };
}

/** @param {string | undefined} from @param {string | null} next */
export function pager(from, next, parameter = 'from') {
  return (from || next) && div('card-foot',
    from && button('First page', hrefWith({ [parameter]: '' })),
    next && button('Next page', hrefWith({ [parameter]: next })));
}
