//! The gRPC interface: no field, value or call of the released one is removed, renamed, renumbered
//! or retyped. New ones are fine on the wire.
//!
//! `interface.txt` has a line for each, made from the .proto files. Those of etcd's API begin with their package.
//!
//! A new field does break a Rust program that writes its message as a struct literal. `literals.txt` lists the
//! messages that a release generated without `#[non_exhaustive]`, each with the fields that a literal names. A oneof is
//! one such field, and may gain variants. The messages of etcd's API are in no released Rust API.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    path::Path,
};

use anyhow::{Context as _, ensure};
use flate2::read::GzDecoder;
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
/// The messages that programs can write as struct literals.
const LITERALS: &str = "literals.txt";
/// What the build generates today. `tests/api/run` fails if this list is outdated.
const CURRENT_API: &str = "tests/api/current/quorate_proto.txt";

/// The struct that is generated for a message.
#[derive(Debug)]
struct Generated {
    /// The names of its fields, in which a oneof stands for all its variants.
    fields: BTreeSet<String>,
    /// Whether programs can write it as a literal. `None`: the list of the Rust API does not have it.
    is_exhaustive: Option<bool>,
}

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

#[test]
#[ignore = "slow"]
fn released_struct_literals_still_compile() -> anyhow::Result<()> {
    let api = fs::read_to_string(root().join(CURRENT_API))?;
    let today = generated_structs(&root(), &api);
    for &release in Release::WITH_LITERALS {
        check(
            release,
            "struct literals of messages",
            "leave the message as it was released, and put new fields in a new, non-exhaustive message.",
            broken_literals(&release.items(LITERALS)?, &today),
        );
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_literal_breaks_if_its_message_gains_a_field_or_becomes_non_exhaustive() -> anyhow::Result<()> {
    let released_protos = "
        message Empty {}
        message Extensible { bool a = 1; }
        message Field { bool a = 1; map<string, bool> b = 2; }
        message Oneof { oneof a { bool b = 1; } }
        message OuterType { message Inner { bool a = 1; } }
        message Sealed { bool a = 1; }
        message Variant { oneof a { bool b = 1; } }";
    let current_protos = "
        message Empty { bool new = 1; }
        message Extensible { bool a = 1; bool new = 2; }
        message Field { bool a = 1; map<string, bool> b = 2; optional bool new = 3; }
        message Oneof { oneof a { bool b = 1; } oneof new { bool c = 2; } }
        message OuterType { message Inner { bool a = 1; bool new = 2; } }
        message Sealed { bool a = 1; }
        message Variant { oneof a { bool b = 1; bool new = 2; } }";
    let released_api = "
        pub struct quorate_proto::v1::Empty
        #[non_exhaustive] pub struct quorate_proto::v1::Extensible
        pub struct quorate_proto::v1::Field
        pub struct quorate_proto::v1::Oneof
        pub struct quorate_proto::v1::OuterType
        pub struct quorate_proto::v1::outer_type::Inner
        pub struct quorate_proto::v1::Sealed
        pub struct quorate_proto::v1::Variant";
    let sealed = "pub struct quorate_proto::v1::Sealed";
    let current_api = released_api.replace(sealed, &format!("#[non_exhaustive] {sealed}"));

    let tree = tempfile::tempdir()?;
    let folder = tree.path().join("proto/quorate/v1");
    fs::create_dir_all(&folder)?;
    let generate = |messages: &str, api: &str| {
        let text = format!("syntax = \"proto3\"; package quorate.v1; {messages}");
        fs::write(folder.join("test.proto"), text)?;
        anyhow::Ok(generated_structs(tree.path(), api))
    };
    let released = literals(&generate(released_protos, released_api)?)?;
    let today = generate(current_protos, &current_api)?;

    let broken = broken_literals(&released, &today);
    let found: Vec<String> =
        broken.iter().map(|broken| format!("{}: {}", broken.item, broken.found)).collect();
    assert_eq!(
        found,
        [
            "literal Empty: {} became {new}",
            "literal Field: {a, b} became {a, b, new}",
            "literal Oneof: {a} became {a, new}",
            "literal OuterType.Inner: {a} became {a, new}",
            "literal Sealed: it became non-exhaustive",
        ]
    );
    Ok(())
}

/// Records the struct literals of a release, from its protos in `tree` and its frozen Rust API.
pub(crate) fn record_literals(release: Release, tree: &Path) -> anyhow::Result<()> {
    let path = root().join(format!("tests/api/released/{}.txt.gz", release.commit));
    let packed = File::open(path).context("freeze the Rust API of the release first")?;
    let api = io::read_to_string(GzDecoder::new(packed))?;
    release.write(LITERALS, &literals(&generated_structs(tree, &api))?)
}

/// The items of [`LITERALS`]: each exhaustive message with its fields.
fn literals(structs: &BTreeMap<String, Generated>) -> anyhow::Result<BTreeMap<String, String>> {
    let mut items = BTreeMap::new();
    for (name, generated) in structs {
        ensure!(generated.is_exhaustive.is_some(), "the Rust API has no struct for {name}");
        if generated.is_exhaustive == Some(true) {
            items.insert(name.clone(), field_list(generated));
        }
    }
    Ok(items)
}

/// The released literals that do not compile with the structs of today.
fn broken_literals(
    released: &BTreeMap<String, String>,
    today: &BTreeMap<String, Generated>,
) -> Vec<Broken> {
    let mut broken = Vec::new();
    for (name, was) in released {
        let item = format!("literal {name}");
        let Some(generated) = today.get(name).filter(|found| found.is_exhaustive.is_some()) else {
            broken.push(Broken::new(item, "it is gone"));
            continue;
        };
        let now = field_list(generated);
        if generated.is_exhaustive == Some(false) {
            broken.push(Broken::new(item, "it became non-exhaustive"));
        } else if now != *was {
            broken.push(Broken::new(item, format!("{was} became {now}")));
        }
    }
    broken
}

fn field_list(generated: &Generated) -> String {
    let names: Vec<&str> = generated.fields.iter().map(String::as_str).collect();
    format!("{{{}}}", names.join(", "))
}

/// The struct of each message by the message's name, from the protos below `root` and a list of `tests/api`.
fn generated_structs(root: &Path, api: &str) -> BTreeMap<String, Generated> {
    let mut is_exhaustive = BTreeMap::new();
    for line in api.lines() {
        if let Some((attributes, path)) = line.split_once("pub struct quorate_proto::v1::") {
            is_exhaustive.insert(normalize(path), !attributes.contains("non_exhaustive"));
        }
    }

    let files = compile(root, &["quorate/v1"]);
    let mut pending = Vec::new();
    for file in files.iter().filter(|file| file.package() == "quorate.v1") {
        pending
            .extend(file.message_type.iter().map(|message| (message.name().to_owned(), message)));
    }

    let mut structs = BTreeMap::new();
    while let Some((name, message)) = pending.pop() {
        for inner in &message.nested_type {
            // The entries of a map have no struct.
            if !inner.options.as_ref().is_some_and(|options| options.map_entry()) {
                pending.push((format!("{name}.{}", inner.name()), inner));
            }
        }
        let generated = Generated {
            fields: struct_fields(message),
            is_exhaustive: is_exhaustive.get(&normalize(&name)).copied(),
        };
        structs.insert(name, generated);
    }
    structs
}

fn struct_fields(message: &DescriptorProto) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for field in &message.field {
        // An optional field is described as a oneof of its own.
        let name = match oneof_of(message, field) {
            Some(oneof) if !field.proto3_optional() => oneof,
            _ => field.name(),
        };
        names.insert(name.to_owned());
    }
    names
}

/// Makes a message's name equal to the path of its struct, such as `OuterType.Inner` and `outer_type::Inner`.
fn normalize(name: &str) -> String {
    name.replace("::", ".").replace('_', "").to_lowercase()
}

/// Compiles the files in these folders of `proto/`.
fn compile(root: &Path, folders: &[&str]) -> Vec<FileDescriptorProto> {
    let folder = root.join("proto");
    let list = |name| fs::read_dir(folder.join(name)).expect("the interface is in proto/");
    let files = folders.iter().flat_map(list);
    let files = files.map(|entry| entry.expect("a readable folder").path());
    let files = files.filter(|path| path.extension().is_some_and(|ending| ending == "proto"));
    protox::compile(files, [&folder]).expect("the interface compiles").file
}

/// Every field, value and call by name, with what must not change.
pub(crate) fn of_tree(root: &Path) -> BTreeMap<String, String> {
    let mut items = BTreeMap::new();
    for file in &compile(root, &["quorate/v1", "etcd"]) {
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
    let oneof = oneof_of(message, field).map(|name| format!(" in {name}")).unwrap_or_default();
    format!("{} {label}{kind}{oneof}", field.number())
}

/// The name of the oneof that a field belongs to.
fn oneof_of<'a>(message: &'a DescriptorProto, field: &FieldDescriptorProto) -> Option<&'a str> {
    let index = usize::try_from(field.oneof_index?).ok()?;
    Some(message.oneof_decl.get(index)?.name())
}

fn short(name: &str) -> &str {
    name.trim_start_matches(".quorate.v1.")
}
