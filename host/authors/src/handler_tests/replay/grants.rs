//! Finds the recorded grants that a replay kept because the manifest omits them.

use oncue_core::definition::Grants;

/// Returns a note that lists the grants in `used` that `manifest` lacks, if there are any.
pub(super) fn lacking_note(used: &Grants, manifest: &Grants) -> Option<String> {
    let granted = entries(manifest);
    let mut lacking = entries(used);
    lacking.retain(|entry| !granted.contains(entry));
    (!lacking.is_empty()).then(|| {
        format!(
            "the replay kept recorded grants that the manifest lacks: {}; add those that the \
             handler needs to the manifest",
            lacking.join(", ")
        )
    })
}

/// Lists each grant with its attribute. The values of environment variables are left out.
fn entries(grants: &Grants) -> Vec<String> {
    fn texts<T: ToString>(items: &[T]) -> Vec<String> {
        items.iter().map(ToString::to_string).collect()
    }
    let Grants {
        put,
        get,
        browse,
        publish,
        http,
        environment,
        secrets,
        database,
        databases_at_least_once,
        sockets,
    } = grants;
    let lists = [
        ("put", texts(put)),
        ("get", texts(get)),
        ("browse", texts(browse)),
        ("publish", texts(publish)),
        ("http", texts(http)),
        ("environment", environment.keys().cloned().collect()),
        ("secrets", texts(secrets)),
        ("database", texts(database.as_slice())),
        ("databases-at-least-once", texts(databases_at_least_once)),
        ("sockets", texts(sockets)),
    ];
    let mut entries = Vec::new();
    for (name, items) in lists {
        entries.extend(items.iter().map(|item| format!("grants.{name} \"{item}\"")));
    }
    entries
}

#[cfg(test)]
mod tests {
    use oncue_core::definition::ProcessAttributes;

    use super::*;

    #[test]
    fn grants_that_the_manifest_lacks_are_named() {
        let manifest = ProcessAttributes::default().grants;
        let mut used = manifest.clone();
        assert_eq!(lacking_note(&used, &manifest), None);
        used.secrets.push("key".to_owned());
        used.environment
            .insert("MODE".to_owned(), "live".to_owned());
        let note = lacking_note(&used, &manifest).expect("a note");
        let listed = r#"lacks: grants.environment "MODE", grants.secrets "key";"#;
        assert!(note.contains(listed), "{note}");
    }
}
