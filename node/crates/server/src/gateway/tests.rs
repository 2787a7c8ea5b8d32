//! Tests for JSON transcoding: the rules of etcd's gateway, and round trips of random messages.

use prost::Message as _;
use revd_api::etcdserverpb as pb;
use revd_sim::Chance;
use serde_json::Value;

use super::read;
use super::write::Writer;
use crate::grpc::schema;
use crate::grpc::schema::{Field, Kind, MessageId, SCHEMA};

fn id(name: &str) -> MessageId {
    let named = |id: &MessageId| SCHEMA.message(*id).name == format!("etcdserverpb.{name}");
    SCHEMA.all().find(named).expect("there is such a message")
}

fn read(name: &str, json: &str) -> Result<Vec<u8>, String> {
    let mut message = Vec::new();
    read::message(id(name), json.as_bytes(), &mut message)
        .map(|()| message)
        .map_err(|error| error.to_string())
}

fn lease(json: &str) -> Result<(i64, i64), String> {
    let grant = read("LeaseGrantRequest", json)?;
    let grant = pb::LeaseGrantRequest::decode(&*grant).unwrap();
    Ok((grant.ttl, grant.id))
}

fn range(json: &str) -> Result<pb::RangeRequest, String> {
    Ok(pb::RangeRequest::decode(&*read("RangeRequest", json)?).unwrap())
}

