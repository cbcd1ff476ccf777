//! Limits and rules that prost-reflect does not check. It panics or runs for long without some.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Label, ProtoEnum, ProtoFile, ProtoMessage, Type, bounds, merged, qualified};
use super::options;

/// Limit on a name together with its package and the messages around it.
pub(super) const NAME_BYTES_MAX: usize = 512;
/// Limit on the parts of such a name. Resolving a type takes one lookup for each.
const NAME_PARTS_MAX: usize = 50;
const EXTENSION_RANGES_MAX: usize = 100;
/// The library visits all fields of a oneof whenever it sets one.
const ONEOF_FIELDS_MAX: usize = 1000;

fn check_name(scope: &str, name: &str) -> Result<(), String> {
    if scope.len() + name.len() >= NAME_BYTES_MAX {
        return Err(format!("a name is longer than {NAME_BYTES_MAX} bytes"));
    }
    let is_valid = name.starts_with(|it: char| !it.is_ascii_digit())
        && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
    if is_valid { Ok(()) } else { Err(format!("{name:?} is not a valid name")) }
}

fn check_scope(scope: &str) -> Result<(), String> {
    if scope.len() > NAME_BYTES_MAX || scope.split('.').count() > NAME_PARTS_MAX {
        return Err(format!(
            "a name has more than {NAME_BYTES_MAX} bytes or {NAME_PARTS_MAX} nested parts"
        ));
    }
    Ok(())
}

fn check_enum_names(scope: &str, it: &ProtoEnum) -> Result<(), String> {
    check_name(scope, &it.name)?;
    it.values.iter().try_for_each(|it| check_name(scope, &it.name))
}

/// Must precede every other walk of a file, since a walk copies each message's full name.
pub(super) fn check_names(file: &mut ProtoFile) -> Result<(), String> {
    let package = &file.package;
    check_scope(package)?;
    if !package.is_empty() {
        package.split('.').try_for_each(|it| check_name("", it))?;
    }
    file.messages.iter().try_for_each(|it| check_name(package, &it.name))?;
    file.extensions.iter().try_for_each(|it| check_name(package, &it.name))?;
    file.enums.iter().try_for_each(|it| check_enum_names(package, it))?;
    for service in &file.services {
        check_name(package, &service.name)?;
        service.methods.iter().try_for_each(|it| check_name(package, &it.name))?;
    }
    file.try_each_message(|scope, message| {
        check_scope(scope)?;
        (message.fields.iter().chain(&message.extensions).map(|it| &it.name))
            .chain(message.messages.iter().map(|it| &it.name))
            .chain(message.oneofs.iter().map(|it| &it.name))
            .try_for_each(|it| check_name(scope, it))?;
        message.enums.iter().try_for_each(|it| check_enum_names(scope, it))
    })
}

/// Checks a file whose type names are resolved.
pub(super) fn check_rules(file: &mut ProtoFile, is_new: bool) -> Result<(), String> {
    let is_proto3 = file.syntax == "proto3";
    let check_enums = |scope: &str, enums: &[ProtoEnum]| {
        enums.iter().filter(|_| is_new).try_for_each(|it| {
            check_enum(it, is_proto3)
                .map_err(|error| format!("enum {}: {error}", qualified(scope, &it.name)))
        })
    };
    check_enums(&file.package, &file.enums)?;
    file.try_each_message(|name, message| {
        check_structure(name, message)
            .and_then(|()| if is_new { check_new_message(message, is_proto3) } else { Ok(()) })
            .map_err(|error| format!("message {name}: {error}"))?;
        check_enums(name, &message.enums)
    })
}

