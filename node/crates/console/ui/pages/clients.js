import { button, keyLink, views, writeDenial } from '../components/controls.js';
import { confirm } from '../components/dialog.js';
import { badge, card, empty, heading, loaded, notice, table } from '../components/display.js';
import { call } from '../lib/api.js';
import { h, p, span } from '../lib/dom.js';
import { counted, number, size } from '../lib/format.js';
import { useCall } from '../lib/requests.js';
import { href } from '../lib/route.js';

/** @import { Client, Session } from '../../api.js' */

const INTERVAL_MS = 1000;
const COLUMNS = {
  Client: '',
  'Calls/s': 'number optional',
  'Work/s': 'number',
  'Written/s': 'number optional',
  'Read/s': 'number optional',
  Watchers: 'number optional',
  Leases: 'number optional',
  Connections: 'number optional',
  Memory: 'number optional',
  Action: 'fit',
};

/** @param {Client} client */
function disconnect({ user, address }) {
  confirm(`Disconnect ${user || address}?`, () => ({
    content: p('', 'This closes its connections at all members, and ends its calls and watches. '
      + 'It can connect again, so set a limit first if it should stay out.'),
    label: 'Close connections',
    isDestructive: true,
    async action() {
      const { connections, problem } = await call('disconnect', user ? { user } : { address });
      return `Closed ${counted(connections, 'connection')}${problem ? `, but ${problem}` : ''}.`;
    },
  }));
}

/**
 * @param {Client} client @param {string} denial
 * @returns {[id: string, ...cells: import('preact').ComponentChildren[]]}
 */
function row(client, denial) {
  const { user, address, busiestPrefix: prefix } = client;
  return [
    `${user} ${address}`,
    [
      span('key', user || address || '(local)'),
      client.limited > 0 && [' ', badge('At a limit', 'warning')],
      prefix !== '' && p('small', keyLink({ key: prefix, isCut: false }, href('keys', { prefix }))),
    ],
    number(client.calls),
    number(client.work),
    size(client.writtenBytes),
    size(client.readBytes),
    number(client.watchers),
    user ? number(client.leases) : `+${number(client.leaseGrants)}/s`,
    number(client.connections),
    size(client.memoryBytes),
    button('Disconnect', () => disconnect(client), {
      icon: 'close',
      kind: 'bare',
      denial: denial || (user || address ? '' : 'It has neither a user nor an address.'),
    }),
  ];
}

/** @param {{ session: Session, view: string }} props */
function List({ session, view }) {
  const state = useCall('clients', { byAddress: view === 'address' }, INTERVAL_MS);
  // Disconnecting needs no leader.
  const denial = writeDenial({ ...session, hasLeader: true });
  return card('Clients of all members', views({ '': 'By user', address: 'By address' }, view),
    loaded(state, ({ clients, total, errors }) => [
      errors.map((why) => notice('warning', `Clients are missing: ${why}.`)),
      clients.length === 0
        ? empty('clients', 'No clients', 'Connected clients appear here.')
        : table(COLUMNS, clients.map((client) => row(client, denial))),
      total > clients.length
        && p('muted small padded', `and ${number(total - clients.length)} more`),
    ]));
}

/** @param {import('../lib/route.js').PageProps} props */
export default function Clients({ session, params: { view = '' } }) {
  return [
    heading('Clients', 'Who uses the cluster, from the busiest, with its busiest prefix.'),
    session.isAdmin
      ? h(List, { session, view })
      : notice('info', 'Only a user with the role root may see the clients.'),
  ];
}
