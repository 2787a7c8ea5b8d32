//! `/debug/pprof`: a profile of where the process spends its time, as `go tool pprof` reads it.
//!
//! While a profile is taken, the system interrupts whatever runs a hundred times in each second of
//! processor time, and notes the stack. One profile is taken at a time, on a thread of its own.
//! Until the first one, none of this exists in the process.

mod encoding;

use std::sync::atomic::{AtomicBool, Ordering::AcqRel, Ordering::Release};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::HeaderValue;
use http::{Method, StatusCode, Uri};
use pprof::ProfilerGuardBuilder;
use revd_member::questions::reply::{self, Reply};
use tokio::sync::oneshot;

const PATH: &str = "/debug/pprof";

/// How long a profile takes if the request does not say, and at most.
const SECONDS: u64 = 30;
const SECONDS_MAX: u64 = 300;

/// Samples in a second of processor time.
const FREQUENCY: i32 = 100;

/// How often the profile looks whether somebody still waits for it.
const LOOK: Duration = Duration::from_millis(50);

const INDEX: &str = "<!DOCTYPE html>
<title>/debug/pprof/</title>
<p>Profiles of this process:
<ul>
<li><a href=\"profile?seconds=30\">profile</a>: where it spends processor time, for \
<code>go tool pprof</code>; <code>seconds</code> says for how long to look, at most 300
<li><a href=\"cmdline\">cmdline</a>: its command line
</ul>
";

/// Set while a profile is taken. There is one profiler in a process, however many servers.
static IS_BUSY: AtomicBool = AtomicBool::new(false);

/// Whether a path is one of these.
pub(super) fn has(path: &str) -> bool {
    path.strip_prefix(PATH).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Responds to a request below `/debug/pprof`, for a process with an HTTP server of its own.
pub fn serve(method: Method, uri: Uri) -> BoxFuture<'static, Reply> {
    Box::pin(async move { answer(&method, uri.path(), uri.query()).await })
}

/// Answers a request to a path that [`has`] accepts.
pub(super) async fn answer(method: &Method, path: &str, query: Option<&str>) -> Reply {
    if method != Method::GET {
        return reply::only_get();
    }
    match path.strip_prefix(PATH).unwrap_or(path).trim_matches('/') {
        "" => reply::with_type(HeaderValue::from_static("text/html; charset=utf-8"), INDEX),
        "cmdline" => reply::unguessed(Bytes::from(super::vars::command_line().join("\0"))),
        "profile" => profile(query.unwrap_or_default()).await,
        other => {
            let text =
                format!("there is no profile {other:?} here, only \"profile\" and \"cmdline\"");
            reply::failure(StatusCode::NOT_FOUND, &text)
        }
    }
}

async fn profile(query: &str) -> Reply {
    let length = match length(query) {
        Ok(length) => length,
        Err(why) => return reply::failure(StatusCode::BAD_REQUEST, &why),
    };
    if IS_BUSY.swap(true, AcqRel) {
        let text = "a profile is being taken already; there can be one at a time";
        return reply::failure(StatusCode::CONFLICT, text);
    }
    let (sender, taken) = oneshot::channel();
    let thread = std::thread::Builder::new().name("revd-profile".into()).spawn(move || {
        let taken = take(length, || sender.is_closed());
        IS_BUSY.store(false, Release);
        // Sending fails if the client has gone.
        let _ = sender.send(taken);
    });
    if thread.is_err() {
        IS_BUSY.store(false, Release);
    }
    match taken.await {
        Ok(Ok(profile)) => {
            reply::with_type(HeaderValue::from_static("application/octet-stream"), profile)
        }
        Ok(Err(why)) => {
            let text = format!("cannot take a profile: {why}");
            reply::failure(StatusCode::INTERNAL_SERVER_ERROR, &text)
        }
        Err(_) => {
            let text = "cannot take a profile: the system refuses a thread, or it has panicked";
            reply::failure(StatusCode::INTERNAL_SERVER_ERROR, text)
        }
    }
}

/// Takes a profile of the whole process. Ends early if nobody waits for it any more.
fn take(length: Duration, is_given_up: impl Fn() -> bool) -> Result<Vec<u8>, pprof::Error> {
    let profiler = ProfilerGuardBuilder::default().frequency(FREQUENCY).build()?;
    let begun = Instant::now();
    while !is_given_up()
        && let Some(rest) = length.checked_sub(begun.elapsed())
    {
        std::thread::sleep(rest.min(LOOK));
    }
    Ok(encoding::encode(&profiler.report().build()?))
}

