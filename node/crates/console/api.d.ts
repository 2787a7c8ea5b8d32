// The API between the console's pages and the member that serves them. Both come from one binary,
// so it may change in any release.
//
// A call is `POST api/NAME` with `Content-Type: application/json`, and after a login with
// `Authorization: Bearer TOKEN`. Any status but 200 has a `Failure` as its body. Reads come from
// the member's own state, so they work without a quorum.
//
// Each response names its console in the header `revd-console`. A request with that header fails
// with `misdirected` at any other console, without an effect.

/**
 * A key or a part of one, as it is shown and typed: `\\` is a backslash, and `\xNN` is a byte that
 * is invalid in UTF-8 or belongs to an invisible character. Parts can be concatenated.
 */
export type Key = string;
/** Decimal, because it can exceed 2^53. */
export type Revision = string;
/** A member or lease, in hexadecimal. */
export type Id = string;
export type Base64 = string;
type Empty = Record<string, never>;

export interface Failure {
  /** `uncertain` means that a write may have been applied. */
  kind: 'invalid' | 'login' | 'denied' | 'not-found' | 'conflict' | 'compacted' | 'busy'
    | 'misdirected' | 'unavailable' | 'uncertain' | 'failed';
  message: string;
}

export interface Session {
  member: string;
  version: string;
  /** `null` if the store has no users. */
  user: string | null;
  isAdmin: boolean;
  allowsWrites: boolean;
  hasLeader: boolean;
  /** Up to 20 prefixes that the user may read; empty if the user may read everything. */
  prefixes: Key[];
}

export interface Version {
  revision: Revision;
  createRevision: Revision;
  /** 0 for a deletion. */
  version: number;
  /** The size of the value. */
  bytes: number;
  lease: Id | null;
  /** The kind of a Kubernetes object, or `Encrypted`. */
  kind: string | null;
}

/** `name` follows the requested prefix. A subtree with a single key is listed as that key. */
export type Entry = { name: Key; keys: number } | ({ name: Key } & Version);

/**
 * A response is limited in size and time, so it can be short or empty although more follows.
 * Pass `next` as `from` to continue.
 */
interface Paged<Cursor> {
  next: Cursor | null;
}

export interface Member {
  id: Id;
  name: string;
  role: 'leader' | 'follower' | 'learner' | 'read replica';
  state: 'up' | 'unreachable' | 'not-started';
  /** Whether it serves this console. */
  isLocal: boolean;
  /** The committed Raft entries that it has not applied. */
  lag: number | null;
  version: string | null;
  bytes: number | null;
  clientUrls: string[];
  peerUrls: string[];
}

export interface Cluster {
  /** One sentence. */
  health: string;
  result: 'passed' | 'skipped' | 'warning' | 'critical';
  /** Commands in the texts are in backticks. */
  findings: {
    check: string;
    severity: 'warning' | 'critical';
    problem: string;
    evidence: string;
    remedy: string;
  }[];
  skipped: { check: string; member: string | null; reason: string }[];
  members: Member[];
  revision: Revision;
  keys: number;
  bytes: number;
  quota: number | null;
  alarms: { member: Id; alarm: 'NOSPACE' | 'CORRUPT' }[];
  /** `null` if no member that responds has an archive. */
  archive: {
    isFailing: boolean;
    lagSeconds: number;
    gaps: number;
    bytes: number;
    /** The newest restorable span, if it is known. Times are Unix seconds. */
    span: Record<'first' | 'last', { revision: Revision; time: number }> | null;
  } | null;
}

/**
 * This member's last hour, oldest first, in steps of 5 s. Rates are per second. A duration is
 * `null` in a step without requests. Percentiles are upper bounds of buckets, from 1 ms.
 */
export type Charts = { time: number[] } & Record<
  'reads' | 'writes' | 'latencyMs' | 'latencyP99Ms' | 'syncMs' | 'syncP99Ms' | 'bytes' | 'quota',
  (number | null)[]
>;

