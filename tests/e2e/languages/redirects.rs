//! The Rust and C kits follow redirects within the grant, and keep credentials from other origins.

use std::process::Command;

use serde_json::Value;

use super::project::Project;
use crate::host::Dirs;
use crate::network::server::{Server, authority};

/// Checks a kit's handler, whose case `redirect` posts `ping` with an `x-api-key` header.
pub fn check(project: &Project) {
    let home = Dirs::new();
    let tls = authority(home.path());
    let servers = [(); 3].map(|()| Server::start(&tls));
    let [own, other, denied] = servers
        .each_ref()
        .map(|it| format!("127.0.0.1:{}", it.port));
    let grants = format!("put = ['kit.out']\nhttp = ['http://{own}', 'http://{other}']");
    let manifest = format!("[process.grants]\n{grants}\n[queue.kit]");
    std::fs::write(home.path().join("kit.toml"), manifest).unwrap();
    for (path, wanted) in [
        ("moved/307?../a/./../show".to_owned(), "200 POST key ping"),
        ("moved/302?/show".to_owned(), "200 GET key "),
        (format!("moved/308?//{other}/show"), "200 POST no-key ping"),
        (format!("moved/303?http://{other}/show"), "200 GET no-key "),
        (format!("moved/307?http://{denied}/show"), "grants.http"),
        ("loop".to_owned(), "more than 10 times"),
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_oncue"))
            .args(["run", "-o", "json", "--manifest", "kit.toml"])
            .args([
                "--property",
                "case=redirect",
                "-t",
                &format!("http://{own}/{path}"),
            ])
            .arg(&project.component)
            .env("XDG_CACHE_HOME", home.path())
            .current_dir(home.path())
            .output()
            .unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let told = format!("{} {}", report["puts"], report["messages"]);
        assert!(told.contains(wanted), "{path}: {told}");
    }
    assert_eq!(servers[2].count(""), 0);
}
