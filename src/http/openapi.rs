//! The OpenAPI document, and Swagger UI at `/docs`, which displays it without requests to other
//! hosts.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, Uri};
use axum::response::{IntoResponse, Redirect};
use axum::routing::get;
use bytes::Bytes;
use serde_json::{Value, json};
use utoipa::openapi::path::PathItem;
use utoipa::openapi::request_body::RequestBody;
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::openapi::{Content, RefOr, Required, Schema};
use utoipa::{Modify, OpenApi};
use utoipa_swagger_ui::Config;

use super::AppState;
use super::openapi_3_0::in_version_3_0;
use super::option_values::{Flag, PageLimit};
use super::problem::no_such_route;
use super::response::{EXAMPLE_LEASE_ID, in_frames};
use super::site::guide;
use crate::protocol::{FencingToken, LeaseId};

const SWAGGER_START: &str = include_str!("site/assets/swagger-initializer.js");

/// The parts of the document that do not belong to a route.
#[derive(OpenApi)]
#[openapi(
    info(
        title = "redlockd",
        description = "Distributed locks with fencing tokens, for any program that speaks HTTP. The path names the lock, and the method is the action. A 2xx response to an acquire always means that you hold the lock.",
        contact(name = "The redlockd authors"),
        license(name = "MIT OR Apache-2.0", identifier = "MIT OR Apache-2.0"),
    ),
    // Only query parameters and headers refer to these schemas. utoipa collects the others from the
    // bodies.
    components(schemas(FencingToken, Flag, LeaseId, PageLimit)),
    security((), ("token" = [])),
    modifiers(&BearerToken),
    servers((url = "/", description = "This gateway")),
    tags(
        (name = "locks", description = "Acquire, extend, release and inspect locks."),
        (name = "semaphores", description = "Take one of several slots."),
        (name = "operations", description = "Health, nodes and metrics."),
    ),
)]
pub(crate) struct Document;

/// Adds the bearer token security scheme. A gateway without authentication needs no token.
struct BearerToken;

impl Modify for BearerToken {
    fn modify(&self, document: &mut utoipa::openapi::OpenApi) {
        let description = "An API token created by `redlockd token new`, or a JSON Web Token. A gateway without authentication needs none.";
        let scheme = HttpBuilder::new()
            .scheme(HttpAuthScheme::Bearer)
            .description(Some(description))
            .build();
        let components = document.components.get_or_insert_default();
        components.add_security_scheme("token", SecurityScheme::Http(scheme));
    }
}

/// Returns the OpenAPI document of the whole service.
pub fn openapi() -> utoipa::openapi::OpenApi {
    post_process(super::documented_routes().1)
}

/// Returns the document for Swagger UI. Its acquire examples have a lease id too, so that the
/// extend and release examples work afterwards.
fn for_swagger_ui(mut document: Value) -> String {
    let paths = document["paths"].as_object_mut().into_iter().flatten();
    for (_, operations) in paths {
        let parameters = operations.pointer_mut("/post/parameters");
        for parameter in parameters
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            if parameter["name"] == "Lease-Id" {
                parameter["example"] = EXAMPLE_LEASE_ID.into();
            }
        }
    }
    // A relative URL, because a reverse proxy may serve the gateway under a path prefix.
    document["servers"][0]["url"] = "..".into();
    document.to_string()
}

/// Adds a viewport to Swagger UI's page, which has none. A phone would lay it out 980 px wide.
fn with_viewport(page: &[u8]) -> Bytes {
    let head = r#"<head><meta name="viewport" content="width=device-width, initial-scale=1">"#;
    let page = String::from_utf8_lossy(page);
    page.replacen("<head>", head, 1).into()
}

