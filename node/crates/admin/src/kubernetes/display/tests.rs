use std::io::{BufRead, BufReader};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::*;

const KEY: &[u8] = b"/registry/things/a";

/// Each object as Kubernetes' Go modules store it, and as they write it in JSON.
fn samples() -> impl Iterator<Item = (Vec<u8>, Value)> {
    let file = &include_bytes!("../../../schema/samples.jsonl.gz")[..];
    BufReader::new(flate2::read::GzDecoder::new(file)).lines().map(|line| {
        let mut sample: Value = serde_json::from_str(&line.unwrap()).unwrap();
        (STANDARD.decode(sample["stored"].as_str().unwrap()).unwrap(), sample["json"].take())
    })
}

fn sample(kind: &str) -> Vec<u8> {
    samples().find(|(_, json)| json["kind"] == kind).unwrap().0
}

/// The YAML omits fields that are null.
fn without_nulls(mut value: Value) -> Value {
    match &mut value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(|field| *field = without_nulls(field.take()));
        }
        Value::Array(items) => items.iter_mut().for_each(|it| *it = without_nulls(it.take())),
        _ => {}
    }
    value
}

fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::bytes::encode(number.into(), &content.to_vec(), &mut bytes);
    bytes
}

fn object(kind: &str, fields: &[Vec<u8>]) -> Vec<u8> {
    let type_meta = [field(1, b"v1"), field(2, kind.as_bytes())].concat();
    [PROTOBUF.to_vec(), field(1, &type_meta), field(2, &fields.concat())].concat()
}

#[test]
fn json_keeps_its_field_names_numbers_and_order() {
    let text = r#"{"z":{"$serde_json::private::RawValue":"[1]"},"a":[0.1,0.5,-3,null,true]}"#;
    assert_eq!(parse_json(text.as_bytes()).unwrap().to_string(), text);
}

#[test]
fn the_yaml_of_every_built_in_kind_equals_its_json() {
    let mut count = 0;
    for (stored, json) in samples() {
        let yaml = yaml(KEY, &stored, Secrets::Shown).unwrap();
        let shown = without_nulls(serde_saphyr::from_str(&yaml).unwrap());
        let mut pair = [shown, without_nulls(json)];
        pair.iter_mut().for_each(Value::sort_all_objects);
        let [shown, expected] = pair.map(|it| format!("{it:#}"));
        assert_eq!(
            crate::text::difference(&expected, &shown),
            [""; 0],
            "{:?}",
            label(KEY, &stored)
        );
        count += 1;
    }
    assert!(count > 200, "{count}");
}

#[test]
fn unknown_kinds_and_fields_appear_by_number() {
    let fields = [field(1, &field(1, b"web")), field(9, &field(2, b"a")), field(9, b"\xff")];
    for kind in ["ConfigMap", "Novelty"] {
        let expected = json!({
            "apiVersion": "v1", "kind": kind, "metadata": { "name": "web" },
            "9": [{ "2": "a" }, "/w=="],
        });
        assert_eq!(decode(&object(kind, &fields)), Some(expected));
    }
}

#[test]
fn secrets_are_masked_in_every_encoding_and_when_damaged() {
    let manifest = json!({ "kapp.k14s.io/original": "hush" });
    let json = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "annotations": manifest },
        "data": { "password": "hush" }, "later": ["hush"],
    });
    let entry = |name: &[u8]| [field(1, name), field(2, b"hush")].concat();
    let protobuf = object("Secret", &[field(4, &entry(b"password")), field(9, b"hush")]);
    let misnamed = object("Secreu", &[field(2, b"hush")]);
    assert!(!yaml(b"/registry/secrets/a", &misnamed, Secrets::Masked).unwrap().contains("hush"));
    let cut = yaml(b"/other/a", &protobuf[..protobuf.len() - 1], Secrets::Masked).unwrap();
    assert!(cut.contains("damaged") && !cut.contains("hush"), "{cut}");
    for value in [json.to_string().into_bytes(), protobuf] {
        let key = b"/registry/secrets/a";
        assert!(yaml(key, &value, Secrets::Shown).unwrap().contains("password: hush"));
        assert!(yaml(key, &value, Secrets::Masked).unwrap().contains("password: (masked)"));
        for length in 1..=value.len() {
            let value = &value[..length];
            let [_, compared] = yaml_pair(key, [None, Some(value)], Secrets::Masked).unwrap();
            assert!(!(yaml(key, value, Secrets::Masked).unwrap() + &compared).contains("hush"));
        }
    }
}

#[test]
fn a_comparison_shows_that_a_masked_value_has_changed() {
    let entry = |name: &[u8], value: &[u8]| field(2, &[field(1, name), field(2, value)].concat());
    let [old, new] = [b"1", b"2"].map(|it| object("Secret", &[entry(b"a", it), entry(b"b", b"3")]));
    let [old, new] = yaml_pair(KEY, [Some(&old), Some(&new)], Secrets::Masked).unwrap();
    let changed = crate::text::difference(&old, &new).into_iter().filter(|it| !it.starts_with(' '));
    assert_eq!(Vec::from_iter(changed), ["-   a: (masked)", "+   a: (masked, changed)"]);
}

#[test]
fn encrypted_values_are_labelled_and_other_values_are_left_alone() {
    let text = yaml(KEY, b"k8s:enc:kms:v2:vault:\xff:\0", Secrets::Shown).unwrap();
    assert_eq!(text, "# Encrypted by kms:v2 with the key vault, 24 B\n");
    assert_eq!(yaml(KEY, b"{\"kind\":\"Pod\"}", Secrets::Shown), None);
    assert_eq!(yaml_pair(KEY, [Some(b"text"), Some(&sample("Pod"))], Secrets::Shown), None);
}

#[test]
fn damaged_and_excessive_objects_cause_no_panic() {
    let service = sample("Service");
    for index in 0..service.len() {
        let mut damaged = service.clone();
        damaged[index] ^= 1 << (index % 8);
        yaml(KEY, &damaged, Secrets::Masked);
    }
    let deep = (0..2000).fold(vec![8, 0], |inner, _| field(9, &inner));
    assert!(yaml(KEY, &object("Pod", &[deep]), Secrets::Shown).unwrap().contains("kind: Pod"));
    let wide = object("Pod", &[field(9, b"").repeat(400_000)]);
    assert!(yaml(KEY, &wide, Secrets::Shown).unwrap().contains("too large to decode"));
}
