// Chooses a form in which a text area can hold a value without changing any byte of it.

import { chunks, compactJson, indentJson, isJson, toHex, toText } from './values.js';

/** A larger text area blocks the page on every keystroke. */
const CHARACTERS_MAX = 256 * 1024;

/** @param {string} text */
function fromHex(text) {
  const digits = text.replace(/\s/g, '');
  if (digits.length % 2 || /[^\da-f]/i.test(digits)) {
    throw new Error('The value is not hexadecimal. Write each byte as two digits, 0-9 or a-f.');
  }
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/**
 * @param {Uint8Array} bytes
 * @returns {{ text: string | null, hint: string, parse: (text: string) => Uint8Array }}
 */
export function editable(bytes) {
  const text = toText(bytes);
  // A text area turns every line ending into LF.
  const lines = text?.split(/\r\n?|\n/) ?? [];
  const ending = ['\n', '\r\n'].find((ending) => lines.join(ending) === text);
  if (bytes.length * (ending ? 1 : 3) > CHARACTERS_MAX) {
    const hint = 'The value is loaded, but too large to edit here. To change it, load a file.';
    return { text: null, hint, parse: () => bytes };
  }
  if (text === null || !ending) {
    const reason = text === null ? 'is binary' : 'has mixed line endings';
    const hint = `This value ${reason}, so it is edited in hexadecimal.`;
    return { text: chunks(bytes, 16).map(toHex).join('\n'), hint, parse: fromHex };
  }
  const compact = /^([{[].*[}\]])(\r?\n)?$/.exec(text);
  const indented = compact && compactJson(compact[1]) === compact[1] && indentJson(compact[1]);
  if (indented && indented.length <= CHARACTERS_MAX) {
    return {
      text: indented,
      hint: 'The JSON is indented for editing, and saved on one line again.',
      parse: (edited) => new TextEncoder()
        .encode(isJson(edited) ? compactJson(edited) + (compact[2] ?? '') : edited),
    };
  }
  const mark = text.startsWith('\ufeff') ? '\ufeff' : '';
  return {
    text: lines.join('\n').slice(mark.length),
    hint: (ending === '\n' ? '' : 'Lines end with CRLF. ')
      + (mark && 'The byte order mark is kept.'),
    parse: (edited) => new TextEncoder().encode(mark + edited.replaceAll('\n', ending)),
  };
}

/** Whether an edit has broken a JSON object or array. @param {Uint8Array[]} values */
export function breaksJson(...values) {
  const [before, after] = values.map((bytes) => (toText(bytes) ?? '').replace(/^\ufeff/, ''));
  return /^\s*[{[]/.test(before) && isJson(before) && !isJson(after);
}
