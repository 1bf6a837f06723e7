//! The OpenAPI document. Paths come from the table of routes, and the schemas of events from their
//! parser. `openapi.json` has the rest, with each route's response under the route's name.

use http::Method;
use serde_json::{Value, json};

use super::append::{ATTEMPT_HEADER, KEY_HEADER, WINDOW_HEADER};
use super::preconditions::{IF_MATCH, IF_NONE_MATCH};
use super::query::{Parameter, Type};
use super::route::Route;
use super::stream::LAST_ID_HEADER;

pub(super) fn document(routes: &[Route]) -> Value {
    let mut document: Value =
        serde_json::from_str(include_str!("openapi.json")).expect("it is tested");
    document["info"]["version"] = env!("CARGO_PKG_VERSION").into();
    for (name, schema) in huntlog_json::event_schemas() {
        document["components"]["schemas"][name] = schema;
    }
    for route in routes {
        document["paths"][route.path][route.method.as_str().to_lowercase()] = operation(route);
    }
    document
}

fn operation(route: &Route) -> Value {
    let component = |kind, name| json!({"$ref": format!("#/components/{kind}/{name}")});
    let ids = route
        .path
        .split('/')
        .filter_map(|it| it.strip_prefix('{')?.strip_suffix('}'));
    let mut parameters = Vec::from_iter(ids.map(|name| component("parameters", name)));
    parameters.extend(
        route
            .parameters
            .iter()
            .map(|Parameter(name, kind, description)| {
                let schema = match kind {
                    Type::Text => json!({"type": "string"}),
                    Type::Number => json!({"type": "integer", "minimum": 0}),
                    Type::Flag => json!({"type": "boolean"}),
                    Type::List => json!({"type": "array", "items": {"type": "string"}}),
                };
                json!({"name": name, "in": "query", "description": description, "schema": schema})
            }),
    );
    let mut operation = json!({
        "operationId": route.name,
        "summary": route.summary,
        "x-grpc-method": route.rpc,
        "responses": {"200": component("responses", route.name), "default": component("responses", "problem")},
    });
    if route.method == Method::POST {
        let headers = [
            KEY_HEADER,
            WINDOW_HEADER,
            ATTEMPT_HEADER,
            IF_MATCH,
            IF_NONE_MATCH,
        ];
        parameters.extend(headers.map(|name| component("parameters", name)));
        operation["requestBody"] = component("requestBodies", route.name);
    } else if route.name == "streamEvents" {
        parameters.push(component("parameters", LAST_ID_HEADER));
    }
    operation["parameters"] = parameters.into();
    operation
}
