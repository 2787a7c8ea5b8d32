//! CPU profiling at `/debug/pprof`, in the format that `go tool pprof` reads.
//!
//! While a profile is recorded, a signal handler samples the stack 100 times per second of CPU
//! time. One profile is recorded at a time, on a dedicated thread. The profiler uses no resources
//! before the first request. Without the cargo feature `pprof`, recording fails.

#[cfg(feature = "pprof")]
mod encoding;
#[cfg(feature = "pprof")]
mod sampler;

use std::sync::atomic::{AtomicBool, Ordering::AcqRel, Ordering::Release};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::header::HeaderValue;
use http::{Method, StatusCode, Uri};
use tokio::sync::oneshot;

use crate::transport::reply::{self, Reply};
#[cfg(feature = "pprof")]
use sampler::record;

const PATH: &str = "/debug/pprof";

/// The default and the maximum duration of a profile.
const DEFAULT_SECONDS: u64 = 30;
const SECONDS_MAX: u64 = 300;

const INDEX: &str = "<!DOCTYPE html>
<title>/debug/pprof/</title>
<p>Profiles of this process:
<ul>
<li><a href=\"profile?seconds=30\">profile</a>: CPU profile, for \
<code>go tool pprof</code>; <code>seconds</code> sets the duration, at most 300
<li><a href=\"cmdline\">cmdline</a>: its command line
</ul>
";

/// Set while a profile is recorded. All servers in a process share one profiler.
static IS_BUSY: AtomicBool = AtomicBool::new(false);

/// Whether `path` is `/debug/pprof` or below it.
pub(super) fn matches(path: &str) -> bool {
    path.strip_prefix(PATH).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Handles a request below `/debug/pprof`, for an application with its own HTTP server.
pub fn serve(method: Method, uri: Uri) -> BoxFuture<'static, Reply> {
    Box::pin(async move { respond(&method, uri.path(), uri.query()).await })
}

/// Handles a request for a path that [`matches()`] accepts.
pub(super) async fn respond(method: &Method, path: &str, query: Option<&str>) -> Reply {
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
    let duration = match duration(query) {
        Ok(duration) => duration,
        Err(why) => return reply::failure(StatusCode::BAD_REQUEST, &why),
    };
    if IS_BUSY.swap(true, AcqRel) {
        let text = "a profile is already being recorded; only one at a time is possible";
        return reply::failure(StatusCode::CONFLICT, text);
    }
    let (sender, recorded) = oneshot::channel();
    let thread = std::thread::Builder::new().name("revd-profile".into()).spawn(move || {
        let recorded = record(duration, || sender.is_closed());
        IS_BUSY.store(false, Release);
        // Sending fails if the client has disconnected.
        let _ = sender.send(recorded);
    });
    if thread.is_err() {
        IS_BUSY.store(false, Release);
    }
    match recorded.await {
        Ok(Ok(profile)) => {
            reply::with_type(HeaderValue::from_static("application/octet-stream"), profile)
        }
        Ok(Err(why)) => {
            let text = format!("cannot record a profile: {why}");
            reply::failure(StatusCode::INTERNAL_SERVER_ERROR, &text)
        }
        Err(_) => {
            let text = "cannot record a profile: its thread could not start, or panicked";
            reply::failure(StatusCode::INTERNAL_SERVER_ERROR, text)
        }
    }
}

#[cfg(not(feature = "pprof"))]
fn record(_: Duration, _: impl Fn() -> bool) -> Result<Vec<u8>, &'static str> {
    Err("revd-server was built without the cargo feature `pprof`")
}

/// Parses the `seconds` parameter. As in Go, 0 means the default.
fn duration(query: &str) -> Result<Duration, String> {
    let given = query.split('&').find_map(|field| field.strip_prefix("seconds="));
    let seconds = match given {
        None => DEFAULT_SECONDS,
        Some(text) => text.parse().map_err(|_| {
            format!("seconds={text}: this must be a number from 1 to {SECONDS_MAX}, such as 30")
        })?,
    };
    match seconds {
        0 => Ok(Duration::from_secs(DEFAULT_SECONDS)),
        1..=SECONDS_MAX => Ok(Duration::from_secs(seconds)),
        _ => Err(format!("seconds={seconds}: a profile takes at most {SECONDS_MAX} s")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observability::endpoints::tests::content;

    async fn get(path: &str, query: &str) -> (u16, String) {
        assert!(matches(path), "{path}");
        let reply = respond(&Method::GET, path, Some(query)).await;
        (reply.status().as_u16(), content(reply).await)
    }

    /// Spins until `is_over` is set.
    #[cfg(feature = "pprof")]
    #[inline(never)]
    fn spin_for_the_profile(is_over: &AtomicBool) {
        let mut number = 1_u64;
        while !is_over.load(std::sync::atomic::Ordering::Relaxed) {
            number = std::hint::black_box(number.wrapping_mul(3));
        }
    }

    #[cfg(not(feature = "pprof"))]
    #[tokio::test]
    async fn without_the_feature_a_profile_request_names_it() {
        let (status, text) = get("/debug/pprof/profile", "seconds=1").await;
        assert!(status == 500 && text.contains("feature `pprof`"), "{status} {text}");
    }

    #[cfg(feature = "pprof")]
    #[tokio::test]
    async fn a_profile_names_running_functions_and_excludes_a_second_one() {
        use http_body_util::BodyExt;
        use prost::Message;
        use std::sync::Arc;

        let is_over = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&is_over);
        let busy = std::thread::spawn(move || spin_for_the_profile(&stop));
        let request = || get("/debug/pprof/profile", "seconds=1");
        let (one, other) = tokio::join!(
            respond(&Method::GET, "/debug/pprof/profile", Some("seconds=1")),
            request()
        );
        is_over.store(true, Release);
        busy.join().unwrap();
        assert!(other.0 == 409 && other.1.contains("one at a time"), "{other:?}");
        assert_eq!(one.status(), 200);
        let bytes = one.into_body().collect().await.unwrap().to_bytes();
        let profile = encoding::Profile::decode(bytes).unwrap();
        let names = &profile.string_table;
        let index = names.iter().position(|name| name.contains("spin_for_the_profile"));
        let index = index.unwrap_or_else(|| panic!("{names:#?}")) as i64;
        let function = profile.function.iter().find(|function| function.name == index).unwrap();
        let is_of_it = |line: &encoding::Line| line.function_id == function.id;
        let locations = profile.location.iter().filter(|index| index.line.iter().any(is_of_it));
        let locations: Vec<u64> = locations.map(|location| location.id).collect();
        let has_it = |id: &u64| locations.contains(id);
        let samples = profile.sample.iter().filter(|s| s.location_id.iter().any(has_it));
        assert!(samples.map(|sample| sample.value[0]).sum::<i64>() > 0);
    }

    #[tokio::test]
    async fn known_paths_are_served_and_bad_requests_rejected() {
        assert!(!matches("/debug/pprofs") && !matches("/debug/vars"));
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
        assert_eq!(duration("seconds=0"), Ok(Duration::from_secs(30)));
    }
}
