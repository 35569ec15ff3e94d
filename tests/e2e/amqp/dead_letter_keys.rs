//! Who may choose the routing keys with which a queue dead-letters a message.

use super::client::{Client, Kind};
use super::frames::{Field, Properties};
use super::start;
use crate::auth::token;
use crate::host::Dirs;

#[test]
fn choosing_the_keys_of_dead_letters_needs_publish_on_their_exchange() {
    let dirs = Dirs::new();
    let admin = token(&dirs, &["ops", "--role", "admin"]);
    let [shop, trusted] = [("shop", "amq.fanout"), ("trusted", "amq.*")].map(|(name, publish)| {
        let grants = format!(
            "{name} --role application --put jobs* --get jobs* --subscribe amq.* \
             --publish {publish}"
        );
        token(&dirs, &Vec::from_iter(grants.split(' ')))
    });
    let (_host, address) = start(&dirs, &[]);
    let admin = &mut Client::login(&address, "", &admin).unwrap();
    let shop = &mut Client::login(&address, "", &shop).unwrap();
    let trusted = &mut Client::login(&address, "", &trusted).unwrap();
    let exchange = || ("x-dead-letter-exchange", Field::from("amq.topic"));
    let fixed = [exchange(), ("x-dead-letter-routing-key", "failed".into())];
    for (queue, arguments) in [("jobs", &[exchange()][..]), ("jobs-fixed", &fixed[..])] {
        admin.declare_with(queue, Kind::Durable, arguments).unwrap();
    }

    assert_eq!(shop.bind("jobs", "amq.fanout", "").unwrap_err().code, 403);
    shop.bind("jobs-fixed", "amq.fanout", "").unwrap();
    trusted.bind("jobs", "amq.fanout", "").unwrap();
    // An existing binding may be repeated.
    shop.bind("jobs", "amq.fanout", "").unwrap();

    let reply = "amq.rabbitmq.reply-to.refund";
    let with = |name: &str, key: &str| Properties {
        headers: Some(vec![(name.to_owned(), Field::Array(vec![key.into()]))]),
        ..Properties::default()
    };
    for (key, properties) in [
        ("jobs", with("BCC", reply)),
        ("jobs", with("CC", "jobs.refund")),
        (reply, with("BCC", "jobs")),
    ] {
        shop.publish("", key, &properties, "refused");
        assert_eq!(shop.declare("jobs", Kind::Passive).unwrap_err().code, 403);
    }
    shop.put("jobs", "plain");
    shop.publish("", "jobs-fixed", &with("CC", "jobs.refund"), "fixed");
    assert_eq!(shop.drain("jobs"), ["plain"]);
    assert_eq!(shop.drain("jobs-fixed"), ["fixed"]);
    trusted.publish("", "jobs", &with("CC", "jobs.refund"), "trusted");
    assert_eq!(trusted.drain("jobs"), ["trusted"]);
}
