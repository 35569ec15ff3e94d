//! Restores one end of a channel from a backup. The channel must stop before it sends anything,
//! report the reason, and resume after an operator resets it.

use serde_json::Value;

use super::scene::{Scene, start};
use crate::channels::site::Site;
use crate::shared::proxy::Damage;
use crate::work::DEAD_LETTERS;

impl Scene {
    /// Restores the sender from a backup whose orders have since been delivered. The ledger detects
    /// if they are sent again, or if new orders are mistaken for duplicates.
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
        // The orders that were put after the restore are set aside too, with another detail.
        let letters = self
            .paris
            .get(&format!("/v1/queues/{DEAD_LETTERS}/messages?max=100"));
        let letters = letters.expect(200).json();
        let letters = letters["messages"].as_array().unwrap();
        let is_restored = |it: &&Value| {
            let detail = it["dead-letter"]["detail"].as_str().unwrap();
            !detail.contains("repeats earlier work")
        };
        let restored = Vec::from_iter(letters.iter().filter(is_restored));
        assert_eq!((restored.len(), letters.len()), (orders, orders + 4));
        for letter in restored {
            let id = letter["id"].as_str().unwrap();
            self.paris
                .says(&format!("message remove {DEAD_LETTERS} {id} --yes"), 0, "");
        }
        self.paris.says("dlq redrive --all", 0, "");
    }

    /// Restores the receiver from a backup. The channel must report the later batches as lost.
    /// Orders handled since the backup are handled again, by workers that kept running.
    pub fn restore_receiver(&mut self, orders: usize) {
        self.berlin.trigger("running-total", false);
        self.put(orders);
        self.wait_for_delivery();
        let received = self.received();
        self.berlin.says("backup saved --force", 0, "");
        self.berlin.trigger("running-total", true);
        // This order is not in the ledger, so the final check fails if it is delivered again.
        self.paris.put("echo@berlin", br#"{"amount": 0}"#);
        self.wait_for_delivery();
        restore(&mut self.berlin);
        self.berlin.trigger("running-total", true);
        let lost = received[0].as_u64().unwrap() + 1;
        self.expect_stop("receiver-restored", &format!("may have lost batch {lost}."));
        assert_eq!(self.received(), received);

        self.paris
            .says("channel reset berlin --resend --yes", 0, "");
    }

    /// Returns the last batch number and the total number of messages that `berlin` has received.
    fn received(&self) -> [Value; 2] {
        let view = self.berlin.get("/v1/channels").expect(200).json();
        ["last-batch", "messages"].map(|name| view["senders"][0][name].clone())
    }

    /// Asserts that the channel stops with `cause`. Orders are put both before and after the stop.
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
