//! Removing an exchange's alternate or subscribers needs the rights to add them.

use oncue_access::identity::{Grants, Role};
use oncue_core::definition::QueuePatch;
use oncue_manager::contract::plugin::PluginDefinitions;
use oncue_manager::contract::routing::ExchangeAttributes;
use serde_json::json;

use crate::diversion::{SETS, definer, start};
use crate::guarded::{Guarded, patterns};
use crate::manifest_values::install_manifest;

const SHOP: &str = "/v1/exchanges/shop";

#[tokio::test]
async fn removing_an_alternate_or_a_subscriber_needs_the_rights_to_add_it() {
    for (attribute, value, first_permitted) in [
        ("alternate", json!("amq.fanout"), 2),
        ("subscribers", json!(["audit"]), 1),
    ] {
        let set = json!({"exchange": {"shop": {"type": "direct", attribute: value}}});
        let publisher = Grants {
            publish: patterns(&["amq.fanout"]),
            ..definer(&[], &["shop"])
        };
        let grants = [definer(&[], &[]), definer(&[], &["shop"]), publisher];
        let (guarded, made) = start(set.clone(), grants).await;
        let without = || json!({"exchange": {"shop": {"type": "direct"}}});
        for token in &made[..first_permitted] {
            guarded.json(token, "POST", SETS, without()).await.is(403);
            guarded.call(token, "DELETE", SHOP).await.is(403);
        }
        let token = &made[first_permitted];
        guarded.json(token, "POST", SETS, without()).await.is(200);
        guarded.json(token, "POST", SETS, set).await.is(200);
        guarded.call(token, "DELETE", SHOP).await.is(204);
    }
}

#[tokio::test]
async fn deleting_a_manifests_exchange_needs_the_rights_to_restore_its_subscribers() {
    let grants = [&[][..], &["shop"], &[]].map(|subscribe| definer(&[], subscribe));
    let (guarded, made) = start(json!({}), grants).await;
    let listed = json!({"type": "direct", "subscribers": ["audit"]});
    let listed = ExchangeAttributes::parse(&serde_json::from_value(listed).expect("a table"), None);
    let mut manifest = PluginDefinitions {
        queues: vec![("work".parse().expect("a name"), QueuePatch::default())],
        ..PluginDefinitions::default()
    };
    manifest.routing.exchanges = vec![("shop".parse().expect("a name"), listed.expect("valid"))];
    install_manifest(&guarded, manifest).await;
    let withdrawal = json!({"subscribers": []});
    guarded
        .json(&made[1], "PUT", SHOP, withdrawal)
        .await
        .is(200);
    guarded.call(&made[0], "DELETE", SHOP).await.is(403);
    let auto_delete = || json!({"type": "direct", "auto-delete": true});
    let set = json!({"exchange": {"shop": auto_delete()}});
    guarded.json(&made[0], "POST", SETS, set).await.is(403);
    guarded
        .json(&made[0], "PUT", SHOP, auto_delete())
        .await
        .is(403);
    guarded.call(&made[1], "DELETE", SHOP).await.is(204);
}

#[tokio::test]
async fn deleting_an_exchange_that_feeds_anothers_queue_needs_subscribe() {
    let set = json!({
        "exchange": {"shop": {"type": "fanout"}},
        "binding": [{"exchange": "shop", "queue": "a"}],
    });
    let grants = [&[][..], &["shop"], &[]].map(|subscribe| Grants {
        define: Vec::new(),
        ..definer(&[], subscribe)
    });
    let (guarded, made) = start(set, grants).await;
    let path = format!("{SHOP}?force=true");
    guarded.call(&made[0], "DELETE", &path).await.is(403);
    guarded.call(&made[1], "DELETE", &path).await.is(204);
}

#[tokio::test]
async fn concurrent_changes_of_an_exchange_both_apply() {
    let (guarded, admin, _) = Guarded::with(&[]).await;
    let change = |patch| guarded.json(&admin, "PUT", SHOP, patch);
    for _ in 0..10 {
        change(json!({"type": "direct", "alternate": null, "internal": false})).await;
        let alternate = change(json!({"alternate": "amq.fanout"}));
        tokio::join!(alternate, change(json!({"internal": true})));
        let view = guarded.call(&admin, "GET", SHOP).await.json();
        assert_eq!(view["alternate"], "amq.fanout");
        assert_eq!(view["internal"], true);
    }
}

#[tokio::test]
async fn an_operator_cannot_remove_an_alternate_by_deleting_its_exchange() {
    let (guarded, admin, made) = Guarded::with(&[("ops", Role::Operator, definer(&[], &[]))]).await;
    let definition = json!({"type": "direct", "alternate": "amq.fanout"});
    guarded.json(&admin, "PUT", SHOP, definition).await.is(201);
    guarded.call(&made[0], "DELETE", SHOP).await.is(403);
    let removal = json!({"alternate": null});
    guarded.json(&admin, "PUT", SHOP, removal).await.is(200);
    guarded.call(&made[0], "DELETE", SHOP).await.is(204);
}
