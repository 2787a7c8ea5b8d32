//! The fuzz target for v2 API requests. The input has four parts with a separator between them: the
//! path, the query, the URL-encoded form in the body, and the `authorization` header. If revd
//! accepts a form, its result is compared with that of the `url` crate's parser.

use http::{HeaderValue, Method};
use revd_server::fuzzing::{v2_credentials, v2_form, v2_json_string, v2_path};
use url::form_urlencoded;

use crate::input::{first_parts, join};

pub(crate) fn run(input: &[u8]) -> bool {
    let [path, query, body, authorization] = first_parts(input);
    let header = HeaderValue::from_bytes(authorization).ok();
    if let Some((name, _)) = header.as_ref().and_then(v2_credentials) {
        assert!(!name.contains(':'), "{name}");
    }
    let is_valid_path = v2_path(path);
    let put = v2_form(&Method::PUT, query, body);
    let Some(values) = v2_form(&Method::GET, query, body) else {
        assert_eq!(put, None, "only GET has parameters of its own");
        return false;
    };
    for (name, value) in ["value", "prevValue"].into_iter().zip(values) {
        let mut pairs = form_urlencoded::parse(body).chain(form_urlencoded::parse(query));
        let expected = pairs.find(|(key, _)| key == name).unwrap_or_default().1;
        assert_eq!(String::from_utf8_lossy(&value), expected, "{name}");
        let echoed = serde_json::from_slice::<String>(&v2_json_string(&value));
        let echoed = echoed.expect("a response is valid JSON");
        assert!(echoed == expected || str::from_utf8(&value).is_err(), "{echoed:?}");
    }
    is_valid_path
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let requests = [
        ["/v2/keys/a", "prevExist=true&prevIndex=7", "value=a+%22b%22%C3%A9&ttl=60", ""],
        ["/v2/keys/a%2Fb/", "wait=true&waitIndex=9&recursive=1&stream=T", "", ""],
        ["/v2/keys//a/../b/.", "sorted=True&quorum=f&dir=FALSE", "prevValue=%3C%0A", ""],
        ["/v2/members/1", "noValueOnSuccess=t", "refresh=true&ttl=5", "Basic cm9vdDphOmI="],
    ];
    requests.map(join).into()
}
