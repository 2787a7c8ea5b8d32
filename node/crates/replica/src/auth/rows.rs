//! The storage format of users, roles and the other auth state in the database (a B-tree). Each
//! row's key has three integer parts, and each user and role is identified by a number.
//!
//! | key (main, sub, kind) | value |
//! |---|---|
//! | (0, 0, 0) | the state row: protobuf {1: enabled, 2: auth revision, 3: secret, 4: key space revision, 5: uses token keys, 6: token key epoch, repeated 7: token key, optional 8: auth revision of the last disabling} |
//! | (number, auth revision, 1) | protobuf {1: etcd's `authpb.User`, 2: auth revision of the password} |
//! | (number, auth revision, 2) | protobuf: etcd's `authpb.Role` |
//! | (number, auth revision, 3) | empty: the user or role was deleted |
//!
//! A change writes its new rows without overwriting the rows that they replace, then updates the
//! state row, and then deletes the replaced rows. Rows with a later auth revision than the state
//! row's are ignored, so updating the state row commits the change. A change that hits a full disk
//! before that point has no effect, even if the member restarts before it is retried.
//!
//! A row holds a whole user or role, so rewriting it for each added role or permission would take
//! quadratic time. Long rows (users with many roles, or roles with many permissions) are therefore
//! written only when the database is about to be checkpointed or exported ([`Auth::save`]). Until
//! then the Raft log has their changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message;
use prost::encoding::encoded_len_varint;
use revd_api::authpb;
use revd_btree::{Key, SpaceEstimate, Table};
use revd_mvcc::Store;
use revd_mvcc::store::Fatal;

use super::change::{Change, Refused};
use super::{Auth, KeyChange, Map, PasswordHash, Role, Secret, Set, TokenKey, TokenKeys, User};
use crate::planted::{Bug, planted};

/// The table of users and roles.
pub const AUTH: Table = Table(11);

const STATE_ROW: Key = Key { main: 0, sub: 0, kind: 0 };
const USER: u8 = 1;
const ROLE: u8 = 2;
const DELETED: u8 = 3;

/// The maximum row size. The tree supports longer rows, but each change rewrites the whole row.
const ROW_BYTES_MAX: usize = 8 << 20;

/// Longer rows are deferred until [`Auth::save`].
const WRITE_THROUGH_BYTES_MAX: usize = 1 << 10;

/// The maximum total size of deferred rows. Beyond it, rows are written immediately.
const UNSAVED_BYTES_MAX: usize = ROW_BYTES_MAX;

/// The deferred rows, whose copies in the tree are out of date.
#[derive(Clone, Debug, Default)]
pub(super) struct Unsaved {
    /// Keyed by user or role number; the value includes the row's length.
    rows: Map<u64, (ChangedRow, usize)>,
    bytes: usize,
}

impl Unsaved {
    fn remove(&mut self, number: u64) {
        self.bytes -= self.rows.get(&number).map_or(0, |(_, len)| *len);
        self.rows.remove_mut(&number);
    }

    /// Defers a long row, provided that the disk has space for it and all other deferred rows.
    /// Returns whether it was deferred.
    fn defer(
        &mut self,
        store: &mut Store,
        touched: &ChangedRow,
        number: u64,
        len: usize,
    ) -> Result<bool, Fatal> {
        let (bytes, records) = (self.bytes + len, self.rows.size() as u64 + 1);
        let can_wait = len > WRITE_THROUGH_BYTES_MAX
            && bytes <= UNSAVED_BYTES_MAX
            && store.has_space(SpaceEstimate { records, bytes: bytes as u64, long: records })?;
        if can_wait {
            self.rows.insert_mut(number, (touched.clone(), len));
            self.bytes = bytes;
        }
        Ok(can_wait)
    }
}

/// The encoded length of a length-delimited field whose number is below 16.
fn field_len(len: usize) -> usize {
    1 + encoded_len_varint(len as u64) + len
}

/// The bytes that a role adds to an encoded `authpb.User`.
pub(super) fn role_name_len(role: &str) -> usize {
    field_len(role.len())
}

/// A user or role that a change has modified.
#[derive(Clone, Debug)]
pub(super) enum ChangedRow {
    User(Arc<str>),
    Role(Arc<str>),
    /// The user or role with this number was removed.
    Deleted(u64),
}

