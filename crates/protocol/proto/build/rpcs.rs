//! Generates the module `rpc`: one type for each RPC that a client calls with a single request. Does no IO.

use std::collections::BTreeMap;

use heck::{ToSnakeCase as _, ToUpperCamelCase as _};
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorSet, MethodDescriptorProto,
    field_descriptor_proto::Label,
};

use crate::services::client_services;

/// The messages of `ListService.Page`. Each has a `oneof` with the messages of all lists.
const PAGE_REQUEST: &str = "ListPageRequest";
const PAGE_RESPONSE: &str = "ListPageResponse";

/// The top-level messages, by name.
struct Messages<'a>(BTreeMap<&'a str, &'a DescriptorProto>);

/// One RPC with its messages.
struct Method<'a> {
    /// The service's full name, such as `quorate.v1.StoreService`.
    service: &'a str,
    descriptor: &'a MethodDescriptorProto,
    request: &'a DescriptorProto,
    response: &'a DescriptorProto,
}

/// Returns the source of a module for each service, such as `store` for `StoreService`.
pub(crate) fn modules(descriptors: &FileDescriptorSet) -> String {
    let messages = descriptors.file.iter().flat_map(|file| &file.message_type);
    let messages = Messages(messages.map(|message| (message.name(), message)).collect());

    let mut code = String::new();
    for (full_name, service) in client_services(descriptors) {
        let module = service.name().trim_end_matches("Service").to_snake_case();
        code += &format!("/// The RPCs of `{}`.\npub mod {module} {{\n", service.name());
        code += "use crate::{rpc, v1};\n";
        for descriptor in service.method.iter().filter(|method| !method.client_streaming()) {
            let method = Method {
                service: &full_name,
                descriptor,
                request: messages.get(descriptor.input_type()),
                response: messages.get(descriptor.output_type()),
            };
            code += &method.rpc(&messages);
            code += &method.paged(&messages).unwrap_or_default();
        }
        code += "}\n";
    }
    code
}

impl<'a> Messages<'a> {
    /// Looks up a message by its name, with or without the package.
    fn get(&self, name: &str) -> &'a DescriptorProto {
        self.0[without_package(name)]
    }

    /// Returns the fields of a page's message that hold the message of a list.
    fn lists(&self, page: &str) -> impl Iterator<Item = &'a FieldDescriptorProto> {
        self.get(page).field.iter().filter(|field| field.oneof_index.is_some())
    }
}

impl Method<'_> {
    /// Returns the type with its `impl Rpc`, and the marker traits for the fields that its request has.
    fn rpc(&self, messages: &Messages<'_>) -> String {
        let service = self.service;
        let name = self.descriptor.name();
        let request = self.request.name();
        let header = self.header(messages);
        let response = match self.descriptor.server_streaming() {
            true => format!("rpc::Opened<v1::{}>", self.response.name()),
            false => format!("v1::{}", self.response.name()),
        };

        let (marker, request_body) = if has_field(self.request, "read") {
            (
                "Read",
                "let mut request = self.0.clone(); request.read = Some(carried.read.into()); request",
            )
        } else if has_field(self.request, "context") {
            (
                "Audited",
                "let mut request = self.0.clone(); request.context = carried.context; request",
            )
        } else {
            ("", "let _ = carried; self.0.clone()")
        };

        let mut code = format!(
            r#"/// A request to `{service}/{name}`.
            #[derive(Debug, Clone)]
            pub struct {name}(#[doc(hidden)] pub v1::{request});

            impl rpc::Rpc for {name} {{
                const PATH: &'static str = "/{service}/{name}";
                type Request = v1::{request};
                type Response = {response};
                fn request(&self, carried: rpc::Carried) -> Self::Request {{ {request_body} }}
                fn header(response: &Self::Response) -> Option<v1::ResponseHeader> {{ {header} }}
            }}
            "#
        );
        if !marker.is_empty() {
            code += &format!("impl rpc::{marker} for {name} {{}}\n");
        }
        code
    }

    /// Returns the expression for the header of `response`. It does not compile if the message has none.
    fn header(&self, messages: &Messages<'_>) -> String {
        if self.descriptor.server_streaming() {
            return "response.first.header".to_owned();
        }
        if self.response.name() != PAGE_RESPONSE {
            return "response.header".to_owned();
        }

        let mut arms = String::new();
        for list in messages.lists(PAGE_RESPONSE) {
            let variant = list.name().to_upper_camel_case();
            arms += &format!("v1::list_page_response::List::{variant}(page) => page.header,\n");
        }
        format!("match response.list.as_ref()? {{ {arms} }}")
    }

    /// Returns the `impl Paged`, if `ListService` serves this request.
    fn paged(&self, messages: &Messages<'_>) -> Option<String> {
        let mut lists = messages.lists(PAGE_REQUEST);
        let list = lists.find(|list| without_package(list.type_name()) == self.request.name())?;
        let variant = list.name().to_upper_camel_case();
        let name = self.descriptor.name();

        let mut appends = String::new();
        let mut lengths = Vec::new();
        for items in self.response.field.iter().filter(|field| field.label() == Label::Repeated) {
            appends += &format!("joined.{0}.extend(page.{0});\n", items.name());
            lengths.push(format!("joined.{}.len()", items.name()));
        }
        let length = lengths.join(" + ");

        Some(format!(
            "impl rpc::Paged for {name} {{
                fn wrap(request: Self::Request) -> v1::list_page_request::List {{
                    v1::list_page_request::List::{variant}(request)
                }}
                fn unwrap(page: v1::list_page_response::List) -> Option<Self::Response> {{
                    let v1::list_page_response::List::{variant}(page) = page else {{ return None }};
                    Some(page)
                }}
                fn append(joined: &mut Self::Response, page: Self::Response) -> usize {{
                    {appends} {length}
                }}
            }}
            "
        ))
    }
}

fn has_field(message: &DescriptorProto, name: &str) -> bool {
    message.field.iter().any(|field| field.name() == name)
}

fn without_package(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |(_, name)| name)
}
