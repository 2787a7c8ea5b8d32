use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Waker};

use tokio::task::JoinSet;

use super::*;

const LONG: &str = "abcdefghabcdefghabcdefghabcdefghabcdefghabcdefghabcdefghabcdefghabcdefgh";

/// Passwords and their hashes, generated with Go's `golang.org/x/crypto/bcrypt`.
const FROM_GO: [(&str, &str); 6] = [
    ("", "$2a$04$f3PhQDKQJWsKP1R5rScREulaPLnG3oDN0NDzrj.7dy41N9T9SRUIy"),
    ("x", "$2a$04$Xja5qag6cAVOGNV0aTCKkey9M7h0E4RZqw7/0TJukyTk8.Mqg.4cW"),
    (LONG.split_at(71).0, "$2a$04$sHTITCOHn8HRJdMm0.GxGOA60ZdQ0HgTKEBJJsB3AzxTdoRjX0bXm"),
    (LONG, "$2a$04$rpX9tOPb7UMk4uLr2upDre0YEz6H2xWMs33j8.UosXVsSEg4k5l0W"),
    ("a\0b", "$2a$04$tJFDn./FuRNnx3icr7kR3uxTaGf8MCKQA453zjlXU.FeT0wjugzYW"),
    ("пароль 密码 🔑", "$2a$04$.WpTIgMVbWzZ0B7Wk.zRJeDGaac4uDXdKGi4JDFQjp2RUqQggFxcK"),
];

/// Allows one check at a time, with no queue.
fn strict() -> Passwords {
    Passwords::with_pool(4, Pool::new(1, 0))
}

impl Passwords {
    fn checks(&self) -> usize {
        self.pool.started.load(Relaxed)
    }
}

#[tokio::test]
async fn hashes_from_go_match_only_their_own_password() {
    let passwords = strict();
    for (row, (password, hash)) in FROM_GO.into_iter().enumerate() {
        for version in ["$2a$", "$2b$", "$2y$"] {
            let hash = hash.replace("$2a$", version);
            assert_eq!(
                passwords.check(1, "u", password.as_bytes(), &hash).await,
                Ok(true),
                "{hash}"
            );
        }
        for (other, (wrong, _)) in FROM_GO.into_iter().enumerate().filter(|(at, _)| *at != row) {
            let is_correct = passwords.check(1, "u", wrong.as_bytes(), hash).await;
            assert_eq!(is_correct, Ok(false), "password {other} against hash {row}");
        }
    }
}

#[tokio::test]
async fn the_first_72_bytes_decide_and_zero_bytes_count() {
    let passwords = strict();
    let longer = format!("{LONG}!");
    let (_, of_long) = FROM_GO[3];
    assert_eq!(passwords.check(1, "u", longer.as_bytes(), of_long).await, Ok(true));
    let (_, of_zero_inside) = FROM_GO[4];
    assert_eq!(passwords.check(1, "u", b"a", of_zero_inside).await, Ok(false));
    assert_eq!(passwords.check(1, "u", b"a\0c", of_zero_inside).await, Ok(false));
}

#[tokio::test]
async fn new_passwords_are_limited_to_72_bytes_and_hashed_in_etcds_format() {
    let passwords = strict();
    for password in ["", "a\0b", LONG] {
        let hash = passwords.hash(1, password.as_bytes()).await.unwrap();
        assert!(hash.starts_with("$2a$04$") && hash.len() == 60, "{hash}");
        assert_eq!(passwords.check(1, "u", password.as_bytes(), &hash).await, Ok(true));
    }
    let error = passwords.hash(1, format!("{LONG}!").as_bytes()).await.unwrap_err();
    assert_eq!(error.to_string(), "bcrypt: password length exceeds 72 bytes");
}