/** `bytes` counts current data. `name` follows the parent's prefix. Large children are first. */
export interface Usage {
  name: Key;
  /** Whether the name is incomplete. */
  isCut: boolean;
  keys: number;
  bytes: number;
  /** Older versions and deleted keys. */
  historyBytes: number;
  children: Usage[];
}

/** A long key is cut. */
export interface ShortKey {
  key: Key;
  isCut: boolean;
}

/** `preview` is the start of the value, written like a key, or describes a Kubernetes object. */
export type Change = ShortKey & Version & { preview: string };

/** The changes of one revision: their number, the first few, and what all their keys start with. */
export interface RecentRevision {
  revision: Revision;
  count: number;
  deletions: number;
  changes: Change[];
  prefix: ShortKey;
}

export interface Lease {
  mayRevoke: boolean;
  id: Id;
  /** Seconds. */
  ttl: number;
  grantedTtl: number;
  /** `null` if there are too many to list. */
  keyCount: number | null;
  keys: ShortKey[];
}

/** A user, or an address. The counts are those of one second. */
export interface Client {
  user: string;
  address: string;
  calls: number;
  work: number;
  writtenBytes: number;
  readBytes: number;
  leaseGrants: number;
  limited: number;
  watchers: number;
  leases: number;
  connections: number;
  memoryBytes: number;
  busiestPrefix: Key;
}

/** A lock or an election. The first in the queue holds it, and the others wait. */
export type Lock = ShortKey & {
  /** The length of the whole queue. */
  length: number;
  /** Whether the user may delete the holder's key. Its lease may have further keys. */
  mayRevoke: boolean;
  /** `ttl` is unknown without a leader. */
  queue: { lease: Id; ttl: number | null; revision: Revision; preview: string }[];
};

export interface UndoRequest {
  prefix: Key;
  revision: Revision;
  deletesCreated: boolean;
  includesLeased: boolean;
  /** Takes back only the revision after `revision`. Keys that have changed again are conflicts. */
  isOneRevision: boolean;
  isOneKey: boolean;
}

export type UndoAction = 'create' | 'overwrite' | 'replace' | 'delete' | 'conflict' | 'skip-created'
  | 'skip-leased' | 'skip-expired' | 'skip-ephemeral' | 'skip-terminating';

export interface UndoPlan {
  plannedAt: Revision;
  writes: number;
  /** Each with its first few keys. */
  actions: { action: UndoAction; count: number; keys: ShortKey[] }[];
  warnings: string[];
}

export interface Migration {
  phase: 'none' | 'starting' | 'copying' | 'verifying' | 'in-sync' | 'diverged' | 'completed';
  source: string;
  revision: Revision;
  sourceRevision: Revision;
  lagSeconds: number;
  problem: string;
}

/** The request and the response of each call. */
export interface Calls {
  'log-in': [{ name: string; password: string }, { token: string }];
  'log-out': [Empty, Empty];
  /** Fails with `login` if one is needed, and with `unavailable` while the member starts. */
  session: [Empty, Session];

  /** Takes up to 2 s if a member is frozen or there is no leader. */
  cluster: [Empty, Cluster];
  /** Only the steps whose time is above `after`. */
  charts: [{ after?: number }, Charts];
  migration: [Empty, Migration];

  /** One level of the tree. Like the next two calls, it omits keys that the user may not read. */
  list: [
    { prefix: Key; from?: Key; revision?: Revision },
    Paged<Key> & { entries: Entry[]; total: number },
  ];
  /** Keys that contain `text`, ignoring case. This call examined `scanned` of `total`. */
  search: [
    { prefix: Key; text: Key; inValues: boolean; from?: Key },
    Paged<Key> & { entries: Entry[]; scanned: number; total: number },
  ];
  /**
   * Two levels. It reads the whole prefix, and its history if the user may read all of it and the
   * client memory budget allows.
   */
  usage: [{ prefix: Key }, Usage & { hasHistory: boolean }];
  /** Without `isWhole`, only the first 16 KiB of the value. */
  get: [
    { key: Key; revision?: Revision; isWhole?: boolean },
    Version & { value: Base64; isSecret: boolean },
  ];
  count: [{ prefix: Key }, { keys: number; revision: Revision }];

