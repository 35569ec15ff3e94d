//! Queue names that include the name of the queue manager that receives the request.

use serde_json::json;

use crate::host::Dirs;

#[test]
fn a_read_with_the_managers_own_name_suggests_the_local_name() {
    let home = Dirs::new();
    let host = home.start();
    host.define("orders", json!({"trigger": "none"}));
    for response in [
        host.post("/v1/queues/orders@oncue/get", &[]),
        host.get("/v1/queues/orders@oncue/messages"),
    ] {
        let detail = response.expect(404).json()["detail"].to_string();
        assert!(detail.contains("use the local name"), "{detail}");
    }
}