#[derive(Clone, PartialEq, Message)]
struct StateRow {
    #[prost(bool, tag = "1")]
    is_enabled: bool,
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(bytes = "vec", tag = "3")]
    secret: Vec<u8>,
    #[prost(int64, tag = "4")]
    since: i64,
    #[prost(bool, tag = "5")]
    uses_token_keys: bool,
    #[prost(uint64, tag = "6")]
    token_key_epoch: u64,
    #[prost(message, repeated, tag = "7")]
    token_keys: Vec<KeyRow>,
    /// 0.1.5 ignores and drops it. Backups and imports omit it, so that both releases compute the
    /// same fingerprint of a new member. No other hash covers this row.
    #[prost(uint64, optional, tag = "8")]
    disabled_at: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
struct KeyRow {
    #[prost(bytes = "vec", tag = "1")]
    public: Vec<u8>,
    #[prost(uint64, tag = "2")]
    member: u64,
    #[prost(uint64, tag = "3")]
    created_unix_ms: u64,
    #[prost(uint64, tag = "4")]
    lifetime_ms: u64,
}

impl StateRow {
    /// The state row for a new cluster, which must not accept another cluster's tokens.
    fn without_keys(is_enabled: bool, revision: u64) -> Self {
        Self { is_enabled, revision, secret: Secret::default().0.to_vec(), ..Self::default() }
    }

    fn read_token_keys(&self) -> Option<TokenKeys> {
        let keys = self.token_keys.iter().map(|key| {
            let public = key.public[..].try_into().ok()?;
            Some(TokenKey::new(public, key.member, key.created_unix_ms, key.lifetime_ms))
        });
        let keys = keys.collect::<Option<_>>()?;
        Some(TokenKeys { is_in_use: self.uses_token_keys, epoch: self.token_key_epoch, keys })
    }
}

impl From<&TokenKey> for KeyRow {
    fn from(&TokenKey { public, member, created_unix_ms, lifetime_ms }: &TokenKey) -> Self {
        Self { public: public.to_vec(), member, created_unix_ms, lifetime_ms }
    }
}

#[derive(Clone, PartialEq, Message)]
struct UserRow {
    #[prost(message, optional, tag = "1")]
    user: Option<authpb::User>,
    #[prost(uint64, tag = "2")]
    password_since: u64,
}

/// Imported users and roles, in etcd's storage format.
#[derive(Clone, Debug, Default)]
pub struct Accounts {
    /// Whether authentication is enabled.
    pub is_enabled: bool,
    /// The auth revision.
    pub revision: u64,
    /// The users, with their password hashes.
    pub users: Vec<authpb::User>,
    /// The roles.
    pub roles: Vec<authpb::Role>,
}

impl Accounts {
    /// The rows for a new tree. They contain no token secret; see [`Auth::has_secret`].
    pub(crate) fn into_rows(self) -> impl Iterator<Item = (Key, Vec<u8>)> {
        let Self { is_enabled, revision, users, roles } = self;
        // Each user and role needs a unique number that does not exceed the auth revision.
        let revision = revision.max(1 + (users.len() + roles.len()) as u64);
        let state = StateRow::without_keys(is_enabled, revision);
        let users = users.into_iter().map(move |user| {
            let row = UserRow { user: Some(user), password_since: revision };
            (USER, row.encode_to_vec())
        });
        let rows = users.chain(roles.into_iter().map(|role| (ROLE, role.encode_to_vec())));
        let rows = (2..)
            .zip(rows)
            .map(move |(number, (kind, value))| (Key { main: number, sub: revision, kind }, value));
        std::iter::once((STATE_ROW, state.encode_to_vec())).chain(rows)
    }
}

/// Strips the token secret and the token keys from a row, for a backup.
pub(crate) fn without_secret(key: Key, value: &[u8]) -> Vec<u8> {
    match StateRow::decode(value) {
        Ok(row) if key == STATE_ROW => {
            StateRow::without_keys(row.is_enabled, row.revision).encode_to_vec()
        }
        _ => value.to_vec(),
    }
}

struct Row {
    number: u64,
    kind: u8,
    value: Vec<u8>,
}

impl User {
    /// The user in etcd's storage format, including the password hash.
    pub(crate) fn message(&self, name: &str) -> authpb::User {
        authpb::User {
            name: name.as_bytes().to_vec().into(),
            password: self.hash.0.as_bytes().to_vec().into(),
            roles: self.roles().map(str::to_owned).collect(),
            options: Some(authpb::UserAddOptions { no_password: self.no_password }),
        }
    }
}

