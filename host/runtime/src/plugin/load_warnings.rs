//! Selects the manifest warnings that the host logs. `oncue plugin check` reports these and more.

use oncue_core::definition::ProcessDefinition;

use super::manifest::Definitions;

impl Definitions {
    /// Returns the warnings that the host logs when it reads the manifest.
    pub(crate) fn load_warnings(&self) -> Vec<String> {
        let attributes = ProcessDefinition::from_manifest(self.process.clone()).resolve();
        let zone = attributes.time_zone_warning();
        let mut warnings = self.header_warnings.clone();
        warnings.extend(zone.map(|fault| fault.under(&["process"]).to_string()));
        warnings
    }
}

#[cfg(test)]
mod tests {
    use oncue_core::definition::{ProcessPatch, Raw};

    use super::*;

    #[test]
    fn a_time_zone_gets_a_warning_at_load_time() {
        let json = r#"{"grants": {"environment": {"TZ": "Asia/Tokyo"}}}"#;
        let raw: Raw = serde_json::from_str(json).expect("valid JSON");
        let definitions = Definitions {
            process: ProcessPatch::parse(&raw).expect("valid attributes"),
            ..Definitions::default()
        };
        let logged = definitions.load_warnings().concat();
        assert!(logged.contains("local time stays UTC"), "{logged}");
    }
}
