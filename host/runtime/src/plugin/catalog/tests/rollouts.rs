//! When a rollout begins, what it outlives, and what ends it.

use oncue_core::rollout::{Tally, Verdict};
use oncue_manager::contract::rollout::{NextVersion, RolloutReport};

use super::*;

const SHARED: &str = "[process]\nrollout.share = 10\n";

impl Host {
    fn load(&mut self, component: &str) {
        self.files(&[("p.toml", SHARED), ("p.wasm", component)]);
        self.work(&[component]);
    }

    fn rolling_out() -> Self {
        let mut host = Self::new();
        host.load("one");
        assert_eq!(
            host.next(),
            None,
            "a first version has nothing to share with"
        );
        host.load("two");
        host.check_both("one", "two");
        host
    }

    fn next(&self) -> Option<NextVersion> {
        match self
            .catalog
            .with_record(self.published[&name("p")].clone())
            .next?
        {
            Next::Running(next) => Some(*next),
            Next::TakenBack(_) => None,
        }
    }

    fn check_both(&self, current: &str, next: &str) {
        self.check("p", &format!("ready {current}"));
        let digests = [current, next].map(|text| Digest::of(text.as_bytes()));
        assert_eq!(self.next().expect("a rollout").digest, digests[1].as_str());
        assert_eq!(self.catalog.loaded(), digests.into());
    }

    /// The manager reports one regression of a version.
    fn report(&mut self, next: &str, verdict: Verdict) {
        let mut tally = Tally::default();
        tally.regressions = 1;
        let digest = Digest::of(next.as_bytes()).to_string();
        let report = RolloutReport {
            plugin: name("p"),
            digest,
            tally,
            verdict,
        };
        if let Some(record) = self.catalog.reported(report) {
            self.records.insert(name("p"), record.clone());
            self.catalog.set_record(&name("p"), record);
        }
        self.turn();
    }
}

#[test]
fn a_restart_resumes_with_both_versions_at_once_and_their_counts() {
    let mut host = Host::rolling_out();
    host.report("two", Verdict::Wait(String::new()));
    let mut host = Host::after_restart(host.records);
    host.files(&[("p.toml", SHARED), ("p.wasm", "two")]);
    let slow = host.jobs.pop().expect("the next version's");
    host.work(&[]);
    host.check("p", "compiling");
    host.jobs.push(slow);
    host.work(&[]);
    host.check_both("one", "two");
    assert_eq!(host.next().expect("a rollout").tally.regressions, 1);
}

#[test]
fn a_third_version_starts_from_zero_and_inherits_no_verdict() {
    for is_restarted in [false, true] {
        let mut host = Host::rolling_out();
        host.report("two", Verdict::Wait(String::new()));
        if is_restarted {
            host = Host::after_restart(host.records);
        }
        host.files(&[("p.toml", SHARED), ("p.wasm", "three")]);
        assert_eq!(host.next(), None);
        host.work(&[]);
        host.report("two", Verdict::Promote);
        host.report("two", Verdict::TakeBack(String::new()));
        host.check_both("one", "three");
        assert_eq!(host.next().expect("a rollout").tally, Tally::default());
        host.report("three", Verdict::Promote);
        host.check("p", "ready three");
        assert_eq!(host.published[&name("p")].previous, [Digest::of(b"one")]);
    }
}

#[test]
fn a_bad_file_or_the_current_one_ends_a_rollout() {
    for (file, state) in [("bad", "quarantined one"), ("one", "ready one")] {
        let mut host = Host::rolling_out();
        host.load(file);
        host.check("p", state);
        assert_eq!(host.next(), None);
    }
}

#[test]
fn a_manifest_that_names_a_new_file_keeps_the_current_version_until_the_file_arrives() {
    let [first, second, third] =
        [1, 2, 3].map(|number| format!("{SHARED}component = 'p-{number}.wasm'\n"));
    for is_restarted in [false, true] {
        let change = |mut host: Host, files: &[(&str, &str)]| {
            if is_restarted {
                host = Host::after_restart(host.records);
            }
            host.files(files);
            host.work(&[]);
            host
        };
        let mut host = change(Host::new(), &[("p.toml", &first), ("p-1.wasm", "one")]);
        for (manifest, file, next) in [(&second, "p-2.wasm", "two"), (&third, "p-3.wasm", "three")]
        {
            host = change(host, &[("p.toml", manifest)]);
            host.check("p", "quarantined one");
            assert!(host.reason("p").contains(file));
            host = change(host, &[("p.toml", manifest), (file, next)]);
            host.check("p", "ready one");
            let digest = Digest::of(next.as_bytes());
            assert_eq!(host.next().expect("a rollout").digest, digest.as_str());
        }
        // Deleting the component stops the plugin, and naming another file does not revive it.
        host = change(host, &[("p.toml", &third), ("p-3.wasm", "-")]);
        host.check("p", "missing");
        host = change(host, &[("p.toml", SHARED)]);
        host.check("p", "missing");
    }
}

#[test]
fn a_change_of_the_manifest_promotes_nothing() {
    let mut host = Host::rolling_out();
    host.files(&[("p.toml", "[process]\nbatch = 2\n")]);
    host.check_both("one", "two");
    host.work(&[]);
    host.check_both("one", "two");
}

#[test]
fn putting_the_current_version_back_warns_that_the_rollout_has_ended() {
    let mut host = Host::rolling_out();
    host.files(&[("p.toml", SHARED), ("p.wasm", "one")]);
    host.work(&[]);
    let ended = host.warnings.iter().filter(|it| it.contains("has ended"));
    assert_eq!(ended.count(), 1);
}

