use super::settings::SettingKind;
use super::*;

fn file(text: &str) -> File {
    File {
        path: PathBuf::from("oncue.toml"),
        text: text.to_owned(),
    }
}

fn environment(name: &str) -> Option<String> {
    match name {
        "ONCUE_NAME" => Some("from-environment".to_owned()),
        "ONCUE_LISTEN" => Some("0.0.0.0:1".to_owned()),
        "ONCUE_LOG" => Some(String::new()),
        _ => None,
    }
}

#[test]
fn flags_win_over_environment_over_file_over_defaults() {
    let file = file("name = \"f\"\nlisten = \"f:2\"\nslots = 7\nvolatile = true\n");
    let flags = vec![("listen", "127.0.0.1:0".to_owned())];
    let config = Config::resolve(flags, environment, Some(&file)).expect("settings");
    let check = |name: &str, text: &str, origin: &str| {
        let found = config.all().iter().find(|it| it.setting.name == name);
        let found = found.expect("a setting");
        assert_eq!(
            (found.text.as_str(), found.origin.to_string().as_str()),
            (text, origin)
        );
    };
    check("listen", "127.0.0.1:0", "flag --listen");
    check("name", "from-environment", "environment ONCUE_NAME");
    check("slots", "7", "file oncue.toml");
    check("volatile", "true", "file oncue.toml");
    check("data-dir", "./data", "default");
    check("log", "info", "default");
    assert_eq!(config.number("slots"), Some(7));
    assert_eq!(config.number("memory"), None);
    assert!(config.is_on("volatile"));
    assert_eq!(config.duration("shutdown-deadline").as_secs(), 30);
}

#[test]
fn all_faults_are_named_at_once_with_their_origin() {
    let file = file("listne = \"x\"\nslots = \"many\"\n[database]\nreserve = 1\n");
    let flags = vec![
        ("timeout", "5".to_owned()),
        ("log-format", "xml".to_owned()),
    ];
    let failure = Config::resolve(flags, |_| None, Some(&file)).expect_err("faults");
    assert_eq!(
        failure.message,
        "settings are wrong [invalid-configuration]"
    );
    let wanted = [
        "\"listne\" (file oncue.toml) is not a setting; did you mean \"listen\"?",
        "\"database\" (file oncue.toml) is not a setting; remove it",
        "\"timeout\" (flag --timeout) is \"5\"; it has no unit",
        "\"slots\" (file oncue.toml) is \"many\"; it does not start with a number",
        "\"log-format\" (flag --log-format) is \"xml\"; use text or json",
    ];
    assert_eq!(failure.faults.len(), wanted.len(), "{:#?}", failure.faults);
    for (fault, wanted) in failure.faults.iter().zip(wanted) {
        assert!(fault.starts_with(wanted), "{fault}, wanted {wanted}");
    }
}

#[test]
fn a_fraction_needs_no_quotes_where_the_setting_takes_one() {
    let resolve = |text: &str| Config::resolve(Vec::new(), |_| None, Some(&file(text)));
    let config = resolve("otlp-ratio = 0.5").expect("settings");
    assert_eq!(config.text("otlp-ratio"), "0.5");
    for wrong in ["otlp-ratio = 1.5", "otlp-ratio = nan", "timeout = 0.5"] {
        assert!(resolve(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn variables_that_are_no_settings_are_named() {
    let names = [
        "ONCUE_LISTNE",
        "ONCUE_LISTEN",
        "ONCUE_SOAK",
        "ONCUE_",
        "PATH",
    ];
    let told = unknown_variables(names.into_iter().map(str::to_owned));
    assert_eq!(told.len(), 2, "{told:?}");
    assert!(
        told[0].contains("variable ONCUE_ is not a setting"),
        "{told:?}"
    );
    assert!(told[1].ends_with("did you mean ONCUE_LISTEN?"), "{told:?}");
}

#[test]
fn a_file_that_is_no_toml_is_shown_with_its_line() {
    let failure =
        Config::resolve(Vec::new(), |_| None, Some(&file("a = 1\nb = \n"))).expect_err("not TOML");
    assert!(
        failure.faults[0].contains("line 2"),
        "{}",
        failure.faults[0]
    );
}

#[test]
fn every_default_can_be_read_by_its_kind() {
    let config = Config::resolve(Vec::new(), |_| None, None).expect("defaults");
    for resolved in config.all() {
        match resolved.setting.kind {
            SettingKind::Text
            | SettingKind::OptionalText
            | SettingKind::Labels
            | SettingKind::Address
            | SettingKind::OptionalAddress
            | SettingKind::Word(_)
            | SettingKind::Share => {
                config.text(resolved.setting.name);
            }
            SettingKind::Size
            | SettingKind::SizeOrAuto
            | SettingKind::Millis
            | SettingKind::Timeout => {
                config.number(resolved.setting.name);
            }
            SettingKind::Switch => assert!(!config.is_on(resolved.setting.name)),
        }
    }
    assert_eq!(variable_of("shutdown-deadline"), "ONCUE_SHUTDOWN_DEADLINE");
}

#[test]
fn a_named_file_must_be_there() {
    assert!(File::find(Some(Path::new("/no/such/oncue.toml"))).is_err());
}