impl Role {
    /// The role in etcd's storage format.
    pub(crate) fn message(&self, name: &str) -> authpb::Role {
        let key_permission = self.permissions.iter().cloned().collect();
        authpb::Role { name: name.as_bytes().to_vec().into(), key_permission }
    }
}

impl Auth {
    /// Loads the auth state from a store.
    ///
    /// # Errors
    /// A storage error, or a row that cannot be decoded.
    pub fn load(store: &Store) -> Result<Self, Fatal> {
        let mut rows = Vec::new();
        store.scan_rows(AUTH, Key::MIN, &mut |key, value| {
            rows.push((key, value.to_vec()));
            true
        })?;
        Self::from_rows(rows)
    }

    /// Builds the state from all rows of the table, which must be sorted by key.
    pub(crate) fn from_rows(rows: Vec<(Key, Vec<u8>)>) -> Result<Self, Fatal> {
        let unreadable = |what: &str| Fatal::corrupt_row(format!("cannot decode {what}"));
        let mut rows = rows.into_iter().peekable();
        let Some((_, state)) = rows.next_if(|(key, _)| *key == STATE_ROW) else {
            return Ok(Self::default());
        };
        let state = StateRow::decode(&state[..]).map_err(|_| unreadable("the auth state"))?;
        let token_keys = state.read_token_keys().ok_or_else(|| unreadable("a token key"))?;
        let secret = state.secret.try_into().map_err(|_| unreadable("the token secret"))?;
        // The rows are sorted by number and revision, so the last row for each number wins.
        let valid = rows.filter(|(key, _)| key.sub <= state.revision);
        let newest: BTreeMap<_, _> =
            valid.map(|(key, value)| (key.main, (key.kind, value))).collect();
        let mut auth = Self {
            is_enabled: state.is_enabled,
            revision: state.revision,
            // Without a record, any change may have been that one.
            disabled_at: state.disabled_at.unwrap_or(state.revision),
            secret: Secret(secret),
            token_keys,
            since: state.since,
            ..Self::default()
        };
        for (number, (kind, value)) in newest {
            auth.read(number, kind, &value)
                .ok_or_else(|| unreadable(&format!("the user or role {number}")))?;
        }
        Ok(auth)
    }

    fn read(&mut self, number: u64, kind: u8, value: &[u8]) -> Option<()> {
        match kind {
            USER => {
                let UserRow { user, password_since } = UserRow::decode(value).ok()?;
                let authpb::User { name, password, roles, options } = user?;
                let name: Arc<str> = std::str::from_utf8(&name).ok()?.into();
                let roles: Set<Arc<str>> = roles.into_iter().map(Arc::from).collect();
                for role in &roles {
                    self.holders.insert_mut((Arc::clone(role), Arc::clone(&name)));
                }
                let user = User {
                    number,
                    hash: PasswordHash(String::from_utf8(password.into()).ok()?),
                    no_password: options.is_some_and(|options| options.no_password),
                    password_since,
                    roles_encoded_len: roles.iter().map(|role| role_name_len(role)).sum(),
                    roles,
                };
                self.users.insert_mut(name, user);
            }
            ROLE => {
                let authpb::Role { name, key_permission } = authpb::Role::decode(value).ok()?;
                let name: Arc<str> = std::str::from_utf8(&name).ok()?.into();
                for permission in &key_permission {
                    self.role_index.add(&name, &permission.key, &permission.range_end);
                }
                self.roles.insert_mut(name, Role { number, permissions: key_permission.into() });
            }
            DELETED => {}
            _ => return None,
        }
        Some(())
    }

    /// Writes a change to the store and returns the new state. Has no effect if the store is out of
    /// space.
    ///
    /// # Errors
    /// A storage error.
    pub(crate) fn apply(
        &self,
        store: &mut Store,
        change: &Change,
    ) -> Result<Result<Self, Refused>, Fatal> {
        let (mut next, touched) = match self.changed(change) {
            Ok(changed) => changed,
            Err(error) => return Ok(Err(error)),
        };
        let sizes: Vec<_> = touched.iter().map(|touched| next.number_and_len(touched)).collect();
        if sizes.iter().any(|(_, len)| *len > ROW_BYTES_MAX) {
            return Ok(Err(Refused::TooLarge));
        }
        let mut rows = Vec::new();
        for (touched, (number, len)) in touched.iter().zip(sizes) {
            next.unsaved.remove(number);
            if !next.unsaved.defer(store, touched, number, len)? {
                rows.push(next.row(touched));
            }
        }
        next.since = store.revision().0;
        if planted(Bug::AuthRevisionBeforeRows) {
            next.write(store, &[])?;
        }
        next.write(store, &rows)?;
        Ok(Ok(next))
    }