fn check_structure(name: &str, message: &ProtoMessage) -> Result<(), String> {
    if message.extension_ranges.len() > EXTENSION_RANGES_MAX {
        return Err(format!("it has more than {EXTENSION_RANGES_MAX} extension ranges"));
    }
    let mut numbers = BTreeSet::new();
    let mut oneof_sizes = BTreeMap::new();
    for field in &message.fields {
        let size =
            field.oneof.map(|it| *oneof_sizes.entry(it).and_modify(|it| *it += 1).or_insert(1));
        if size > Some(ONEOF_FIELDS_MAX) {
            return Err(format!("a oneof has more than {ONEOF_FIELDS_MAX} fields"));
        }
        if !numbers.insert(field.number) {
            return Err(format!("field {} repeats the number {}", field.name, field.number));
        }
        if field.oneof.is_some() && field.label() != Label::Optional {
            return Err(format!("field {} is in a oneof, so it cannot have a label", field.name));
        }
    }
    let single = |number: i32| {
        let field = message.fields.iter().find(|it| it.number == number)?;
        (field.label() == Label::Optional && field.oneof.is_none()).then(|| field.kind())
    };
    if options::is_map_entry(message) {
        use Type::{Bytes, Double, Enum, Float, Group, Message};
        if message.fields.len() != 2
            || matches!(single(1), None | Some(Double | Float | Bytes | Enum | Group | Message))
            || matches!(single(2), None | Some(Group))
        {
            return Err(
                "a map entry needs exactly a key (1) and a value (2), and the key must be \
                        an integer, a bool or a string"
                    .to_owned(),
            );
        }
    }
    // The library reads these options by the schema's own definition, and panics on another type.
    let flag = match name {
        "google.protobuf.MessageOptions" => options::MAP_ENTRY,
        "google.protobuf.FieldOptions" => options::PACKED,
        "google.protobuf.EnumOptions" => options::ALLOW_ALIAS,
        _ => return Ok(()),
    };
    if single(flag as i32) != Some(Type::Bool) {
        return Err("it differs from the standard message of this name".to_owned());
    }
    Ok(())
}

fn check_new_message(message: &ProtoMessage, is_proto3: bool) -> Result<(), String> {
    if is_proto3 && !message.extension_ranges.is_empty() {
        return Err("proto3 has no extension ranges".to_owned());
    }
    let mut json_names = BTreeSet::new();
    if let Some(field) =
        message.fields.iter().find(|it| is_proto3 && !json_names.insert(it.json_name()))
    {
        return Err(format!("field {} has the JSON name of another field", field.name));
    }
    check_reserved(bounds(&message.extension_ranges, false), &[], std::iter::empty())?;
    let fields = message.fields.iter().map(|it| (&it.name, it.number));
    check_reserved(bounds(&message.reserved, false), &message.reserved_names, fields)
}

fn check_enum(it: &ProtoEnum, is_proto3: bool) -> Result<(), String> {
    if is_proto3 && it.values.first().is_some_and(|it| it.number != 0) {
        return Err("the first value must be 0 in proto3".to_owned());
    }
    let mut numbers = BTreeSet::new();
    if let Some(alias) = it.values.iter().find(|it| !numbers.insert(it.number))
        && options::flag("EnumOptions", &it.options, options::ALLOW_ALIAS) != Some(true)
    {
        return Err(format!("{} repeats a number, which needs the option allow_alias", alias.name));
    }
    let values = it.values.iter().map(|it| (&it.name, it.number));
    check_reserved(bounds(&it.reserved, true), &it.reserved_names, values)
}

fn check_reserved<'a>(
    ranges: Vec<(i32, i32)>,
    names: &[String],
    members: impl Iterator<Item = (&'a String, i32)>,
) -> Result<(), String> {
    if let Some((first, last)) = ranges.iter().find(|it| it.0 > it.1) {
        return Err(format!("the range {first} to {last} is empty"));
    }
    let (ranges, names) = (merged(ranges), BTreeSet::from_iter(names));
    for (name, number) in members {
        if names.contains(name) {
            return Err(format!("the name {name} is reserved"));
        }
        if ranges.get(ranges.partition_point(|it| it.1 < number)).is_some_and(|it| it.0 <= number) {
            return Err(format!("{name} has the reserved number {number}"));
        }
    }
    Ok(())
}