#[test]
fn a_current_version_that_cannot_be_loaded_promotes_nothing() {
    let mut host = Host::after_restart(Host::rolling_out().records);
    host.files(&[("p.toml", SHARED), ("p.wasm", "two")]);
    let CheckJob { plugin, key, .. } = host.jobs.remove(0);
    host.catalog
        .checked(&plugin, key, Err(CheckError::host("lost".to_owned())));
    host.work(&[]);
    host.check("p", "quarantined");
    assert!(host.reason("p").contains("oncue plugin promote p"));
    host.report("two", Verdict::Promote);
    host.check("p", "ready two");
}

#[test]
fn a_packed_version_is_not_run_under_other_attributes_than_its_own() {
    for (line, is_shared) in [("description = 'new'", true), ("config.a = 'b'", false)] {
        let mut host = Host::new();
        for file in [format!("one|{SHARED}"), format!("two|{SHARED}{line}")] {
            host.files(&[("p.wasm", &file)]);
            host.work(&[]);
        }
        assert_eq!(host.next().expect("a rollout").style.is_ok(), is_shared);
    }
}

#[test]
fn a_third_version_replaces_the_next_one_of_a_paused_rollout() {
    for (is_restarted, files) in [
        (false, &["three"][..]),
        (true, &["three"]),
        (false, &["bad", "three"]),
        (true, &["bad", "three"]),
    ] {
        let mut host = Host::rolling_out();
        for file in files {
            if is_restarted {
                host = Host::after_restart(host.records);
            }
            host.files(&[
                ("p.toml", "[process]\nrollout.share = 0\n"),
                ("p.wasm", file),
            ]);
            host.work(&[file]);
        }
        host.check_both("one", "three");
    }
}

#[test]
fn a_share_applies_to_the_version_that_introduces_it() {
    let packed = format!("two|{SHARED}");
    for (manifest, two) in [("-", packed.as_str()), (SHARED, "two")] {
        let mut host = Host::new();
        host.files(&[("p.wasm", "one|[process]")]);
        host.work(&[]);
        for _ in ["deployed", "restarted"] {
            host.files(&[("p.toml", manifest), ("p.wasm", two)]);
            host.work(&[]);
            host.check_both("one|[process]", two);
            assert!(host.next().expect("a rollout").style.is_ok());
            let definitions = host.published[&name("p")].definitions.clone();
            let process = attributes(&definitions.expect("definitions"));
            assert_eq!((process.rollout.share, host.warnings.len()), (10, 0));
            host = Host::after_restart(host.records);
        }
    }
}

#[test]
fn a_version_whose_predecessor_was_removed_gets_all_messages_with_a_warning() {
    let packed = format!("|{SHARED}");
    for (manifest, embedded) in [(SHARED, ""), ("-", packed.as_str())] {
        let [one, two] = ["one", "two"].map(|text| format!("{text}{embedded}"));
        let mut host = Host::new();
        for file in [one.as_str(), "-", two.as_str()] {
            host.warnings.clear();
            host.files(&[("p.toml", manifest), ("p.wasm", file)]);
            host.work(&[]);
        }
        host.check("p", &format!("ready {two}"));
        assert_eq!((host.next(), host.warnings.len()), (None, 1));
        assert!(host.warnings[0].contains("rollout.share is 10"));
        assert!(host.warnings[0].contains("restored into a new data directory"));
    }
}

#[test]
fn a_removed_version_does_not_serve_again_after_a_restart() {
    for manifest in [SHARED, "-"] {
        for (file, state) in [("two", "ready two"), ("bad", "quarantined")] {
            let mut host = Host::new();
            host.load("one");
            if manifest == "-" {
                // Both files were deleted while the host was down.
                host = Host::after_restart(host.records);
            }
            host.files(&[("p.toml", manifest), ("p.wasm", "-")]);
            let actions = host.catalog.mark_absent_as_removed();
            host.perform(actions);
            host = Host::after_restart(host.records);
            host.catalog.set_unsettled(["p.wasm".to_owned()].into());
            host.catalog.stalled("p.wasm");
            assert!(host.catalog.entries.is_empty(), "nothing stands in");
            host.catalog.set_unsettled(BTreeSet::new());
            host.load(file);
            host.check("p", state);
            assert_eq!(host.next(), None);

            // The removal does not affect the version after the next.
            host.load("two");
            host = Host::after_restart(host.records);
            host.load("three");
            host.check_both("two", "three");
        }
    }
}

#[test]
fn a_plugin_that_was_uninstalled_from_a_shared_store_without_an_owner_does_not_serve_again() {
    let mut host = Host::new();
    host.load("one");
    host = Host::after_restart(host.records);
    assert!(host.catalog.mark_uninstalled(&BTreeSet::new()).is_empty());
    let actions = host.catalog.mark_uninstalled(&["p".to_owned()].into());
    host.perform(actions);
    host.load("two");
    host.check("p", "ready two");
    assert_eq!(host.next(), None);
}

#[test]
fn a_file_that_has_not_settled_at_start_up_is_not_a_removal() {
    let mut host = Host::after_restart(Host::rolling_out().records);
    host.catalog.set_unsettled(["p.toml".to_owned()].into());
    assert!(host.catalog.mark_absent_as_removed().is_empty());
}

#[test]
fn a_plugin_that_is_absent_at_start_up_is_reported_once() {
    let mut host = Host::after_restart(Host::rolling_out().records);
    for _ in 0..2 {
        let actions = host.catalog.mark_absent_as_removed();
        host.perform(actions);
    }
    assert_eq!(host.warnings.len(), 1);
    assert!(host.warnings[0].contains("counts as removed"));
}