#[test]
fn names_are_those_of_the_proto_files_or_in_camel_case() {
    for json in [r#"{"range_end":"Yg=="}"#, r#"{"rangeEnd":"Yg=="}"#, r#"{"range\u005fend":"Yg"}"#]
    {
        assert_eq!(range(json).unwrap().range_end, "b");
    }
    assert_eq!(lease(r#"{"ttl":5,"id":7,"x":[{"y":null}],"TTL":9}"#), Ok((9, 0)));
}

#[test]
fn integers_have_many_forms() {
    for (text, number) in [
        ("5", 5),
        ("-5", -5),
        ("1.0", 1),
        ("1e3", 1000),
        ("1.50E1", 15),
        ("1200e-2", 12),
        ("0.0", 0),
        ("-0", 0),
        ("0e99999999999", 0),
        ("9223372036854775807", i64::MAX),
        ("9223372036854775807.0", i64::MAX),
        ("-9223372036854775808", i64::MIN),
    ] {
        assert_eq!(lease(&format!("{{\"TTL\":{text}}}")), Ok((number, 0)), "{text}");
        assert_eq!(lease(&format!("{{\"TTL\":\"{text}\"}}")), Ok((number, 0)), "{text}");
    }
    let wrong = ["1.5", "1e-1", "1e19", "1e999999999", "9223372036854775808", "true", "{}", "[1]"];
    let wrong = wrong.into_iter().chain([
        r#""""#,
        r#"" 1""#,
        r#""1 ""#,
        r#""+1""#,
        r#""01""#,
        r#""x""#,
        r#""{\"é.é\":1}""#,
    ]);
    for text in wrong {
        let error = lease(&format!("{{\"TTL\":{text}}}")).unwrap_err();
        assert!(error.contains("field \"TTL\" must be a 64-bit integer"), "{text}: {error}");
    }
    let member = |text: &str| read("MemberRemoveRequest", &format!("{{\"ID\":{text}}}"));
    let id = |text| pb::MemberRemoveRequest::decode(&*member(text).unwrap()).unwrap().id;
    assert_eq!(id("18446744073709551615"), u64::MAX);
    assert_eq!(id("\"9999999999999999999\""), 9_999_999_999_999_999_999);
    assert!(member("-1").is_err() && member("18446744073709551616").is_err());
}

#[test]
fn bytes_are_base64_in_either_alphabet() {
    for (text, bytes) in [
        ("", &b""[..]),
        ("+/8=", b"\xfb\xff"),
        ("+/8", b"\xfb\xff"),
        ("-_8=", b"\xfb\xff"),
        ("-_8", b"\xfb\xff"),
        (r"YW\nJj\r\nZGVm", b"abcdef"),
        (r"\u0059Q==", b"a"),
    ] {
        assert_eq!(range(&format!("{{\"key\":\"{text}\"}}")).unwrap().key, bytes, "{text}");
    }
    for text in [r#""a""#, r#""Y===""#, r#""YQ=""#, r#""+_8=""#, r#""Y Q==""#, "5", "true", "[]"] {
        let error = range(&format!("{{\"key\":{text}}}")).unwrap_err();
        assert!(error.contains("field \"key\" must be a base64 string"), "{text}: {error}");
    }
}

#[test]
fn enums_and_booleans() {
    let order = |text: &str| range(&format!("{{\"sort_order\":{text}}}")).map(|r| r.sort_order);
    for (text, number) in
        [("\"DESCEND\"", 2), ("\"descend\"", 0), ("\"2\"", 0), ("2", 2), ("77", 77)]
    {
        assert_eq!(order(text), Ok(number), "{text}");
    }
    assert!(order("true").is_err() && order("1.5").is_err());
    let filters = read("WatchCreateRequest", r#"{"filters":["NOPUT","x",1]}"#).unwrap();
    assert_eq!(pb::WatchCreateRequest::decode(&*filters).unwrap().filters, [0, 1]);
    assert!(range(r#"{"serializable":true}"#).unwrap().serializable);
    for text in ["1", "\"true\"", "{}"] {
        assert!(range(&format!("{{\"serializable\":{text}}}")).is_err(), "{text}");
    }
    assert!(read("AuthUserAddRequest", r#"{"name":5}"#).is_err());
}

#[test]
fn missing_duplicate_and_trailing_input() {
    let nothing = r#"{"key":null,"limit":null,"serializable":null,"sort_order":null}"#;
    assert_eq!(range(nothing), Ok(pb::RangeRequest::default()));
    assert_eq!(range(" \n"), Ok(pb::RangeRequest::default()));
    assert_eq!(range(r#"{"limit":1} {"limit":2} garbage"#).unwrap().limit, 1);
    for json in [
        "null",
        "[]",
        "\"a\"",
        "5",
        "{",
        r#"{"a":"#,
        r#"{"limit":1,"limit":1}"#,
        r#"{"range_end":"","rangeEnd":""}"#,
        r#"{"limit":1,}"#,
    ] {
        assert!(range(json).is_err(), "{json}");
    }
    let compare = |json| read("Compare", json);
    assert!(compare(r#"{"version":1,"value":null}"#).is_ok());
    assert!(compare(r#"{"version":1,"value":""}"#).unwrap_err().contains("same oneof"));
    assert!(read("TxnRequest", r#"{"compare":null,"success":[]}"#).is_ok());
    assert!(read("TxnRequest", r#"{"compare":[null]}"#).is_err());
    assert!(read("TxnRequest", r#"{"compare":{}}"#).is_err());
}

#[test]
fn cve_2024_24786_invalid_json_ends_and_depth_is_bounded() {
    for truncated in
        ["{\"a\":", "{\"a\":[", "{\"a\":{\"b\":", "{\"a\"", "{\"key\":\"", "{\"key\":\"\\"]
    {
        assert!(range(truncated).is_err(), "{truncated}");
    }
    let nested = |times: usize| {
        let (begin, end) = (r#"{"success":[{"request_txn":"#.repeat(times), "}]}".repeat(times));
        read("TxnRequest", &format!("{begin}{{}}{end}"))
    };
    assert!(nested(40).is_ok());
    assert!(nested(50).unwrap_err().contains("recursion limit"));
    assert!(nested(100_000).is_err());
    assert!(range(&format!("{{\"unknown\":{}", "[".repeat(1_000_000))).is_err());
}

#[test]
fn errors_never_quote_a_password() {
    for json in [
        r#"{"password":12345678}"#,
        r#"{"options":"12345678"}"#,
        r#"{"password":["12345678"]}"#,
        r#"{"password":{"12345678":1}}"#,
        r#""12345678""#,
    ] {
        let error = read("AuthUserAddRequest", json).unwrap_err();
        assert!(!error.contains("12345678"), "{error}");
    }
}

#[test]
fn responses_use_proto_names_and_omit_defaults() {
    let write = |name: &str, message: Vec<u8>| {
        let mut json = Writer::new(id(name));
        json.add(&message).unwrap();
        json.end().unwrap();
        String::from_utf8(json.take()).unwrap()
    };
    let header = Some(pb::ResponseHeader { revision: 7, ..Default::default() });
    let put = pb::PutResponse { header, prev_kv: None };
    let put = pb::response_op::Response::ResponsePut(put);
    let empty = pb::response_op::Response::ResponseDeleteRange(Default::default());
    let responses = [put, empty].map(|response| pb::ResponseOp { response: Some(response) });
    let txn = pb::TxnResponse { header, succeeded: true, responses: responses.into() };
    assert_eq!(
        write("TxnResponse", txn.encode_to_vec()),
        concat!(
            r#"{"header":{"revision":"7"},"succeeded":true,"responses":["#,
            r#"{"response_put":{"header":{"revision":"7"}}},{"response_delete_range":{}}]}"#
        )
    );
    let alarms = [(1, 1), (2, 9)].map(|(member_id, alarm)| pb::AlarmMember { member_id, alarm });
    let alarms = pb::AlarmResponse { header: None, alarms: alarms.into() };
    assert_eq!(
        write("AlarmResponse", alarms.encode_to_vec()),
        r#"{"alarms":[{"memberID":"1","alarm":"NOSPACE"},{"memberID":"2","alarm":9}]}"#
    );
    assert_eq!(write("AuthUserListResponse", Vec::new()), "{}");
    let users = pb::AuthUserListResponse { users: vec!["<a>\"\n".into(), "".into()], header: None };
    assert_eq!(write("AuthUserListResponse", users.encode_to_vec()), r#"{"users":["<a>\"\n",""]}"#);
}

#[test]
fn a_large_response_may_arrive_in_chunks_and_in_any_field_order() {
    let kv =
        |key: &'static str| revd_api::mvccpb::KeyValue { key: key.into(), ..Default::default() };
    let part = |keys: &[&'static str], count| {
        let kvs = keys.iter().map(|key| kv(key)).collect::<Vec<_>>();
        pb::RangeResponse { kvs: pb::Kvs::from_iter(&kvs), count, ..Default::default() }
            .encode_to_vec()
    };
    let mut json = Writer::new(id("RangeResponse"));
    let mut text = Vec::new();
    for chunk in [part(&[], 3), part(&["a", "b"], 0), Vec::new(), part(&["c"], 0)] {
        json.add(&chunk).unwrap();
        text.extend(json.take());
    }
    json.end().unwrap();
    text.extend(json.take());
    let expected = r#"{"count":"3","kvs":[{"key":"YQ=="},{"key":"Yg=="},{"key":"Yw=="}]}"#;
    assert_eq!(String::from_utf8(text).unwrap(), expected);
    let mut json = Writer::new(id("RangeResponse"));
    json.add(&[part(&["a"], 3), part(&["b"], 0)].concat()).unwrap();
    json.end().unwrap();
    let expected = r#"{"kvs":[{"key":"YQ=="},{"key":"Yg=="}],"count":"3"}"#;
    assert_eq!(String::from_utf8(json.take()).unwrap(), expected);
}

#[test]
fn a_response_that_ends_inside_a_nested_message_is_an_error() {
    let header = Some(pb::ResponseHeader { cluster_id: 1, revision: 7, ..Default::default() });
    let message = pb::PutResponse { header, prev_kv: None }.encode_to_vec();
    for length in 1..message.len() {
        let mut json = Writer::new(id("PutResponse"));
        assert!(json.add(&message[..length]).and_then(|()| json.end()).is_err(), "{length}");
    }
}

/// Generates random messages.
struct Generator(Chance);

impl Generator {
    /// A random message in the encoding that `read` produces: fields in order, no default values.
    fn message(&mut self, id: MessageId, depth: usize) -> Vec<u8> {
        let (mut out, mut chosen) = (Vec::new(), None);
        for field in &SCHEMA.message(id).fields {
            let is_left_out =
                self.0.place(3) == 0 || (field.oneof.is_some() && chosen == field.oneof);
            if is_left_out || (depth == 0 && matches!(field.kind, Kind::Message(_))) {
                continue;
            }
            chosen = field.oneof.or(chosen);
            for _ in 0..if field.is_list { 1 + self.0.place(3) } else { 1 } {
                self.value(field, depth, &mut out);
            }
        }
        out
    }

    fn value(&mut self, field: &Field, depth: usize, out: &mut Vec<u8>) {
        let number = self.0.next() >> self.0.place(64) | 1;
        let number = match field.kind {
            Kind::Bool => 1,
            Kind::Int32 | Kind::Enum(_) => i64::from(number as i32) as u64,
            Kind::Uint32 => u64::from(number as u32),
            Kind::Int64 | Kind::Uint64 => number,
            Kind::Text | Kind::Bytes | Kind::Message(_) => {
                let content = match field.kind {
                    Kind::Message(id) => self.message(id, depth - 1),
                    Kind::Bytes => (0..=self.0.place(200)).map(|_| self.0.next() as u8).collect(),
                    _ => {
                        let letters = ['a', '"', '\\', '\n', '\u{1}', '<', 'é', '\u{2028}', '🦀'];
                        let text =
                            (0..=self.0.place(20)).map(|_| letters[self.0.place(letters.len())]);
                        text.collect::<String>().into_bytes()
                    }
                };
                read::put_bytes(field, &content, out);
                return;
            }
        };
        prost::encoding::encode_varint(u64::from(field.number << 3), out);
        prost::encoding::encode_varint(number, out);
    }
}

#[test]
fn random_messages_of_every_type_go_to_json_and_back_unchanged() {
    for (seed, id) in (0..20).flat_map(|seed| SCHEMA.all().map(move |id| (seed, id))) {
        let message = Generator(Chance::new(seed)).message(id, 4);
        let mut json = Writer::new(id);
        json.add(&message).unwrap();
        json.end().unwrap();
        let json = json.take();
        let name = &schema::SCHEMA.message(id).name;
        let is_json = serde_json::from_slice::<Value>(&json).is_ok();
        assert!(is_json, "{name}, seed {seed}: {}", String::from_utf8_lossy(&json));
        let mut back = Vec::new();
        read::message(id, &json, &mut back).unwrap();
        assert!(back == message, "{name}, seed {seed}: {}", String::from_utf8_lossy(&json));
    }
}

#[test]
fn mutated_json_and_arbitrary_bytes_never_panic() {
    let all: Vec<_> = SCHEMA.all().collect();
    for seed in 0..20_000 {
        let mut rng = Generator(Chance::new(seed));
        let id = all[rng.0.place(all.len())];
        let mut message = rng.message(id, 2);
        let mut json = Writer::new(id);
        json.add(&message).unwrap();
        json.end().unwrap();
        let mut json = json.take();
        for _ in 0..=rng.0.place(4) {
            for text in [&mut json, &mut message] {
                let at = rng.0.place(text.len() + 1);
                let byte =
                    *b"\"\\{}[]:,0-.eE\xff\0".get(rng.0.place(20)).unwrap_or(&(rng.0.next() as u8));
                match rng.0.place(3) {
                    0 => text.insert(at, byte),
                    1 if at < text.len() => text[at] = byte,
                    _ => text.truncate(at),
                }
            }
        }
        let mut out = Vec::new();
        if read::message(id, &json, &mut out).is_ok() {
            Writer::new(id).add(&out).expect("what was read can be written");
        }
        // This may fail, but must not panic.
        let _ = Writer::new(id).add(&message);
    }
}