/// Serves the document at `/openapi.json`, and Swagger UI at `/docs`.
pub(crate) fn router(document: utoipa::openapi::OpenApi) -> Router<AppState> {
    let document = json!(post_process(document));
    let public = Bytes::from(document.to_string());
    let older = Bytes::from(in_version_3_0(document.clone()).to_string());
    let page = for_swagger_ui(document);
    let config = Arc::new(Config::default()); // Unused, because the start script is our own.
    let asset = get(
        move |State(state): State<AppState>, uri: Uri, headers: HeaderMap| {
            let config = Arc::clone(&config);
            async move {
                let path = uri.path().trim_start_matches("/docs/");
                if let Some(page) = guide(path, &state, &headers) {
                    return page;
                }
                let Ok(Some(file)) = utoipa_swagger_ui::serve(path, config) else {
                    return no_such_route(uri).await.into_response();
                };
                let bytes = match file.bytes {
                    _ if file.content_type == "text/html" => with_viewport(&file.bytes),
                    Cow::Borrowed(bytes) => Bytes::from_static(bytes),
                    Cow::Owned(bytes) => bytes.into(),
                };
                in_frames(&file.content_type, bytes, ())
            }
        },
    );
    Router::new()
        .route(
            "/openapi.json",
            get(async move || in_frames("application/json", public, ())),
        )
        .route(
            "/openapi-3.0.json",
            get(async move || in_frames("application/json", older, ())),
        )
        .route(
            "/docs/openapi.json",
            get(async move || {
                // Each reader gets a random lease id, because two with the same id would share a
                // lock.
                let lease_id = LeaseId::from_random(rand::random());
                let page = page.replace(EXAMPLE_LEASE_ID, lease_id.reveal());
                in_frames("application/json", page.into(), ())
            }),
        )
        .route(
            "/docs/swagger-initializer.js",
            get(async || in_frames("text/javascript", SWAGGER_START.into(), ())),
        )
        .route("/docs", get(async || Redirect::to("docs/")))
        .route("/docs/", asset.clone())
        .route("/docs/{*file}", asset)
}

/// Merges each `allOf` schema into a single object schema. Code generators warn otherwise.
fn flatten(schemas: &mut BTreeMap<String, RefOr<Schema>>) {
    let all = schemas.clone();
    let object = |schema: &RefOr<Schema>| match schema {
        RefOr::Ref(to) => match all.get(to.ref_location.rsplit('/').next()?)? {
            RefOr::T(Schema::Object(object)) => Some(object.clone()),
            _ => None,
        },
        RefOr::T(Schema::Object(object)) => Some(object.clone()),
        RefOr::T(_) => None,
    };
    for schema in schemas.values_mut() {
        let RefOr::T(Schema::AllOf(parts)) = schema else {
            continue;
        };
        let parts = parts.items.iter().filter_map(object);
        let whole = parts.reduce(|mut whole, part| {
            whole.properties.extend(part.properties);
            whole.required.extend(part.required);
            whole
        });
        *schema = RefOr::T(Schema::Object(whole.unwrap_or_default()));
    }
}

/// Post-processes the generated document: flattens schemas, replaces axum's `{*key}` with OpenAPI's
/// `{key}`, and marks request bodies without required options as optional.
fn post_process(mut document: utoipa::openapi::OpenApi) -> utoipa::openapi::OpenApi {
    document
        .components
        .iter_mut()
        .for_each(|components| flatten(&mut components.schemas));
    let schemas = document
        .components
        .iter()
        .flat_map(|components| &components.schemas);
    let can_be_empty = |schema: &RefOr<Schema>| match schema {
        RefOr::T(Schema::Object(options)) => options.required.is_empty(),
        _ => false,
    };
    let optional: BTreeSet<_> = schemas
        .filter(|(_, schema)| can_be_empty(schema))
        .map(|(name, _)| format!("#/components/schemas/{name}"))
        .collect();
    let is_optional = |body: &RequestBody| {
        let mut contents = body.content.values();
        contents.all(|content| match content {
            RefOr::T(Content {
                schema: Some(RefOr::Ref(to)),
                ..
            }) => optional.contains(&to.ref_location),
            _ => false,
        })
    };
    let paths = std::mem::take(&mut document.paths.paths);
    let finish = |(path, mut item): (String, PathItem)| {
        for operation in [&mut item.post, &mut item.put].into_iter().flatten() {
            if let Some(RefOr::T(body)) = &mut operation.request_body
                && is_optional(body)
            {
                body.required = Some(Required::False);
                let text = "The options. All have a default, so the body is optional.";
                body.description = Some(text.to_owned());
            }
        }
        (path.replace("{*", "{"), item)
    };
    document.paths.paths = paths.into_iter().map(finish).collect();
    document
}
