import { memberName, memberRole } from '../components/badges.js';
import { badge, card, facts, heading, loaded, prose, table } from '../components/display.js';
import { icon } from '../components/icon.js';
import { div, h, p, span } from '../lib/dom.js';
import { capitalized, counted, number, size } from '../lib/format.js';
import { useCall } from '../lib/requests.js';
import { href } from '../lib/route.js';
import { Charts } from './overview/charts.js';

/** @import { Cluster } from '../../api.js' */

const INTERVAL_MS = 3000;
const COMMAND_NOTE = 'Run these commands on a member’s machine, with your `--user` and TLS flags.';
/** The page on which the finding of a check can be cleared. @type {Record<string, string[]>} */
const REMEDIES = {
  quota: ['keys', 'See what takes the space, and compact'],
  compaction: ['keys', 'See what takes the space, and compact'],
  alarms: ['operations', 'Disarm the alarm, once its cause is removed'],
};

/** @param {Cluster} cluster */
function health({ health, result, findings, skipped, members, keys, revision, bytes, quota }) {
  const tone = result === 'passed' ? 'good' : result === 'skipped' ? 'info' : result;
  const up = members.filter(({ state }) => state === 'up');
  return h('section', { class: 'card', 'aria-label': 'Health' },
    div('health', span(`emblem ${tone}`, icon(tone)), h('h2', null, prose(health))),
    findings.map(({ check, severity, problem, evidence, remedy }) => div('finding',
      badge(capitalized(severity), severity),
      div('', h('strong', null, prose(problem)),
        p('muted', prose(evidence)), p('', prose(capitalized(remedy))),
        check in REMEDIES && h('a', { href: href(REMEDIES[check][0]) }, REMEDIES[check][1])))),
    findings.some(({ remedy }) => remedy.includes('revctl'))
      && p('muted small', prose(COMMAND_NOTE)),
    skipped.length > 0 && h('details', { class: 'muted small' },
      h('summary', null,
        `${counted(new Set(skipped.map((it) => it.check)).size, 'check')} skipped`),
      skipped.map(({ check, member, reason }) =>
        p('', check, member && ` on ${member}`, ': ', prose(reason)))),
    facts({
      'Members up': [up.length, span('unit', ` of ${members.length}`)],
      Keys: number(keys),
      Revision: number(revision),
      Size: [size(bytes), quota !== null && span('unit', ` of ${size(quota)}`)],
    }, 'totals'));
}

/** @param {Cluster} cluster */
function memberTable({ members }) {
  const columns = {
    Member: '', Role: '', 'Client URLs': 'optional', Version: 'fit', Size: 'number optional',
    Lag: 'number',
  };
  return card('Members', null, table(columns, members.map((member) => [
    member.id,
    memberName(member),
    memberRole(member),
    member.clientUrls.map((url) => p('key muted', url)),
    member.version ?? '–',
    member.bytes === null ? '–' : size(member.bytes),
    member.lag === null ? '–' : [
      number(member.lag), span('muted optional', member.lag === 1 ? ' entry' : ' entries'),
    ],
  ])));
}

/** @param {import('../lib/route.js').PageProps} props */
export default function Overview({ session }) {
  const cluster = useCall('cluster', {}, INTERVAL_MS);
  return [
    heading('Overview', `The cluster now, and up to an hour of load on ${session.member}.`),
    loaded(cluster, health),
    // The charts wait, so that they do not delay the first content.
    (cluster.data || cluster.error) && h(Charts, null),
    cluster.data && memberTable(cluster.data),
  ];
}
