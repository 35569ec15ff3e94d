//! Exposes the definitions parser and writer to `tests/fuzz`, without needing a host.

use super::reading::{self, FileDefinition};
use super::{HostDefinition, writing};

/// Parses a definitions file as `apply` does, and writes it back as `export` does.
pub fn rewrite_definitions(text: &str) -> Result<String, String> {
    let file = reading::definitions(text, None).map_err(|faults| faults.join("\n"))?;
    let table = |FileDefinition {
                     what,
                     name,
                     entries,
                 }| {
        writing::table(
            &HostDefinition {
                what,
                name,
                effective: Vec::new(),
                has_plugin: false,
                declaration: None,
            },
            &entries,
            false,
        )
    };
    let objects: String = file.objects.into_iter().map(table).collect();
    Ok(objects + &writing::topology(&file.topology))
}
