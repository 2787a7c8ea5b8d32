import { field } from '../../components/controls.js';
import { confirm, target } from '../../components/dialog.js';
import { call } from '../../lib/api.js';
import { h, p } from '../../lib/dom.js';
import { counted, number } from '../../lib/format.js';
import { href, hrefWith } from '../../lib/route.js';

const UNDO = 'You can undo this until the history is compacted.';

/** @param {string} key @param {string} expected The revision that the user has seen. */
export function deleteKey(key, expected) {
  confirm('Delete this key?', () => ({
    content: [target(key), p('', UNDO)],
    label: 'Delete key',
    isDestructive: true,
    async action() {
      await call('delete', { key, expected });
      location.assign(hrefWith({ key: '', view: '' }));
      return ['Deleted the key. ', h('a', { href: href('history', { key }) }, 'Show its versions')];
    },
  }));
}

/** @param {string} prefix */
export function deletePrefix(prefix) {
  confirm('Delete all keys with this prefix?', async () => {
    const { keys, revision: countedAt } = await call('count', { prefix });
    return {
      content: [
        target(prefix, true),
        p('', 'This deletes ', h('strong', null, counted(keys, 'key')), `. ${UNDO}`),
        field('Type the number of keys to confirm', 'count', '',
          { required: true, autofocus: true, pattern: `${keys}|${number(keys)}` }),
      ],
      label: `Delete ${counted(keys, 'key')}`,
      isDestructive: true,
      denial: keys ? '' : 'There is nothing to delete.',
      async action() {
        const deleted = await call('delete-prefix', { prefix, countedAt });
        const revision = String(BigInt(deleted.revision) - 1n);
        const plan = href('history', { scope: 'prefix', prefix, revision, view: 'undo' });
        location.assign(href('keys', { prefix }));
        return [`Deleted ${counted(deleted.keys, 'key')}. `,
          deleted.keys > 0 && h('a', { href: plan }, 'Show the undo plan')];
      },
    };
  });
}
