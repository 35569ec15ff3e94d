//! The settings file.

use oncue_cli::fuzzing::read_settings;

use crate::harness::{Format, Fuzzer, coded};

#[test]
fn what_a_settings_file_says_is_accepted_as_flags_too() {
    Fuzzer::new("settings", Format::Text, 1500).run(|input| {
        let settings = read_settings(Vec::new(), &String::from_utf8_lossy(input)).map_err(coded)?;
        assert_eq!(read_settings(settings.clone(), ""), Ok(settings));
        Ok(())
    });
}
