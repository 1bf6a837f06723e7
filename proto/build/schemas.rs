//! Generates the schemas by which `src/decoded_size` measures a request, from the descriptors.

use std::collections::BTreeMap;

use heck::{ToShoutySnakeCase as _, ToSnakeCase as _, ToUpperCamelCase as _};
use protox::prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};

/// Returns a `Schema` constant for each request, and for each message with lists within one.
pub(crate) fn constants(pool: &DescriptorPool) -> String {
    let mut constants = BTreeMap::new();
    let mut pending = request_types(pool);
    while let Some(message) = pending.pop() {
        constants.insert(constant_name(&message), constant(&message));
        let kinds = message.fields().map(|field| field.kind());
        let nested = kinds.filter_map(|kind| kind.as_message().cloned());
        pending.extend(nested.filter(has_lists));
    }
    constants.into_values().collect()
}

/// Returns a call of the macro `requests!`, with the name, the type and the schema of each request.
pub(crate) fn requests(pool: &DescriptorPool) -> String {
    let row = |request: &MessageDescriptor| {
        let name = request.full_name();
        let rust_type = rust_type(request);
        let schema = constant_name(request);
        format!("    {name:?}, {rust_type}, {schema};\n")
    };
    let rows: String = request_types(pool).iter().map(row).collect();
    format!("requests! {{\n{rows}}}\n")
}

fn request_types(pool: &DescriptorPool) -> Vec<MessageDescriptor> {
    let mut requests = Vec::new();
    for service in pool.services() {
        for method in service.methods() {
            if !requests.contains(&method.input()) {
                requests.push(method.input());
            }
        }
    }
    requests
}

fn has_lists(message: &MessageDescriptor) -> bool {
    let is_repeated = |field: &FieldDescriptor| field.is_list() || field.is_map();
    all_fields(message, &[]).iter().any(is_repeated)
}

fn text_count(message: &MessageDescriptor) -> usize {
    let is_text = |field: &FieldDescriptor| field.kind() == Kind::String;
    all_fields(message, &[]).into_iter().filter(is_text).count()
}

/// Returns the fields of `message` and of all messages in it. `outer` names the messages around it.
fn all_fields(message: &MessageDescriptor, outer: &[&str]) -> Vec<FieldDescriptor> {
    let name = message.full_name();
    assert!(
        !outer.contains(&name),
        "{name} contains itself, and a request's schema cannot be recursive"
    );
    let outer = [outer, &[name]].concat();
    let mut fields = Vec::from_iter(message.fields());
    for field in message.fields() {
        if let Kind::Message(nested) = field.kind() {
            fields.extend(all_fields(&nested, &outer));
        }
    }
    fields
}

fn constant(message: &MessageDescriptor) -> String {
    let last_number = message.fields().map(|field| field.number()).max();
    let row = |number| match message.get_field(number) {
        Some(field) => format!("    {},\n", field_of(&field)),
        None => "    Field::Inline,\n".to_owned(),
    };
    let rows: String = (0..=last_number.unwrap_or(0)).map(row).collect();
    let name = constant_name(message);
    format!("const {name}: Schema = Schema::new(&[\n{rows}]);\n")
}

fn field_of(field: &FieldDescriptor) -> String {
    let value = match field.kind() {
        Kind::String => "Field::Texts(1)".to_owned(),
        Kind::Message(nested) if has_lists(&nested) => {
            format!("Field::Message(&{})", constant_name(&nested))
        }
        Kind::Message(nested) if text_count(&nested) > 0 => {
            format!("Field::Texts({})", text_count(&nested))
        }
        _ => "Field::Inline".to_owned(),
    };
    let constructor = match field.kind() {
        _ if field.is_map() => "map",
        _ if !field.is_list() => return value,
        Kind::String | Kind::Bytes | Kind::Message(_) => "items",
        _ => "numbers",
    };
    // The accessor lets the compiler supply the sizes of the generated types.
    let message = field.parent_message();
    let rust_type = rust_type(message);
    let rust_field = field.name().to_snake_case();
    let accessor = format!("|it: &{rust_type}| &it.r#{rust_field}");
    let name = format!("{}.{}", message.name(), field.name());
    format!("Field::List(&List::{constructor}({name:?}, {accessor}, {value}))")
}

fn constant_name(message: &MessageDescriptor) -> String {
    message.full_name().to_shouty_snake_case()
}

/// Returns the path of the type that prost generates for `message`.
fn rust_type(message: &MessageDescriptor) -> String {
    let name = message.name().to_upper_camel_case();
    format!("{}::{name}", rust_module(message))
}

fn rust_module(message: &MessageDescriptor) -> String {
    if let Some(parent) = message.parent_message() {
        let name = parent.name().to_snake_case();
        return format!("{}::{name}", rust_module(&parent));
    }
    match message.package_name() {
        "huntlog.v1" => "crate::v1".to_owned(),
        "huntlog.peer.v1" => "crate::peer".to_owned(),
        package => panic!("the Rust module of the package {package} is not known"),
    }
}
