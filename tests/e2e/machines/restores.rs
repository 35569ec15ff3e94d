//! A queue manager goes back to a backup. The channel must stop before it has sent anything, say
//! why, and go on after an operator's reset.

use serde_json::Value;

use super::scene::{Scene, start};
use crate::channels::site::Site;
use crate::shared::proxy::Damage;
use crate::work::DEAD_LETTERS;

impl Scene {
    /// The backup has orders that are delivered after it. The ledger shows if they are sent again,
    /// or if new ones are taken for repeats.
    pub fn restore_sender(&mut self, orders: usize) {
        self.channel_line.partition(Damage::Cut);
        self.put(orders);
        self.paris.says("backup saved --force", 0, "");
        self.channel_line.heal();
        self.put(orders);
        self.wait_for_delivery();
        let received = self.received();
        restore(&mut self.paris);
        self.expect_stop("sender-restored", "may arrive twice");
        assert_eq!(self.received(), received);

        self.paris
            .says("channel reset berlin --set-aside --yes", 0, "");
        assert_eq!(self.paris.depth(DEAD_LETTERS), orders as u64);
        self.paris
            .post(&format!("/v1/queues/{DEAD_LETTERS}/clear"), &[])
            .expect(200);
    }

    /// What arrived after the backup is gone, and the channel names those batches. Orders that
    /// were handled after it are handled again, by workers that have outlived the old store.
    pub fn restore_receiver(&mut self, orders: usize) {
        self.berlin.trigger("running-total", false);
        self.put(orders);
        self.wait_for_delivery();
        let received = self.received();
        self.berlin.says("backup saved --force", 0, "");
        self.berlin.trigger("running-total", true);
        // No order of the ledger's, which would find it if it came again.
        self.paris.put("echo@berlin", br#"{"amount": 0}"#);
        self.wait_for_delivery();
        restore(&mut self.berlin);
        self.berlin.trigger("running-total", true);
        let lost = received[0].as_u64().unwrap() + 1;
        self.expect_stop(
            "receiver-restored",
            &format!("batches {lost} to {lost} may be lost"),
        );
        assert_eq!(self.received(), received);

        self.paris
            .says("channel reset berlin --resend --yes", 0, "");
    }

    /// The last batch that `berlin` has committed, and the messages of all.
    fn received(&self) -> [Value; 2] {
        let view = self.berlin.get("/v1/channels").expect(200).json();
        ["last-batch", "messages"].map(|name| view["senders"][0][name].clone())
    }

    /// Orders are put before the channel has stopped, and after.
    fn expect_stop(&self, cause: &str, words: &str) {
        self.put(2);
        let view = self.paris.wait_for_channel("berlin", "stopped");
        assert_eq!(view["cause"], cause, "{view}");
        self.put(2);
        self.paris.says("explain to.berlin", 0, words);
    }
}

fn restore(site: &mut Site) {
    site.kill();
    std::fs::remove_dir_all(site.home.data().join("store")).unwrap();
    site.says("restore saved --data-dir data", 0, "restored");
    start(site);
}
