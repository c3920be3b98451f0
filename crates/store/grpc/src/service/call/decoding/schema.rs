//! What prost's decoder allocates for each field of a request. It follows from the descriptors, so a new method or
//! field needs no change here.

use std::collections::BTreeMap;

use prost::Message as _;
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};

use super::ITEM_BYTES_MIN;

/// The messages whose string is a JSON document, which the handler parses into a tree.
const DOCUMENTS: [&str; 1] = [".quorate.v1.NetworkOptions"];
/// A `Vec` doubles its capacity.
const LIST_SLACK: usize = 2;
/// The nodes of a B-tree may be half empty, and a handler builds a map of its own from it.
const MAP_SLACK: usize = 4;
/// The capacity that a `Vec` allocates for its first item.
const FIRST_ITEMS: usize = 4;
/// The capacity of the node that a B-tree allocates for its first entry.
const FIRST_ENTRIES: usize = 11;

/// The costs of the messages of some services.
#[derive(Debug)]
pub struct Schema {
    messages: Vec<Vec<Field>>,
    /// The request of each method, by its gRPC path.
    requests: BTreeMap<String, MessageId>,
}

/// A message of a [`Schema`].
#[derive(Debug, Clone, Copy)]
pub(super) struct MessageId(usize);

/// A field of a message.
#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) number: u64,
    pub(super) content: Content,
    /// `None` for a single value, which is part of its message's struct.
    pub(super) repeated: Option<Repeated>,
}

/// What a field's value is.
#[derive(Debug, Clone, Copy)]
pub(super) enum Content {
    Number,
    /// Shares the request's buffer.
    Bytes,
    String,
    Json,
    Message(MessageId),
}

/// What a list or a map allocates, without what its items point to.
#[derive(Debug, Clone, Copy)]
pub(super) struct Repeated {
    pub(super) first_bytes: usize,
    pub(super) further_bytes: usize,
}

/// All message types, by full name with a leading dot.
#[derive(Default)]
struct Types<'a>(BTreeMap<String, (MessageId, &'a DescriptorProto)>);

impl Schema {
    /// Builds the schema of an encoded `FileDescriptorSet`.
    ///
    /// # Panics
    /// If the bytes are not a complete set, as a build script writes it.
    #[must_use]
    pub fn new(descriptors: &[u8]) -> Self {
        let set =
            FileDescriptorSet::decode(descriptors).expect("the build has made the descriptors");
        let mut types = Types::default();
        for file in &set.file {
            types.add(&format!(".{}", file.package()), &file.message_type);
        }

        let mut messages = Vec::new();
        messages.resize_with(types.0.len(), Vec::new);
        for (name, (id, message)) in &types.0 {
            messages[id.0] = message.field.iter().map(|field| types.field(name, field)).collect();
        }

        let mut requests = BTreeMap::new();
        for file in &set.file {
            for service in &file.service {
                for method in &service.method {
                    let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                    requests.insert(path, types.0[method.input_type()].0);
                }
            }
        }
        Self { messages, requests }
    }

    pub(super) fn request(&self, path: &str) -> Option<MessageId> {
        self.requests.get(path).copied()
    }

    pub(super) fn field(&self, message: MessageId, number: u64) -> Option<&Field> {
        self.messages[message.0].iter().find(|field| field.number == number)
    }
}

impl<'a> Types<'a> {
    fn add(&mut self, scope: &str, messages: &'a [DescriptorProto]) {
        for message in messages {
            let name = format!("{scope}.{}", message.name());
            self.add(&name, &message.nested_type);
            let id = MessageId(self.0.len());
            self.0.insert(name, (id, message));
        }
    }

    fn field(&self, message: &str, field: &FieldDescriptorProto) -> Field {
        let content = match field.r#type() {
            Type::Message => Content::Message(self.0[field.type_name()].0),
            Type::String if DOCUMENTS.contains(&message) => Content::Json,
            Type::String => Content::String,
            Type::Bytes => Content::Bytes,
            _ => Content::Number,
        };
        Field {
            name: field.name().to_owned(),
            number: field.number().unsigned_abs().into(),
            content,
            repeated: (field.label() == Label::Repeated).then(|| self.repeated(field)),
        }
    }

    fn repeated(&self, field: &FieldDescriptorProto) -> Repeated {
        let options = self.0.get(field.type_name()).and_then(|(_, item)| item.options.as_ref());
        let is_map = options.is_some_and(|options| options.map_entry());
        let first_capacity = if is_map { FIRST_ENTRIES } else { FIRST_ITEMS };
        let slack = if is_map { MAP_SLACK } else { LIST_SLACK };
        let bytes = self.value_bytes(field);
        Repeated {
            first_bytes: (first_capacity * bytes).max(ITEM_BYTES_MIN),
            further_bytes: (slack * bytes).max(ITEM_BYTES_MIN),
        }
    }

    /// Estimates the `size_of` one value of a field.
    fn value_bytes(&self, field: &FieldDescriptorProto) -> usize {
        match field.r#type() {
            Type::Message => self.struct_bytes(self.0[field.type_name()].1),
            Type::String => size_of::<String>(),
            Type::Bytes => size_of::<bytes::Bytes>(),
            _ => size_of::<u64>(),
        }
    }

    /// Estimates the `size_of` a message. The recursion ends, because messages contain themselves only in lists.
    fn struct_bytes(&self, message: &DescriptorProto) -> usize {
        let mut plain = 0;
        let mut oneofs = BTreeMap::new();
        for field in &message.field {
            let is_repeated = field.label() == Label::Repeated;
            let bytes = if is_repeated { size_of::<Vec<u8>>() } else { self.value_bytes(field) };
            if let Some(oneof) = field.oneof_index {
                let largest = oneofs.entry(oneof).or_insert(0);
                *largest = (size_of::<u64>() + bytes).max(*largest);
            } else {
                plain += bytes;
            }
        }
        plain + oneofs.values().sum::<usize>()
    }
}