#[test]
fn costs_outside_4_to_31_default_to_10() {
    for (given, taken) in [(0, 10), (3, 10), (4, 4), (10, 10), (31, 31), (32, 10), (u32::MAX, 10)] {
        let passwords = Passwords::new(given);
        assert_eq!(passwords.cost, taken, "{given}");
        let dummy_hash: HashParts = passwords.dummy_hash.parse().unwrap();
        assert_eq!(dummy_hash.get_cost(), taken, "{given}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_logins_share_one_check() {
    let passwords = Arc::new(strict());
    let (password, hash) = FROM_GO[5];
    let mut logins = JoinSet::new();
    for _ in 0..100 {
        let passwords = Arc::clone(&passwords);
        logins.spawn(async move { passwords.check(1, "u", password.as_bytes(), hash).await });
    }
    assert_eq!(logins.join_all().await, vec![Ok(true); 100]);
    assert_eq!(passwords.checks(), 1);
    assert_eq!(passwords.check(1, "u", password.as_bytes(), hash).await, Ok(true));
    assert_eq!(passwords.checks(), 1, "a correct password is cached");
}

#[tokio::test]
async fn only_correct_passwords_are_cached_and_only_for_their_hash() {
    let passwords = strict();
    let [(password, hash), (_, other_hash), ..] = FROM_GO;
    for checks in 1..4 {
        assert_eq!(passwords.check(1, "u", b"wrong", hash).await, Ok(false));
        assert_eq!(passwords.checks(), checks);
    }
    assert_eq!(passwords.check(1, "u", password.as_bytes(), hash).await, Ok(true));
    assert_eq!(passwords.check(1, "u", password.as_bytes(), other_hash).await, Ok(false));
    assert_eq!(passwords.checks(), 5);
}

#[tokio::test]
async fn a_shared_check_survives_cancellation_of_its_first_caller() {
    let passwords = Passwords::with_pool(4, Pool::new(1, 1));
    let (password, hash) = FROM_GO[1];
    let mut context = Context::from_waker(Waker::noop());
    let mut first = Box::pin(passwords.check(1, "u", password.as_bytes(), hash));
    assert!(first.as_mut().poll(&mut context).is_pending());
    let mut second = Box::pin(passwords.check(1, "u", password.as_bytes(), hash));
    assert!(second.as_mut().poll(&mut context).is_pending());
    drop(first);
    assert_eq!(second.await, Ok(true));
}

#[tokio::test]
async fn unknown_users_and_users_without_a_password_cost_a_check_too() {
    let passwords = strict();
    assert_eq!(passwords.check_unknown_user(1, "u", b"secret").await, Ok(()));
    assert_eq!(passwords.checks(), 1);
    for hash in ["", "$2a$04$short", "not a hash", &"é".repeat(30)] {
        assert_eq!(passwords.check(1, "u", b"", hash).await, Ok(false), "{hash}");
    }
    assert_eq!(passwords.checks(), 5);
}

#[tokio::test]
async fn a_full_queue_rejects_known_and_unknown_users_alike() {
    let passwords = Passwords::with_pool(4, Pool::new(0, 0));
    assert_eq!(passwords.check(1, "u", b"secret", FROM_GO[0].1).await, Err(Busy));
    assert_eq!(passwords.check_unknown_user(1, "u", b"secret").await, Err(Busy));
    assert!(matches!(passwords.hash(1, b"secret").await, Err(HashError::Busy(Busy))));
}

#[tokio::test]
async fn a_login_passes_a_full_queue_of_wrong_passwords_from_another_connection() {
    let passwords = Passwords::with_pool(4, Pool::new(1, 8));
    let (password, hash) = FROM_GO[1];
    let mut context = Context::from_waker(Waker::noop());
    let (release, held) = std::sync::mpsc::channel::<()>();
    let mut running = Box::pin(passwords.pool.run(passwords.requester(1, ""), move || held.recv()));
    assert!(running.as_mut().poll(&mut context).is_pending());
    let guesses = [0, 1, 2, 3, 4, 5, 6, 7].map(|byte| [byte]);
    let mut flood = guesses.each_ref().map(|guess| Box::pin(passwords.check(1, "u", guess, hash)));
    assert!(flood.iter_mut().all(|check| check.as_mut().poll(&mut context).is_pending()));
    let mut login = Box::pin(passwords.check(2, "u", password.as_bytes(), hash));
    assert!(login.as_mut().poll(&mut context).is_pending());
    drop(release);
    let [first, .., last] = flood;
    assert_eq!(last.await, Err(Busy), "the flood has lost its newest check");
    assert_eq!(tokio::join!(first, login), (Ok(false), Ok(true)));
}
