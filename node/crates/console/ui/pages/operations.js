import { button, writeDenial } from '../components/controls.js';
import { confirm } from '../components/dialog.js';
import {
  badge, card, facts, heading, loaded, notice, progress, prose,
} from '../components/display.js';
import { call } from '../lib/api.js';
import { div, download, p } from '../lib/dom.js';
import { capitalized, counted, duration, size } from '../lib/format.js';
import { useCall } from '../lib/requests.js';
import { alarmCard, memberCard } from './operations/members.js';

/** @import { Cluster, Migration } from '../../api.js' */

const INTERVAL_MS = 3000;
/** @type {Record<Migration['phase'], string>} */
const PHASES = {
  none: 'No migration is in progress. `revd follow` copies a running etcd cluster.',
  starting: 'Connecting to the source cluster.',
  copying: 'Copying the keys and their history.',
  verifying: 'Comparing the copy with the source cluster.',
  'in-sync': 'The copy is current. Check the cutover with `revctl take-over --dry-run`.',
  diverged: 'The copy differs from the source cluster. Do not cut over.',
  completed: 'The cutover is complete, and this cluster serves the data.',
};

/** @param {string} member @param {string} denial */
function snapshotCard(member, denial) {
  const start = () => confirm('Download a snapshot?', () => ({
    content: p('', 'The file has all keys, values and password hashes. It is not encrypted.'),
    label: 'Download',
    async action() {
      download((await call('snapshot', {})).url, '');
      return prose('Download requested. Verify the file with `revctl snapshot status`.');
    },
  }));
  return card('Snapshot', button('Download snapshot', start, { icon: 'download', denial }),
    p('padded muted', `A consistent copy of the data on ${member}. `,
      prose('`revctl restore` creates a new cluster from it.')));
}

/** @param {Cluster} cluster */
function archiveCard({ archive }) {
  if (!archive) {
    return card('Archive', badge('Off'), p('padded muted', prose('No responding member has an '
      + 'archive. With `--archive-url`, you can restore the state of any point in time.')));
  }
  const { isFailing, lagSeconds, gaps, bytes, span } = archive;
  /** @param {{ revision: string, time: number }} point */
  const moment = ({ revision, time }) =>
    [`Revision ${revision}`, p('muted small', new Date(time * 1000).toLocaleString())];
  return card('Archive', isFailing ? badge('Failing', 'critical') : badge('Archiving', 'good'),
    facts({
      'Restorable from': span ? moment(span.first) : 'Not known yet',
      'Restorable to': span && moment(span.last),
      Lag: duration(lagSeconds),
      Size: size(bytes),
    }),
    gaps > 0 && notice('warning', `The archive has ${counted(gaps, 'gap')} before this span.`));
}

/** @param {Migration} migration */
function migrationProgress({ phase, source, revision, sourceRevision, lagSeconds, problem }) {
  const isRunning = phase !== 'none' && phase !== 'completed';
  return [
    div('padded stack', p('muted', prose(PHASES[phase])),
      isRunning && progress('Revisions copied', Number(revision), Number(sourceRevision))),
    isRunning && facts({
      Source: source, Revision: `${revision} of ${sourceRevision}`, Lag: duration(lagSeconds),
    }),
    problem && notice('critical', prose(problem)),
  ];
}

/** @param {Migration} migration */
function phaseBadge({ phase }) {
  const tone = phase === 'none' ? '' : phase === 'diverged' ? 'critical' : 'info';
  return badge(capitalized(phase.replace('-', ' ')), tone);
}

/** @param {import('../lib/route.js').PageProps} props */
export default function Operations({ session }) {
  const cluster = useCall('cluster', {}, INTERVAL_MS);
  const migration = useCall('migration', {}, INTERVAL_MS);
  const roleDenial = session.isAdmin ? '' : 'Operations need a user with the root role.';
  const denial = roleDenial || writeDenial(session);
  return [
    heading('Operations', 'Membership, alarms, backups and migration.'),
    roleDenial && notice('info', roleDenial),
    loaded(cluster, (data) => memberCard(data, denial)),
    div('columns',
      cluster.data && alarmCard(cluster.data, denial),
      snapshotCard(session.member, roleDenial),
      cluster.data && archiveCard(cluster.data),
      card('Migration', migration.data && phaseBadge(migration.data),
        loaded(migration, migrationProgress))),
  ];
}
