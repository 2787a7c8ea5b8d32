import { confirm } from '../../components/dialog.js';
import { prose, scrollable } from '../../components/display.js';
import { call } from '../../lib/api.js';
import { download, p } from '../../lib/dom.js';
import { counted } from '../../lib/format.js';

/** @param {string} prefix */
export function exportPrefix(prefix) {
  confirm('Export this prefix?', () => ({
    content: [
      scrollable('Prefix', prefix || 'All keys', 'key whole-key'),
      p('', prose('The file has the keys and their values, including secrets, and is not '
        + 'encrypted. `revctl import` reads it.')),
    ],
    label: 'Download',
    async action() {
      const { url, keys, revision, isWhole } = await call('export', { prefix });
      download(url, '');
      return `Download of ${counted(keys, 'key')} at revision ${revision} requested.`
        + (isWhole ? '' : ' It omits the keys that you may not read.');
    },
  }));
}
