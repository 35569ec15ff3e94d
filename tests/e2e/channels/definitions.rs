//! Defining channels in definitions files and MQSC scripts.

use super::site::Site;
use crate::closed_port;

fn write(site: &Site, text: &str) {
    std::fs::write(site.home.path().join("file"), text).unwrap();
}

#[test]
fn an_export_brings_channels_to_another_host() {
    let (old, new) = (Site::start("paris"), Site::start("paris"));
    old.says("channel define berlin batch=9", 2, "--to URL");
    old.says(
        &format!("channel define berlin batch=9 --to {}", closed_port::url()),
        0,
        "",
    );
    old.says("exchange bind amq.fanout orders@berlin", 0, "is added");
    let (_, exported, _) = old.oncue("export");
    write(&new, &exported);
    new.says("apply -f file --dry-run", 0, "+ channel berlin batch = 9");
    new.get("/v1/channels/berlin").expect(404);
    new.says("apply -f file", 0, "changed");
    new.says("exchange bindings", 0, "queue orders@berlin");
    new.says("apply -f file", 0, "nothing to change");
    assert_eq!(new.oncue("export").1, exported);
    write(&new, "[channel.rome]\nbatsh = 1\n");
    new.says("apply -f file", 2, "did you mean \"batch\"");
}

#[test]
fn a_sender_channel_of_mqsc_carries_messages() {
    let (paris, berlin) = (Site::start("PARIS"), Site::start("BERLIN"));
    berlin.define_plain("ORDERS");
    let mqsc = |script: &str, code, wanted| {
        write(&paris, script);
        paris.says("mqsc -f file", code, wanted);
    };
    let address = format!(
        "CONNAME('127.0.0.1({})')",
        berlin.url.rsplit(':').next().unwrap()
    );
    let define = format!(
        "DEFINE CHANNEL(PARIS.TO.BERLIN) CHLTYPE(SDR) {address} XMITQ(OUT) TRPTYPE(TCP) +\n\
         SHORTRTY(10) SHORTTMR(60) MSGEXIT(' ') REPLACE"
    );
    mqsc(
        "DEFINE QLOCAL(OUT) USAGE(XMITQ) NOTRIGGER",
        0,
        "starts automatically",
    );
    mqsc(&define, 0, "--token-secret");
    mqsc(
        "PING CHANNEL(BERLIN)\nSTOP CHL(TO.BERLIN) MODE(FORCE)",
        4,
        "1 command done",
    );
    paris.set_secret("key", &berlin.token_for("paris", &["--transfer", "*"]));
    let alter = format!(
        "channel alter BERLIN token-secret=key ca-file={}",
        berlin.ca_file()
    );
    paris.says(&alter, 0, "");
    mqsc(&define, 0, "cannot set: token-secret, ca-file");
    paris.put("ORDERS@BERLIN", b"x");
    let other = format!("{define}\nDELETE CHANNEL(TEST.TO.BERLIN)");
    mqsc(&other, 4, "would both be the channel");
    mqsc("DISPLAY CHSTATUS(*) WHERE(STATUS EQ STOPPED)", 0, &address);
    mqsc("RESET CHANNEL(BERLIN) SEQNUM(1)", 4, "oncue channel reset");
    mqsc(
        "ALTER CHANNEL(BERLIN) SCYEXIT('check')",
        4,
        "no channel exits",
    );
    mqsc("DEFINE CHANNEL(IN) CHLTYPE(RCVR)", 4, "1 CHANNEL");
    mqsc("START CHANNEL(BERLIN)", 0, "");
    berlin.wait_for_depth("ORDERS", 1);
}