    /// Like [`Auth::apply`], for a change to the token keys.
    pub(crate) fn apply_key_change(
        &self,
        store: &mut Store,
        change: &KeyChange,
    ) -> Result<Self, Fatal> {
        let next = self.after_key_change(change);
        next.write(store, &[])?;
        Ok(next)
    }

    /// Revokes all tokens, and returns to a shared secret, which the next login creates.
    pub(crate) fn abandon_token_keys(&self, store: &mut Store) -> Result<Self, Fatal> {
        let mut next = Self { secret: Secret::default(), ..self.clone() };
        next.token_keys.revoke_all();
        next.token_keys.is_in_use = false;
        next.write(store, &[])?;
        Ok(next)
    }

    /// Writes the deferred rows. Must be called before each checkpoint and export of the store.
    ///
    /// # Errors
    /// A storage error. If the store is out of space, the rows stay deferred.
    pub(crate) fn save(this: &mut Arc<Self>, store: &mut Store) -> Result<(), Fatal> {
        if !this.unsaved.rows.is_empty() {
            let rows = this.unsaved.rows.values().map(|(touched, _)| this.row(touched));
            this.write(store, &rows.collect::<Vec<_>>())?;
            Arc::make_mut(this).unsaved = Unsaved::default();
        }
        Ok(())
    }

    /// Computes a row's number and length without encoding its roles or permissions.
    fn number_and_len(&self, touched: &ChangedRow) -> (u64, usize) {
        match touched {
            ChangedRow::Deleted(number) => (*number, 0),
            ChangedRow::User(name) => {
                let user = &self.users[name];
                let bare = User { roles: Set::default(), ..user.clone() }.message(name);
                let rest = UserRow { user: None, password_since: user.password_since };
                let message = field_len(bare.encoded_len() + user.roles_encoded_len);
                (user.number, message + rest.encoded_len())
            }
            ChangedRow::Role(name) => {
                let role = &self.roles[name];
                (role.number, field_len(name.len()) + role.permissions.encoded_len())
            }
        }
    }

    fn row(&self, touched: &ChangedRow) -> Row {
        let row = match touched {
            ChangedRow::Deleted(number) => {
                Row { number: *number, kind: DELETED, value: Vec::new() }
            }
            ChangedRow::User(name) => {
                let user = &self.users[name];
                let password_since = user.password_since;
                let row = UserRow { user: Some(user.message(name)), password_since };
                Row { number: user.number, kind: USER, value: row.encode_to_vec() }
            }
            ChangedRow::Role(name) => {
                let role = &self.roles[name];
                let value = role.message(name).encode_to_vec();
                Row { number: role.number, kind: ROLE, value }
            }
        };
        debug_assert_eq!(self.number_and_len(touched), (row.number, row.value.len()));
        row
    }

    fn write(&self, store: &mut Store, rows: &[Row]) -> Result<(), Fatal> {
        for Row { number, kind, value } in rows {
            let key = Key { main: *number, sub: self.revision, kind: *kind };
            store.put_row(AUTH, key, value)?;
        }
        let state = StateRow {
            is_enabled: self.is_enabled,
            revision: self.revision,
            secret: self.secret.0.to_vec(),
            since: self.since,
            uses_token_keys: self.token_keys.is_in_use,
            token_key_epoch: self.token_keys.epoch,
            token_keys: self.token_keys.iter().map(KeyRow::from).collect(),
            disabled_at: Some(self.disabled_at),
        };
        store.put_row(AUTH, STATE_ROW, &state.encode_to_vec())?;
        for row in rows {
            let mut old = Vec::new();
            store.scan_rows(AUTH, Key { main: row.number, sub: 0, kind: 0 }, &mut |key, _| {
                let is_old =
                    key.main == row.number && (key.sub < self.revision || key.kind == DELETED);
                old.extend(is_old.then_some(key));
                key.main == row.number
            })?;
            for key in old {
                store.delete_row(AUTH, key)?;
            }
        }
        Ok(())
    }
}
