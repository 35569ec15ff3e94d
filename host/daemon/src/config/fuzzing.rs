//! The settings file without a process around it, for `tests/fuzz`.

use super::{Config, DEFAULT_FILE, File, Flags};

/// Every setting as it was written, from these flags and this file.
pub fn read_settings(flags: Flags, text: &str) -> Result<Flags, String> {
    let file = File {
        path: DEFAULT_FILE.into(),
        text: text.to_owned(),
    };
    let config = Config::resolve(flags, |_| None, Some(&file))
        .map_err(|failure| format!("{}: {}", failure.faults.join("; "), failure.message))?;
    let values = config.values.into_iter();
    Ok(values.map(|it| (it.setting.name, it.text)).collect())
}
