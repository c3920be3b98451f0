//! Generates a request for every list and map that a client can send, from the descriptors.

use std::{collections::BTreeMap, io::Write as _};

use prost::encoding;
use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use quorate_json::messages::Methods;
use quorate_proto::internal::CLIENT_SERVICES;

/// A list or a map in the request of a method.
pub(super) struct Target {
    pub(super) grpc_path: String,
    pub(super) http_path: String,
    pub(super) is_etcd: bool,
    /// The fields from the request down to the list or map.
    fields: Vec<FieldDescriptor>,
}

/// Builds requests whose target is full of the smallest items. Keeps the items, which many targets have in common.
#[derive(Default)]
pub(super) struct Generator {
    entries: BTreeMap<(u32, usize), Vec<u8>>,
    members: BTreeMap<(&'static str, usize), Vec<u8>>,
}

/// Returns the targets of all methods of Quorate's and etcd's APIs.
pub(super) fn targets() -> Vec<Target> {
    let own = Methods::default();
    let own = own.iter().map(|(path, method)| (method.grpc_path(), format!("/v1/{path}")));
    let etcd = quorate_etcd_api::json::PATHS;
    let etcd = etcd.iter().map(|(path, grpc)| ((*grpc).to_owned(), format!("/v3/{path}")));
    let http_paths: BTreeMap<_, _> = own.chain(etcd).collect();

    let mut targets = Vec::new();
    for method in methods() {
        let grpc_path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let http_path = &http_paths[&grpc_path];
        for fields in paths_to_lists(&method.input(), &[]) {
            targets.push(Target {
                grpc_path: grpc_path.clone(),
                http_path: http_path.clone(),
                is_etcd: http_path.starts_with("/v3/"),
                fields,
            });
        }
    }
    targets
}

fn methods() -> Vec<MethodDescriptor> {
    let own = DescriptorPool::decode(quorate_proto::DESCRIPTORS).unwrap();
    let etcd = DescriptorPool::decode(quorate_etcd_api::DESCRIPTORS).unwrap();
    let own = own.services().filter(|service| CLIENT_SERVICES.contains(&service.full_name()));
    let mut methods = Vec::new();
    for service in own.chain(etcd.services()) {
        methods.extend(service.methods());
    }
    methods
}

fn paths_to_lists(
    message: &MessageDescriptor,
    above: &[FieldDescriptor],
) -> Vec<Vec<FieldDescriptor>> {
    let mut paths = Vec::new();
    for field in message.fields() {
        let path = [above, std::slice::from_ref(&field)].concat();
        // etcd's transactions nest. One level of that is enough.
        let is_nested = above.iter().any(|outer| outer.parent_message() == message);
        if let Kind::Message(inner) = field.kind()
            && !is_nested
        {
            paths.extend(paths_to_lists(&inner, &path));
        }
        if field.is_list() || field.is_map() {
            paths.push(path);
        }
    }
    paths
}

impl Target {
    /// Returns the name of the list or map, which many methods may have in common.
    pub(super) fn list(&self) -> &str {
        self.fields.last().unwrap().full_name()
    }

    pub(super) fn name(&self) -> String {
        let fields: Vec<_> = self.fields.iter().map(FieldDescriptor::name).collect();
        format!("{} {}", self.grpc_path, fields.join("."))
    }
}

impl Generator {
    /// Returns a message whose items take about `bytes`.
    pub(super) fn protobuf(&mut self, target: &Target, bytes: usize) -> Vec<u8> {
        let (list, outer) = target.fields.split_last().unwrap();
        let mut item = Vec::new();
        match list.kind() {
            Kind::Message(_) | Kind::String | Kind::Bytes => wrap(list, &[], &mut item),
            _ => encoding::uint64::encode(list.number(), &1, &mut item),
        }
        let mut message = if list.is_map() {
            let entries = self.entries.entry((list.number(), bytes));
            entries.or_insert_with(|| distinct_entries(list, bytes)).clone()
        } else {
            item.repeat(bytes / item.len())
        };

        for field in outer.iter().rev() {
            let inner = std::mem::take(&mut message);
            wrap(field, &inner, &mut message);
        }
        message
    }

    /// Returns JSON whose items take about `bytes`.
    pub(super) fn json(&mut self, target: &Target, bytes: usize) -> Vec<u8> {
        let list = target.fields.last().unwrap();
        let mut json = match list.kind() {
            Kind::Message(entry) if list.is_map() => {
                let value = smallest_json(&entry.map_entry_value_field());
                let members = self.members.entry((value, bytes));
                members.or_insert_with(|| distinct_members(value, bytes)).clone()
            }
            _ => {
                let item = smallest_json(list);
                let items = format!("{item},").repeat(bytes / (item.len() + 1));
                format!("[{items}{item}]").into_bytes()
            }
        };

        for (height, field) in target.fields.iter().rev().enumerate() {
            let message = field.parent_message();
            let (open, close) = if field.is_list() && height > 0 { ("[", "]") } else { ("", "") };
            // `Resources` is written as its map, and an entry as a member of its map.
            if message.name() != "Resources" && !message.is_map_entry() {
                let before = format!("{{\"{}\":{open}", field.name());
                json = [before.as_bytes(), &json, close.as_bytes(), b"}"].concat();
            } else if message.is_map_entry() {
                json = [&b"{\"key\":"[..], &json, b"}"].concat();
            }
        }
        json
    }
}

fn wrap(field: &FieldDescriptor, value: &[u8], message: &mut Vec<u8>) {
    encoding::encode_key(field.number(), encoding::WireType::LengthDelimited, message);
    encoding::encode_varint(value.len() as u64, message);
    message.extend_from_slice(value);
}

/// Returns a short key. The first 750,000 are distinct.
fn key(number: usize) -> [u8; 3] {
    [number, number / 91, number / (91 * 91)].map(|digit| {
        match u8::try_from(digit % 91).unwrap() + b'#' {
            b'\\' => b'!',
            character => character,
        }
    })
}

fn distinct_entries(map: &FieldDescriptor, bytes: usize) -> Vec<u8> {
    let mut head = Vec::new();
    wrap(map, b"\x0a\x03key", &mut head);
    let count = bytes / head.len();
    head.truncate(head.len() - key(0).len());

    let mut entries = Vec::new();
    for number in 0..count {
        entries.extend_from_slice(&head);
        entries.extend_from_slice(&key(number));
    }
    entries
}

fn distinct_members(value: &str, bytes: usize) -> Vec<u8> {
    let after_key = format!("\":{value},\"");
    let mut object = b"{\"".to_vec();
    for number in 0..bytes / (key(0).len() + after_key.len()) {
        object.extend_from_slice(&key(number));
        object.extend_from_slice(after_key.as_bytes());
    }
    write!(object, "last\":{value}}}").unwrap();
    object
}

fn smallest_json(field: &FieldDescriptor) -> &'static str {
    match field.kind() {
        Kind::Message(message) if message.name() == "SessionId" => "\"0.1\"",
        Kind::Message(_) => "{}",
        Kind::String | Kind::Bytes => "\"\"",
        _ => "1",
    }
}
