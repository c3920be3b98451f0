//! The gRPC interface: no field, value or call of the released one is removed, renamed, renumbered
//! or retyped. New ones are fine.
//!
//! `interface.txt` has a line for each, made from the .proto files. Those of etcd's API begin with their package.

use std::{collections::BTreeMap, path::Path};

use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, field_descriptor_proto::Label,
};
use quorate_proto::internal::ADDED_METHODS;

use crate::released::{
    Release,
    exceptions::{Broken, check},
    root,
};

/// The list of what is released.
pub(crate) const LIST: &str = "interface.txt";

#[test]
#[ignore = "slow"]
fn the_grpc_interface_stays() -> anyhow::Result<()> {
    let today = of_tree(&root());
    for release in Release::ALL {
        let broken =
            release.items(LIST)?.into_iter().filter_map(|(name, was)| match today.get(&name) {
                Some(now) if *now == was => None,
                Some(now) => {
                    Some(Broken::new(format!("proto {name}"), format!("{was} became {now}")))
                }
                None => Some(Broken::new(format!("proto {name}"), format!("{was} is gone"))),
            });
        check(
            release,
            "fields, values and calls in proto/",
            "put the old name, number and type back, mark it `deprecated`, and add what is new beside \
         it under a new number.",
            broken.collect(),
        );
    }
    Ok(())
}

/// Programs may implement the trait of a released service.
#[test]
#[ignore = "slow"]
fn only_calls_that_a_released_service_gains_have_a_default_body() -> anyhow::Result<()> {
    let released = Release::ALL[Release::ALL.len() - 1].items(LIST)?;
    let released: Vec<String> = released.into_keys().collect();
    for name in of_tree(&root()).keys().filter(|name| !released.contains(name)) {
        let Some((service, call)) = name.split_once('/') else { continue };
        let is_service_released = released.iter().any(|it| it.starts_with(&format!("{service}/")));
        let has_default = ADDED_METHODS.contains(&(service, call));
        assert_eq!(has_default, is_service_released, "{name}: see crates/proto/build/services.rs");
    }
    Ok(())
}

/// Every field, value and call by name, with what must not change.
pub(crate) fn of_tree(root: &Path) -> BTreeMap<String, String> {
    let folder = root.join("proto");
    let list = |name| std::fs::read_dir(folder.join(name)).expect("the interface is in proto/");
    let files = ["quorate/v1", "etcd"].into_iter().flat_map(list);
    let files = files.map(|entry| entry.expect("a readable folder").path());
    let files = files.filter(|path| path.extension().is_some_and(|ending| ending == "proto"));
    let set = protox::compile(files, [&folder]).expect("the interface compiles");
    let mut items = BTreeMap::new();
    for file in &set.file {
        if file.package() == "quorate.v1" {
            add_file(file, &mut items);
        } else if file.name().starts_with("etcd/") {
            let mut own = BTreeMap::new();
            add_file(file, &mut own);
            let qualified = |(name, shape)| (format!("{}.{name}", file.package()), shape);
            items.extend(own.into_iter().map(qualified));
        }
    }
    items
}

fn add_file(file: &FileDescriptorProto, items: &mut BTreeMap<String, String>) {
    for message in &file.message_type {
        add_message("", message, items);
    }
    for item in &file.enum_type {
        for value in &item.value {
            items.insert(format!("{}.{}", item.name(), value.name()), value.number().to_string());
        }
    }
    for service in &file.service {
        for call in &service.method {
            let stream = |streams| if streams { "stream " } else { "" };
            let shape = format!(
                "({}{}) returns ({}{})",
                stream(call.client_streaming()),
                short(call.input_type()),
                stream(call.server_streaming()),
                short(call.output_type())
            );
            items.insert(format!("{}/{}", service.name(), call.name()), shape);
        }
    }
}

fn add_message(outer: &str, message: &DescriptorProto, items: &mut BTreeMap<String, String>) {
    let name = format!("{outer}{}", message.name());
    for field in &message.field {
        items.insert(format!("{name}.{}", field.name()), shape(message, field));
    }
    for inner in &message.nested_type {
        add_message(&format!("{name}."), inner, items);
    }
    for item in &message.enum_type {
        for value in &item.value {
            let path = format!("{name}.{}.{}", item.name(), value.name());
            items.insert(path, value.number().to_string());
        }
    }
}

/// Number, type, and whether it repeats, is optional, or excludes others.
fn shape(message: &DescriptorProto, field: &FieldDescriptorProto) -> String {
    let kind = match field.type_name() {
        "" => field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
        name => short(name).to_owned(),
    };
    let label = if field.label() == Label::Repeated { "repeated " } else { "" };
    let oneof = field.oneof_index.and_then(|at| message.oneof_decl.get(usize::try_from(at).ok()?));
    let oneof = oneof.map(|oneof| format!(" in {}", oneof.name())).unwrap_or_default();
    format!("{} {label}{kind}{oneof}", field.number())
}

fn short(name: &str) -> &str {
    name.trim_start_matches(".quorate.v1.")
}