  /** Whether the user may change this key, all keys that start with it, or some of those. */
  access: [{ key: Key }, Record<'writesKey' | 'writesPrefix' | 'writesSome', boolean>];
  /**
   * Kubernetes objects as YAML; `null` for other values. With `before`, both are prepared for a
   * comparison, and an empty value stands for a missing version.
   */
  describe: [
    { key: Key; before?: Base64; after: Base64; showsSecrets: boolean },
    { yaml: [before: string, after: string] | null; isSecret: boolean },
  ];
  /** The revisions that have changed a prefix, newest first. */
  recent: [
    { prefix: Key; from?: Revision },
    Paged<Revision> & { revisions: RecentRevision[]; isCompacted: boolean },
  ];
  /** The size of this member's database, and the revisions that it holds. */
  space: [Empty, { bytes: number; quota: number | null; first: Revision; last: Revision }];
  /** The revisions that can be read. */
  revisions: [Empty, { first: Revision; last: Revision }];
  /** Newest first. With `next: null`, `isCompacted` says that older versions may have existed. */
  versions: [
    { key: Key; from?: Revision },
    Paged<Revision> & { versions: Change[]; isCompacted: boolean },
  ];
  'undo-plan': [UndoRequest, UndoPlan];
  /**
   * The newest changes above `after` whose key contains `text`, oldest first. It does not wait.
   * Without `after`, it returns only `revision`, which is the next call's `after`. `omitted` counts
   * matches that did not fit, and `hasGap` says that some revisions were not examined.
   */
  changes: [
    { prefix: Key; text: Key; after?: Revision },
    { changes: Change[]; revision: Revision; omitted: number; hasGap: boolean },
  ];

  /** Needs a leader, and the permission to read all keys that have a lease. */
  leases: [{ from?: Id }, Paged<Id> & { leases: Lease[]; total: number }];
  /** Searches the keys, like `search`. Two pages can have the same lock. */
  locks: [
    { prefix: Key; from?: Key },
    Paged<Key> & { locks: Lock[]; scanned: number; total: number },
  ];
  /** Takes a second, and needs the role root. `errors` names the members that are missing. */
  clients: [{ byAddress: boolean }, { clients: Client[]; total: number; errors: string[] }];

  /** A relative URL from which the browser can download a snapshot once, within 30 s. */
  snapshot: [Empty, { url: string }];
  /** The same for the keys of a prefix. `isWhole` says that the user may read all of them. */
  export: [{ prefix: Key }, { url: string; keys: number; revision: Revision; isWhole: boolean }];

  // Writes. `expected` is the revision that the key must still have, or "0" if it must not exist.
  /** An existing key keeps its lease. */
  put: [{ key: Key; value: Base64; expected: Revision }, { revision: Revision }];
  delete: [{ key: Key; expected: Revision }, { revision: Revision }];
  /** Fails with `conflict` if a key was created after the revision of `count`. */
  'delete-prefix': [{ prefix: Key; countedAt: Revision }, { keys: number; revision: Revision }];
  /** Leaves alone the keys that have changed after `plannedAt`. `problem` says why it stopped. */
  undo: [
    UndoRequest & { plannedAt: Revision },
    { done: number; problem: string | null },
  ];
  compact: [{ revision: Revision }, Empty];
  'revoke-lease': [{ lease: Id }, Empty];
  'transfer-leadership': [{ member: Id }, Empty];
  'promote-member': [{ member: Id; isReadReplica: boolean }, Empty];
  'remove-member': [{ member: Id }, Empty];
  'disarm-alarm': [{ member: Id; alarm: 'NOSPACE' | 'CORRUPT' }, Empty];
  disconnect: [
    { user?: string; address?: string },
    { connections: number; problem: string | null },
  ];
}