/// For how long to look. As in Go, 0 stands for the default.
fn length(query: &str) -> Result<Duration, String> {
    let given = query.split('&').find_map(|field| field.strip_prefix("seconds="));
    let seconds = match given {
        None => SECONDS,
        Some(text) => text.parse().map_err(|_| {
            format!("seconds={text}: this must be a number from 1 to {SECONDS_MAX}, such as 30")
        })?,
    };
    match seconds {
        0 => Ok(Duration::from_secs(SECONDS)),
        1..=SECONDS_MAX => Ok(Duration::from_secs(seconds)),
        _ => Err(format!("seconds={seconds}: a profile takes at most {SECONDS_MAX} s")),
    }
}

#[cfg(test)]
mod tests {
    use super::super::endpoints::tests::content;
    use super::*;
    use http_body_util::BodyExt;
    use prost::Message;
    use std::sync::Arc;

    async fn get(path: &str, query: &str) -> (u16, String) {
        assert!(has(path), "{path}");
        let reply = answer(&Method::GET, path, Some(query)).await;
        (reply.status().as_u16(), content(reply).await)
    }

    /// Uses the processor until it is told to stop.
    #[inline(never)]
    fn spin_for_the_profile(is_over: &AtomicBool) {
        let mut number = 1_u64;
        while !is_over.load(std::sync::atomic::Ordering::Relaxed) {
            number = std::hint::black_box(number.wrapping_mul(3));
        }
    }

    #[tokio::test]
    async fn a_profile_names_what_runs_and_there_is_one_at_a_time() {
        let is_over = Arc::new(AtomicBool::new(false));
        let told = Arc::clone(&is_over);
        let busy = std::thread::spawn(move || spin_for_the_profile(&told));
        let ask = || get("/debug/pprof/profile", "seconds=1");
        let (one, other) =
            tokio::join!(answer(&Method::GET, "/debug/pprof/profile", Some("seconds=1")), ask());
        is_over.store(true, Release);
        busy.join().unwrap();
        assert!(other.0 == 409 && other.1.contains("one at a time"), "{other:?}");
        assert_eq!(one.status(), 200);
        let bytes = one.into_body().collect().await.unwrap().to_bytes();
        let profile = encoding::Profile::decode(bytes).unwrap();
        let names = &profile.string_table;
        let place = names.iter().position(|name| name.contains("spin_for_the_profile"));
        let place = place.unwrap_or_else(|| panic!("{names:#?}")) as i64;
        let function = profile.function.iter().find(|function| function.name == place).unwrap();
        let is_of_it = |line: &encoding::Line| line.function_id == function.id;
        let locations = profile.location.iter().filter(|place| place.line.iter().any(is_of_it));
        let locations: Vec<u64> = locations.map(|location| location.id).collect();
        let has_it = |id: &u64| locations.contains(id);
        let samples = profile.sample.iter().filter(|s| s.location_id.iter().any(has_it));
        assert!(samples.map(|sample| sample.value[0]).sum::<i64>() > 0);
    }

    #[tokio::test]
    async fn what_there_is_is_shown_and_the_rest_refused() {
        assert!(!has("/debug/pprofs") && !has("/debug/vars"));
        for path in ["/debug/pprof", "/debug/pprof/"] {
            let (status, page) = get(path, "").await;
            assert!(status == 200 && page.contains("profile?seconds=30"), "{page}");
        }
        let (status, line) = get("/debug/pprof/cmdline", "").await;
        assert!(status == 200 && !line.is_empty() && !line.ends_with('\0'), "{line:?}");
        assert_eq!(get("/debug/pprof/heap", "").await.0, 404);
        for (query, part) in [
            ("seconds=abc", "seconds=abc: this must be a number from 1 to 300"),
            ("debug=1&seconds=301", "at most 300 s"),
        ] {
            let (status, text) = get("/debug/pprof/profile", query).await;
            assert!(status == 400 && text.contains(part), "{status} {text}");
        }
        assert_eq!(length("seconds=0"), Ok(Duration::from_secs(30)));
    }
}
