//! Detects a `TZ` environment variable that cannot take effect, because a handler's local time is
//! always UTC.

use super::fault::Fault;
use super::process::ProcessAttributes;

/// The values of `TZ` that mean UTC, without a prefix or an offset of zero.
const UTC: [&str; 7] = ["", "UTC", "UCT", "GMT", "Greenwich", "Universal", "Zulu"];

impl ProcessAttributes {
    /// Returns a warning if `grants.environment` sets `TZ` to a time zone other than UTC.
    #[must_use]
    pub fn time_zone_warning(&self) -> Option<Fault> {
        let zone = self.grants.environment.get("TZ")?;
        let name = zone.trim_start_matches(':').trim_start_matches("Etc/");
        if UTC.contains(&name.trim_end_matches(['+', '-', '0', ':'])) {
            return None;
        }
        let message = "sets TZ, but a handler's local time stays UTC. Remove TZ, and select the \
                       time zone by name in the handler's code. The Go, JavaScript and Python \
                       kits include the time zone data";
        Some(Fault::new("grants.environment", message))
    }
}

#[cfg(test)]
mod tests {
    use crate::definition::{ProcessDefinition, ProcessPatch, Raw};

    fn warnings(zone: &str) -> usize {
        let json = format!(r#"{{"grants": {{"environment": {{"TZ": "{zone}"}}}}}}"#);
        let raw: Raw = serde_json::from_str(&json).expect("valid JSON");
        let patch = ProcessPatch::parse(&raw).expect("valid attributes");
        ProcessDefinition::from_manifest(patch).warnings().len()
    }

    #[test]
    fn only_a_time_zone_other_than_utc_gets_a_warning() {
        for zone in ["America/New_York", "Etc/GMT+10", "UTC-0:30"] {
            assert_eq!(warnings(zone), 1, "{zone}");
        }
        for zone in ["", "UTC", "UTC0", ":Etc/UTC", "Etc/GMT+0"] {
            assert_eq!(warnings(zone), 0, "{zone}");
        }
    }
}
