// Numbers, sizes and times as text.

/** @param {number | string} value An integer of any size. */
export const number = (value) => String(value).replace(/\B(?=(\d{3})+$)/g, ',');

/** @param {number} value */
export function rounded(value) {
  return value >= 100 ? number(Math.round(value)) : String(+value.toFixed(value < 1 ? 2 : 1));
}

/** @param {number} count @param {string} noun */
export const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? '' : 's'}`;

/** @param {number} bytes */
export function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${rounded(bytes / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 120) return `${rounded(Math.max(0, seconds))} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  const hours = Math.floor(seconds / 3600);
  return hours < 48 ? `${hours} h` : counted(Math.floor(hours / 24), 'day');
}

/** The local time of day. @param {number} unixSeconds */
export const clock = (unixSeconds) => new Date(unixSeconds * 1000).toTimeString().slice(0, 8);

/** Keeps both ends, because keys often differ only in one. @param {string} text */
export function shortened(text, length = 120) {
  if (text.length <= length) return text;
  return `${text.slice(0, length / 2)}…${text.slice(-length / 2)}`;
}

/** @param {string} text */
export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);
