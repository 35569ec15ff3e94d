//! A request is classified as the router routes it.

use axum::http::Method;
use oncue_service::Operation::{self, *};

use super::Endpoint;
use crate::options::ServerOptions;

#[test]
fn a_route_is_found_as_the_router_finds_it() {
    let endpoints = crate::routes::site(&ServerOptions::default()).endpoints;
    let check = |method: Method, path: &str, operation: Operation, object: Option<&str>| {
        let found = endpoints.find(&method, path, None);
        let [name, _] = found.names(path);
        assert_eq!(
            (found.operation, name.as_deref()),
            (operation, object),
            "{method} {path}"
        );
    };
    let put = |path, queue| check(Method::POST, path, PutMessage, Some(queue));
    put("/v1/queues/a/messages", "a");
    put("/v1/queues/%61%62/messages", "ab");
    put("/v1/queues/a%2fb/messages", "a/b");
    put("/v1/queues/a%/messages", "a%");
    check(
        Method::GET,
        "/v1/queues/a/messages",
        BrowseMessages,
        Some("a"),
    );
    check(
        Method::HEAD,
        "/v1/queues/a/messages/x",
        ShowMessage,
        Some("a"),
    );
    check(Method::POST, "/v1/queues/a/messages/", UnknownChange, None);
    check(Method::POST, "//v1/queues/a/messages", UnknownChange, None);
    check(Method::GET, "/v1/queues", ListQueues, None);
    check(Method::GET, "/v1/queues/", UnknownRead, None);
    check(Method::TRACE, "/v1/queues", UnknownChange, None);
    check(Method::GET, "/livez", Livez, None);
    check(Method::GET, "/v1", UnknownRead, None);
    check(Method::GET, "/status", ShowStatus, None);
    check(Method::GET, "/queues/a/explain", ExplainQueue, Some("a"));
    check(Method::GET, "/v1/v1/status", UnknownRead, None);
    check(Method::GET, "/nowhere", UnknownRead, None);
    assert_eq!(
        endpoints.find(&Method::POST, "/v1/queues/a/messages", None),
        Endpoint::PUT
    );
}

#[test]
fn a_put_from_a_form_is_not_repeated() {
    let form = Endpoint {
        is_page: true,
        ..Endpoint::PUT
    };
    assert_eq!(Endpoint::PUT.effect(), oncue_service::Effect::Put);
    assert_eq!(form.effect(), oncue_service::Effect::Change);
}

#[test]
fn only_a_queues_own_get_waits() {
    let endpoints = crate::routes::site(&ServerOptions::default()).endpoints;
    for (path, waits) in [
        ("/v1/queues/orders/get", true),
        ("/v1/queues/get", false),
        ("/v1/queues/get/messages", false),
        ("/v1/queues/a/messages/get", false),
    ] {
        let found = endpoints.find(&Method::POST, path, None);
        assert_eq!(found.operation == GetMessages, waits, "{path}");
    }
    let plugins = |query| {
        endpoints
            .find(&Method::GET, "/v1/plugins", Some(query))
            .operation
    };
    assert_eq!(plugins("max=1&w%61it=1s"), AwaitPlugins);
    assert_eq!(plugins("cursor=wait"), ListPlugins);
}

#[test]
fn every_route_of_the_document_has_an_operation_of_its_own() {
    let endpoints = crate::routes::site(&ServerOptions::default()).endpoints;
    let document = serde_json::to_value(crate::openapi()).expect("JSON");
    let mut seen = std::collections::BTreeSet::from([UnknownRead, UnknownChange]);
    for (path, item) in document["paths"].as_object().expect("paths") {
        for method in item.as_object().expect("methods").keys() {
            let method = method.to_uppercase().parse().expect("a method");
            let found = endpoints.find(&method, path, None);
            assert!(seen.insert(found.operation), "{method} {path}: {found:?}");
        }
    }
}
