import { button, field, filters, keyLink, writeDenial } from '../components/controls.js';
import { confirm } from '../components/dialog.js';
import { badge, card, empty, heading, loaded, progress, table } from '../components/display.js';
import { SMALL_STORE_KEYS, pager, useScan } from '../components/paging.js';
import { call } from '../lib/api.js';
import { div, h, p, span } from '../lib/dom.js';
import { counted, duration, number } from '../lib/format.js';
import { refresh, useCall } from '../lib/requests.js';
import { href } from '../lib/route.js';

/** @import { Lease, Lock, Session } from '../../api.js' */
/** @import { Child } from '../lib/dom.js' */

const INTERVAL_MS = 3000;
const LOCKS_PER_PAGE = 50;
const NOT_PERMITTED = 'Your roles do not permit deleting its keys.';

/** Two responses can have the same lock. @param {Lock[]} locks */
const distinct = (locks) => [...new Map(locks.map((lock) => [lock.key, lock])).values()];

/** @param {string} lease @param {Child} details */
function revoke(lease, details) {
  confirm(`Revoke the lease ${lease}?`, () => ({
    content: [
      p('', 'This deletes all its keys. A client that holds a lock with it loses the lock, and '
        + 'may not notice at once.'),
      div('', details),
    ],
    label: 'Revoke lease',
    isDestructive: true,
    async action() {
      await call('revoke-lease', { lease });
      return 'Revoked the lease.';
    },
  }));
}

/** @param {Lock} lock @param {string} denial */
function revokeButton(lock, denial) {
  const [{ lease }] = lock.queue;
  return button('Revoke holder', () => revoke(lease, ['It holds ', keyLink(lock)]),
    { icon: 'delete', kind: 'bare', denial: denial || (lock.mayRevoke ? '' : NOT_PERMITTED) });
}

/** @param {Lock} lock @param {string} denial */
function queue(lock, denial) {
  const hidden = lock.length - lock.queue.length;
  return h('div', { class: 'group', key: lock.key },
    div('row', keyLink(lock, href('keys', { prefix: `${lock.key}/` })),
      lock.length > 1 && span('muted small', `${number(lock.length - 1)} waiting`),
      lock.queue.length > 0 && revokeButton(lock, denial)),
    h('ol', { class: 'queue' }, lock.queue.map(({ lease, ttl, revision, preview }, position) =>
      h('li', null,
        position === 0 ? badge('Holds', 'good') : badge('Waits'),
        span('key', lease),
        span('preview grow', preview),
        span('detail optional', `queued at revision ${revision}`),
        span('detail', ttl === null ? 'time unknown' : `${duration(ttl)} left`)))),
    hidden > 0 && p('muted small', `and ${number(hidden)} more`));
}

/** @param {{ prefix: string, from?: string, session: Session }} props */
function Locks({ prefix, from, session }) {
  const scan = useScan(prefix, {
    from,
    load: (from, signal) => call('locks', { prefix, from }, signal),
    items: (response) => response.locks,
    wanted: LOCKS_PER_PAGE,
    intervalMs: INTERVAL_MS,
  });
  return card('Locks and elections',
    filters(field('Prefix', 'prefix', prefix, { placeholder: 'Prefix' }), button('Find', null)),
    loaded(scan, ({ items, isDone, last }) => [
      scan.status,
      isDone && items.length === 0
        && empty('leases', 'No locks found', 'Holders and waiting clients appear here.'),
      !session.isAdmin
        && p('muted small padded', 'Locks whose keys you may not read are omitted.'),
      distinct(items).map((lock) => queue(lock, writeDenial(session))),
      isDone && last.total > SMALL_STORE_KEYS && div('card-foot',
        span('muted grow', `With ${counted(last.total, 'key')} to search, this list does not `
          + 'refresh itself. Enter a prefix to keep it current.'),
        button('Refresh', refresh, { icon: 'refresh' })),
      pager(from, scan.next),
    ]));
}

/** @param {Lease} lease */
function attachedKeys({ keys, keyCount }) {
  if (keyCount === 0) return span('muted', 'None');
  return [
    keys.map((key) => p('', keyLink(key))),
    keyCount === null ? p('muted', 'Too many to list')
      : keyCount > keys.length && p('muted small', `and ${number(keyCount - keys.length)} more`),
  ];
}

/** @param {import('../lib/route.js').PageProps} props */
export default function Leases({ session, params: { prefix = '', from, lease } }) {
  const state = useCall('leases', { from: lease }, INTERVAL_MS);
  return [
    heading('Leases and locks', 'Which client holds what, for how long, and which ones wait.'),
    h(Locks, { prefix, from, session }),
    card('Leases', state.data && span('muted small', counted(state.data.total, 'lease')),
      loaded(state, ({ leases, next }) => [
        leases.length === 0
          ? empty('history', 'No leases', 'A lease deletes its keys unless a client renews it.')
          : table({ Lease: '', Keys: '', 'Time left': 'fit', Action: 'fit' }, leases.map((one) => [
            one.id,
            span('key', one.id),
            attachedKeys(one),
            [duration(one.ttl), span('muted optional', ` of ${duration(one.grantedTtl)}`),
              progress('Time left', one.ttl, one.grantedTtl)],
            button('Revoke', () => revoke(one.id, attachedKeys(one)), {
              icon: 'delete',
              kind: 'bare',
              denial: writeDenial(session) || (one.mayRevoke ? '' : NOT_PERMITTED),
            }),
          ])),
        pager(lease, next, 'lease'),
      ])),
  ];
}
