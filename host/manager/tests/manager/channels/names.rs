//! The name by which others know a manager.

use oncue_store::Store as _;

use super::{Site, options, pair};

fn start_as(site: &Site, setting: &str) -> Site {
    site.store.close();
    Site::open(setting, site.home.clone(), options())
}

#[test]
fn a_manager_can_be_renamed_until_its_first_batch_at_either_end() {
    let (mut paris, mut berlin) = pair();
    paris.stop();
    let mut lyon = start_as(&paris, "lyon");
    lyon.start();
    lyon.order("m", &mut berlin);
    for (site, name) in [(lyon, "lyon"), (berlin, "berlin")] {
        assert_eq!(start_as(&site, "forgotten").rig.handle.manager_name(), name);
    }
}

#[test]
fn a_manager_that_is_a_home_keeps_its_name() {
    let mut berlin = Site::new("berlin");
    berlin.rig.define("orders", &[("home", "berlin")]);
    berlin.rig.put("orders", "m");
    let again = start_as(&berlin, "forgotten");
    assert_eq!(again.rig.handle.manager_name(), "berlin");
}

#[test]
fn a_manager_that_has_sent_without_a_name_can_be_given_one() {
    let (paris, mut berlin) = pair();
    let mut nameless = start_as(&paris, "oncue");
    nameless.order("one", &mut berlin);
    let mut rome = start_as(&nameless, "rome");
    rome.order("two", &mut berlin);
    assert!(rome.channel().detail.unwrap().contains("renamed"));
    rome.reset(super::ResetChoice::Resend);
    rome.send_to(&mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one", "two"]);
}
