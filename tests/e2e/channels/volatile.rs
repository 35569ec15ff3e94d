//! Persistent messages do not reach a volatile queue manager unnoticed.

use super::site::Site;

#[test]
fn a_volatile_manager_refuses_a_move_and_raises_an_alarm_for_persistent_messages() {
    let (paris, mut berlin) = (Site::start("paris"), Site::new("berlin"));
    berlin.restart(&["--volatile"]);
    let rights = ["--transfer", "--put", "--get", "--browse"].map(|right| [right, "*"]);
    for (site, other) in [(&paris, &berlin), (&berlin, &paris)] {
        site.connect_with(other, &other.url, rights.as_flattened());
        site.says("queue define orders trigger=none home=paris", 0, "");
    }
    paris.says("queue move orders --to berlin", 4, "--volatile");
    berlin.define_plain("copies");
    berlin.says("check alarms", 0, "");
    paris.put("copies@berlin", b"x");
    berlin.wait_for_depth("copies", 1);
    berlin.says("check alarms", 1, "volatile-receiver");
}
