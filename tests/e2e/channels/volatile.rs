//! Persistent messages do not reach a volatile queue manager unnoticed.

use super::site::Site;

/// Returns Paris and the volatile Berlin. The queue `orders` has the given `home`.
fn pair(home: &str) -> (Site, Site) {
    let (paris, mut berlin) = (Site::start("paris"), Site::new("berlin"));
    berlin.restart(&["--volatile"]);
    let rights = ["--transfer", "--put", "--get", "--browse"].map(|right| [right, "*"]);
    for (site, other) in [(&paris, &berlin), (&berlin, &paris)] {
        site.connect_with(other, &other.url, rights.as_flattened());
        site.says(
            &format!("queue define orders trigger=none home={home}"),
            0,
            "",
        );
    }
    (paris, berlin)
}

fn wait_for_alarm(site: &Site) {
    crate::wait::until("the alarm", || {
        site.oncue("alarms").1.contains("volatile-receiver")
    });
}

#[test]
fn a_volatile_manager_refuses_a_move_and_raises_an_alarm_for_persistent_messages() {
    let (paris, berlin) = pair("paris");
    paris.says("queue move orders --to berlin", 4, "--volatile");
    berlin.define_plain("copies");
    berlin.says("check alarms", 0, "");
    paris.put("copies@berlin", b"x");
    berlin.wait_for_depth("copies", 1);
    wait_for_alarm(&berlin);
}

#[test]
fn a_volatile_home_raises_the_alarm_for_a_forwarded_put() {
    let (paris, berlin) = pair("berlin");
    paris.put("orders", b"x");
    wait_for_alarm(&berlin);
}
