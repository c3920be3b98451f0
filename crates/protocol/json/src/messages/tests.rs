//! Requests and responses of all methods, as JSON and back.

use proptest::prelude::*;
use prost::Message as _;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value as Field,
};
use quorate_core::{Entry, Key, Record, Revision, Versioned};
use quorate_proto::{convert::record::record, v1};
use serde_json::json;

use super::*;

fn request(path: &str, json: &Value) -> Result<DynamicMessage, ConvertError> {
    let methods = Methods::default();
    let method = methods.get(path).unwrap_or_else(|| panic!("no method {path}"));
    let encoded = method.request(json);
    assert_eq!(method.request_from_text(json.to_string().as_bytes()), encoded);
    let encoded = encoded?;
    Ok(DynamicMessage::decode(method.0.input(), encoded.as_slice()).unwrap())
}

fn refused(path: &str, json: &Value) -> String {
    request(path, json).unwrap_err().to_string()
}

#[test]
fn methods_have_short_paths() {
    let methods = Methods::default();
    assert_eq!(methods.get("store/put").unwrap().grpc_path(), "/quorate.v1.StoreService/Put");
    assert_eq!(methods.get("worker/what-if-lost").unwrap().0.name(), "WhatIfLost");
    assert!(methods.get("watch").unwrap().is_stream());
    let all: Vec<_> = methods.iter().map(|(path, _)| path).collect();
    assert!(
        !all.iter().any(|path| path.starts_with("raft") || path.starts_with("link")),
        "{all:?}"
    );
    let reads: Vec<_> = methods.iter().filter(|(_, it)| it.only_reads()).map(|it| it.0).collect();
    assert!(reads.contains(&"store/range") && reads.contains(&"watch"), "{reads:?}");
    assert!(!reads.contains(&"store/put") && !reads.contains(&"network/apply"), "{reads:?}");
}

#[test]
fn a_key_is_a_word() {
    let put: v1::PutRequest =
        request("store/put", &json!({ "key": "a", "value": "b" })).unwrap().transcode_to().unwrap();
    assert_eq!((put.key.unwrap().key, put.value), ("a".into(), "b".into()));
    let get = json!({ "selector": { "kind": "worker", "prefix": "" }, "limit": "5" });
    let get: v1::RangeRequest = request("store/range", &get).unwrap().transcode_to().unwrap();
    assert_eq!((get.selector.unwrap().kind(), get.limit), (v1::Kind::Worker, 5));
    let bytes = json!({ "key": "a", "value_base64": "/wA=" });
    let put: v1::PutRequest = request("store/put", &bytes).unwrap().transcode_to().unwrap();
    assert_eq!(put.value.as_ref(), [0xff, 0]);
}

#[test]
fn a_workers_resources_are_one_object_of_amounts_and_lists_of_names() {
    let json = json!({ "resources": { "gpu": [0, "b"], "memory_bytes": 64 } });
    let parsed: v1::HeartbeatRequest =
        request("partition/heartbeat", &json).unwrap().transcode_to().unwrap();
    let resources = parsed.resources.unwrap();
    assert_eq!(resources.amounts, [("memory_bytes".to_owned(), 64)].into());
    assert_eq!(resources.units["gpu"].names, ["0", "b"]);

    let error = |gpu| refused("partition/heartbeat", &json!({ "resources": { "gpu": gpu } }));
    assert_eq!(error(json!(["0", true])), "resources.gpu[1]: must be text");
    assert_eq!(error(json!("0")), "resources.gpu: must be a whole number, or a list of names");
}

#[test]
fn named_units_are_a_list_or_an_object_with_that_list() {
    let create = |gpu| {
        let parsed = request("pool/create", &json!({ "units": { "gpu": gpu } }));
        parsed.map(|message| message.transcode_to::<v1::ChangePoolRequest>().unwrap())
    };
    assert_eq!(create(json!(["a", "b"])).unwrap(), create(json!({ "names": ["a", "b"] })).unwrap());
    let error = create(json!(2)).unwrap_err().to_string();
    assert_eq!(error, "units.gpu: must be a list of names, such as [\"0\", \"1\"]");
}

#[test]
fn what_does_not_fit_is_named() {
    let error = refused("store/put", &json!({ "key": "a", "valeu": "b" }));
    assert!(error.starts_with("valeu: there is no such field; there are: key, value, "), "{error}");
    let error = refused("store/put", &json!({ "key": "a", "value": { "a": 1 } }));
    assert!(error.starts_with("value: must be a string"), "{error}");
    let error = refused("store/range", &json!({ "selector": { "kind": "werker" } }));
    assert!(error.starts_with("selector.kind: must be one of: entry, session, worker"), "{error}");
    let error = refused("store/range", &json!({ "selector": { "key": "a", "prefix": "b" } }));
    assert_eq!(error, "selector.prefix: only one of this and key can be set");
    assert_eq!(refused("store/range", &json!([])), ": must be an object");
    let error = refused("session/close", &json!({ "session": 7 }));
    assert_eq!(error, "session: must be text such as \"0.7\"");
    let error = refused("store/range", &json!({ "limit": -1 }));
    assert_eq!(error, "limit: must be a whole number from 0 to 4294967295");
}

#[test]
fn text_with_a_repeated_field_or_invalid_syntax_is_refused() {
    let methods = Methods::default();
    let put = methods.get("store/put").unwrap();
    let refused = |text: &str| put.request_from_text(text.as_bytes()).unwrap_err().to_string();
    assert_eq!(refused(r#"{"key": "a", "key": "b"}"#), "key: is given twice");
    assert_eq!(refused(r#"{"value": "", "value_base64": ""}"#), "value_base64: is given twice");
    for text in [r#"{"key": "a""#, r#"{"key": "a"} {}"#] {
        assert!(refused(text).starts_with("body: must be a JSON object: "), "{text}");
    }
}

#[test]
fn an_answer_looks_as_with_output_json() {
    let versioned = Versioned {
        created: Revision(3),
        modified: Revision(7),
        version: 2,
        value: Record::Entry(Entry::from("on")),
    };
    let answer = v1::RangeResponse {
        header: Some(v1::ResponseHeader {
            cluster_id: 0xab,
            member_id: 1,
            revision: 9,
            ..Default::default()
        }),
        records: vec![record(&Key::entry("a"), &versioned)],
        count: 1,
        more: false,
    };
    let methods = Methods::default();
    let parts = methods.get("store/range").unwrap().answer(&answer.encode_to_vec()).unwrap();
    assert_eq!(
        serde_json::from_str::<Value>(&parts[0].json).unwrap(),
        json!({
            "cluster_id": "00000000000000ab", "member_id": 1, "revision": 9, "term": 0, "log_index": 0,
            "restore_epoch": 0, "more": false, "count": 1,
            "records": [{ "kind": "entry", "key": "a", "value": "on", "created": 3, "modified": 7, "version": 2 }],
        })
    );
}

#[test]
fn an_event_is_a_line_of_watch_with_its_position() {
    let event =
        v1::Event { revision: 5, r#type: v1::EventType::Progress.into(), ..Default::default() };
    let resume = Some(v1::ResumeToken { cluster_id: 0xab, restore_epoch: 1, revision: 5 });
    let answer = v1::WatchResponse { header: None, events: vec![event.clone(), event], resume };
    let parts = Methods::default().get("watch").unwrap().answer(&answer.encode_to_vec()).unwrap();
    let line = r#"{"type":"progress","revision":5,"changes":[]}"#;
    assert_eq!(parts[0], Part { json: line.to_owned(), resume: None });
    let position = parts[1].resume.clone().unwrap();
    assert_eq!(position, "00000000000000ab.1.5");
    let again: v1::WatchRequest =
        request("watch", &json!({ "resume": position })).unwrap().transcode_to().unwrap();
    assert_eq!(again.start, resume.map(v1::watch_request::Start::Resume));
}

/// The header's fields stand beside the others, so none may have the same name.
#[test]
fn no_answer_has_a_field_of_the_header_twice() {
    let header = ["cluster_id", "member_id", "revision", "term", "log_index", "restore_epoch"];
    for (path, method) in Methods::default().iter() {
        let output = method.0.output();
        if output.get_field_by_name("header").is_some() {
            let twice = header.iter().find(|name| output.get_field_by_name(name).is_some());
            assert_eq!(twice, None, "{path}");
        }
    }
}

/// Draws numbers from a seed, as in G. Marsaglia, "Xorshift RNGs".
struct Draw(u64);

impl Draw {
    fn below<T: TryFrom<u64, Error: std::fmt::Debug>>(&mut self, end: u64) -> T {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        T::try_from(self.0 % end).unwrap()
    }
}

/// Some message of this kind.
fn any_message(descriptor: &MessageDescriptor, draw: &mut Draw, depth: u32) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    if shape::Shape::of(descriptor) == shape::Shape::Document {
        let document = json!({ "field": any_text(draw) }).to_string();
        message.set_field_by_name("json", Field::String(document));
        return message;
    }
    for field in descriptor.fields() {
        let taken =
            field.containing_oneof().is_some_and(|it| it.fields().any(|it| message.has_field(&it)));
        if taken || depth == 0 || draw.below::<u8>(5) < 2 {
            continue;
        }
        let found = if field.is_map() {
            let Kind::Message(entry) = field.kind() else { unreachable!("a map has entries") };
            let value = any_value(&entry.map_entry_value_field(), draw, depth - 1);
            Field::Map([(MapKey::String(any_text(draw)), value)].into())
        } else if field.is_list() {
            Field::List(
                (0..=draw.below::<u8>(2)).map(|_| any_value(&field, draw, depth - 1)).collect(),
            )
        } else {
            any_value(&field, draw, depth - 1)
        };
        message.set_field(&field, found);
        // One object cannot have a resource as both.
        if shape::Shape::of(descriptor) == shape::Shape::AmountsOrNames {
            break;
        }
    }
    message
}

fn any_text(draw: &mut Draw) -> String {
    ["", "a", "0.7", "<b>&\"'", "ä\u{0}\n"][draw.below::<usize>(5)].to_owned()
}

fn any_value(field: &FieldDescriptor, draw: &mut Draw, depth: u32) -> Field {
    match field.kind() {
        Kind::Bool => Field::Bool(draw.below::<u8>(2) == 1),
        Kind::Uint32 => Field::U32(draw.below(1 << 32)),
        Kind::Uint64 => Field::U64(draw.below(u64::MAX)),
        Kind::Int32 => Field::I32(draw.below(1 << 31)),
        Kind::Int64 => Field::I64(draw.below(1 << 63)),
        Kind::Double => Field::F64(f64::from(draw.below::<u32>(1 << 20)) / 8.0),
        Kind::String => Field::String(any_text(draw)),
        Kind::Bytes => Field::Bytes(vec![draw.below(256); draw.below(3)].into()),
        Kind::Enum(kind) => {
            let values: Vec<_> =
                kind.values().map(|value| value.number()).filter(|it| *it != 0).collect();
            Field::EnumNumber(values[draw.below::<usize>(values.len() as u64)])
        }
        Kind::Message(kind) => Field::Message(any_message(&kind, draw, depth)),
        other => panic!("{}: no test has a value of {other:?}", field.full_name()),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn every_request_can_be_written_as_json(seed in 1..=u64::MAX) {
        let mut draw = Draw(seed);
        for (path, method) in Methods::default().iter() {
            let message = any_message(&method.0.input(), &mut draw, 4);
            let message = DynamicMessage::decode(method.0.input(), message.encode_to_vec().as_slice()).unwrap();
            let mut text = Vec::new();
            response::message(&mut text, &method.0.input(), &message.encode_to_vec()).unwrap();
            let json: Value = serde_json::from_slice(&text).unwrap();
            prop_assert_eq!(json.to_string().into_bytes(), text, "fields are sorted by name");
            let again = request::from_value(&method.0.input(), &json);
            let again = again.map(|it| DynamicMessage::decode(method.0.input(), it.as_slice()).unwrap());
            prop_assert_eq!(again.map(|it| it.encode_to_vec()), Ok(message.encode_to_vec()), "{}: {}", path, json);
        }
    }
}
