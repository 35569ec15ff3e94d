//! Detects a component's style from its exports. If no style fits, the error lists the exports, the
//! most similar known world, and the difference.
//!
//! Nothing is compiled or run here. The sandbox's linker checks all types later, but this check
//! comes first because it is cheap and gives better messages.

use oncue_core::code::Code;
use oncue_core::definition::{ProcessAttributes, Style, nearest};

use super::bounds::MAX_LISTED;
use super::introspect::{Export, ExportKind, Import, Interfaces};
use super::module::{join_names, name_all};
use super::refusal::Refusal;
use crate::contract::difference;
use crate::style::offers::{Name, PACKAGE, VERSION, offers, version_fits};
use crate::style::{HandlerExport, STYLES, StyleDef, find, is_offered};

/// The result of detecting which kind of handler a component implements, such as `message` or
/// `trigger`. It includes the matching export and any warnings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DetectedStyle {
    pub(crate) style: Style,
    pub(crate) why: String,
    /// A warning if the component exports several kinds of handler and the manifest does not say
    /// which to use.
    pub(crate) warning: Option<String>,
    /// A warning if the host cannot guard against known defects of the component's toolchain.
    pub(crate) unguarded: Option<String>,
    /// A warning if the component lacks the imports to use one of its grants.
    pub(crate) unused_grant: Option<String>,
}

impl DetectedStyle {
    /// Returns all warnings about the component.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.warning
            .iter()
            .chain(&self.unguarded)
            .chain(&self.unused_grant)
            .cloned()
            .collect()
    }
}

/// Detects the style as [`detect_style`] does, and compares the grants with the imports.
///
/// # Errors
/// Fails if [`detect_style`] fails.
pub(crate) fn detect_for(
    interfaces: &Interfaces,
    attributes: &ProcessAttributes,
    file: &str,
) -> Result<DetectedStyle, Refusal> {
    let mut detected = detect_style(interfaces, attributes.style, file)?;
    let is_socket = |import: &Import| import.name.starts_with("wasi:sockets/");
    if !attributes.grants.sockets.is_empty() && !interfaces.imports.iter().any(is_socket) {
        detected.unused_grant = Some(format!(
            "\"{file}\" imports no wasi:sockets interface, so grants.sockets has no effect on its \
             network access and it cannot connect to a server; use a library that imports \
             wasi:sockets (Go's package net does not), or remove the grant"
        ));
    }
    Ok(detected)
}

/// Determines which kind of handler to call in a component, based on its exports.
///
/// `wanted` is the required kind, such as `message` or `trigger`. Pass [`Style::Auto`] to accept
/// the first kind that the component exports. `file` is the file name to use in errors and
/// warnings.
///
/// # Errors
/// Fails if the component has unknown imports or lacks the handler export. If both apply, one error
/// reports both.
pub(crate) fn detect_style(
    interfaces: &Interfaces,
    wanted: Style,
    file: &str,
) -> Result<DetectedStyle, Refusal> {
    let unknown = import_error(&interfaces.imports, file).map(Refusal::verbatim);
    let fits: Vec<(&StyleDef, &HandlerExport)> = STYLES
        .iter()
        .filter_map(|def| Some((*def, fitting(interfaces, def)?)))
        .collect();
    let chosen = match wanted {
        Style::Auto => fits.first().copied(),
        style => fits.iter().find(|(def, _)| def.style == style).copied(),
    };
    let Some((def, by)) = chosen else {
        let misfit = match fits.first() {
            Some(other) => other_style(wanted, *other, file),
            None => wrong_world(interfaces, wanted, file),
        };
        let misfit = Refusal::verbatim(misfit);
        return Err(match unknown {
            Some(fault) => fault.and(misfit),
            None => misfit,
        });
    };
    if let Some(fault) = unknown {
        return Err(match second_handler(interfaces) {
            Some(fix) => fault.and(Refusal::new(Code::PluginRefused, fix)),
            None => fault,
        });
    }
    let is_chosen_of_several = wanted == Style::Auto && fits.len() > 1;
    Ok(DetectedStyle {
        style: def.style,
        why: format!("exports {}", by.full()),
        warning: is_chosen_of_several.then(|| several(&fits, file)),
        unguarded: (interfaces.unguarded.as_ref()).map(|text| format!("\"{file}\" {text}")),
        unused_grant: None,
    })
}

/// Checks whether a component exports two handlers, one supported and one with an unsupported
/// interface version. If so, returns advice to build the component with only the supported handler.
pub(super) fn second_handler(interfaces: &Interfaces) -> Option<String> {
    let mut styles = STYLES.iter();
    let by = styles.find_map(|def| fitting(interfaces, def))?;
    let (_, _, other) = of_another_version(interfaces)?;
    Some(format!(
        "the component exports two handlers: {export} is supported, but {unsupported} is not. \
         Build the component against {package} alone",
        export = by.full(),
        package = against(by),
        unsupported = other.name
    ))
}

/// Finds an export that belongs to a known handler package but has an unsupported version. Only
/// package names are compared, because interface names can change between versions. For example,
/// `incoming-handler` in `wasi:http` 0.2 became `handler` in 0.3.
fn of_another_version(
    interfaces: &Interfaces,
) -> Option<(&'static StyleDef, &'static HandlerExport, &Export)> {
    let exports = interfaces.exports.iter();
    let mut unfit = exports.filter(|export| !all_wanted().any(|(_, by)| fits(export, by)));
    unfit.find_map(|export| {
        let name = Name::of(&export.name);
        let (def, by) = all_wanted().find(|(_, by)| {
            Name::of(by.name).package == name.package && !version_fits(name.version, by.version)
        })?;
        Some((def, by, export))
    })
}

/// Returns the warning for a component that supports several handler styles. The warning explains
/// how to select one.
fn several(fits: &[(&StyleDef, &HandlerExport)], file: &str) -> String {
    let exports: Vec<String> = fits.iter().map(|(_, by)| by.full()).collect();
    let others: Vec<String> = fits
        .iter()
        .skip(1)
        .map(|(def, _)| format!("\"{}\"", def.style))
        .collect();
    format!(
        "\"{file}\" exports {exports}; the first is used. To use another, set style = {styles} in \
         its manifest",
        exports = exports.join(" and "),
        styles = others.join(" or ")
    )
}

/// Returns the first of the handler exports listed in `def` that the component provides, if any.
fn fitting(interfaces: &Interfaces, def: &StyleDef) -> Option<&'static HandlerExport> {
    def.exports.iter().find(|wanted| {
        let mut exports = interfaces.exports.iter();
        exports.any(|export| fits(export, wanted))
    })
}

fn fits(export: &Export, wanted: &HandlerExport) -> bool {
    let version = Name::of(&export.name).version;
    if Name::path(&export.name) != wanted.name || !version_fits(version, wanted.version) {
        return false;
    }
    let function = match &export.kind {
        ExportKind::Interface(functions) => functions.get(wanted.function),
        ExportKind::Function(function) if wanted.function.is_empty() => function.as_ref(),
        _ => None,
    };
    let Some(function) = function else {
        return false;
    };
    wanted
        .contract
        .is_none_or(|contract| difference(&contract(), function).is_none())
}

/// Returns an error message that lists the imports which this host does not offer, with advice for
/// each package.
fn import_error(imports: &[Import], file: &str) -> Option<String> {
    let unknown: Vec<&Import> = imports
        .iter()
        .filter(|import| import.acts && !is_offered(&import.name))
        .collect();
    if unknown.is_empty() {
        return None;
    }
    let names = name_all(unknown.iter().map(|import| import.name.clone()));
    let mut fixes: Vec<String> = Vec::new();
    for import in &unknown {
        let fix = import_fix(&Name::of(&import.name));
        if !fixes.contains(&fix) && fixes.len() < MAX_LISTED {
            fixes.push(fix);
        }
    }
    let (fixes, code) = (fixes.join(", and "), Code::PluginRefused);
    Some(format!(
        "\"{file}\" imports {names}, which this host does not offer; {fixes} [{code}]"
    ))
}

fn import_fix(name: &Name<'_>) -> String {
    match name.package {
        PACKAGE => format!("build it against {PACKAGE}@{VERSION}"),
        package if offers().any(|offer| offer.package == package) => {
            let versions = offers().filter(|offer| offer.package == package);
            let versions = versions.map(|offer| {
                let version = match offer.version {
                    "" => "with no version",
                    version => version,
                };
                if offer.interfaces.is_empty() {
                    version.to_owned()
                } else {
                    format!("{version} ({})", offer.interfaces.join(", "))
                }
            });
            let has_version =
                offers().any(|it| it.package == package && version_fits(name.version, it.version));
            let but = if has_version {
                format!(", but that version has no interface \"{}\"", name.interface)
            } else {
                String::new()
            };
            format!(
                "the host offers {package} {}{but}",
                versions.collect::<Vec<_>>().join(" and ")
            )
        }
        _ => "remove the import, or compose the component with another component that provides \
              the import"
            .to_owned(),
    }
}

/// Joins up to [`MAX_LISTED`] names for a message, and says how many more there are.
pub(crate) fn list<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    join_names(names, MAX_LISTED)
}

fn other_style(wanted: Style, (def, by): (&StyleDef, &HandlerExport), file: &str) -> String {
    let code = Code::WrongWorld;
    format!(
        "\"{file}\" exports a different kind of handler from the one in its manifest. The manifest \
         asks for style \"{wanted}\", but the component exports {export}, which belongs to the WIT \
         world {world}. Remove the \"style\" attribute to use that export, or export a \
         \"{wanted}\" handler [{code}]",
        export = by.full(),
        world = def.world
    )
}

/// Returns the error message for a component that exports none of the supported handler interfaces.
fn wrong_world(interfaces: &Interfaces, wanted: Style, file: &str) -> String {
    let exports = list(interfaces.exports.iter().map(|export| export.name.as_str()));
    let (def, difference_and_fix) = nearest_world(interfaces, wanted);
    let code = Code::WrongWorld;
    format!(
        "\"{file}\" is not a valid handler: {difference_and_fix}. The component exports {exports}; \
         the nearest WIT world is {world} [{code}]",
        world = def.world
    )
}

/// Returns all exports that a handler may implement, each with the calling convention that it
/// belongs to. They are in order of preference, so the first match wins if a component implements
/// several.
fn all_wanted() -> impl Iterator<Item = (&'static StyleDef, &'static HandlerExport)> {
    STYLES
        .iter()
        .flat_map(|def| def.exports.iter().map(|wanted| (*def, wanted)))
}

/// Guesses which WIT world the author meant to implement. Returns that world's handler style and a
/// description of the mismatch with advice.
fn nearest_world(interfaces: &Interfaces, wanted: Style) -> (&'static StyleDef, String) {
    let exports = &interfaces.exports;
    // First, look for an export with the right name but the wrong version or type.
    for (def, by) in all_wanted() {
        let same = exports.iter().find(|it| Name::path(&it.name) == by.name);
        if let Some(export) = same {
            return (def, same_interface(export, by));
        }
    }
    if let Some((def, by, export)) = of_another_version(interfaces) {
        return (def, same_interface(export, by));
    }
    // Next, look for the right interface in another package. The name `handler` is too common to
    // count by itself.
    let same_name = all_wanted().flat_map(|(def, by)| {
        let interface = Name::of(by.name).interface;
        let same = exports
            .iter()
            .filter(move |it| Name::of(&it.name).interface == interface)
            .filter(move |it| interface != "handler" || likeness(it, by) != (false, false));
        same.map(move |export| (def, by, export))
    });
    // On a tie, the earlier style wins.
    let most = same_name.reduce(|first, other| {
        let is_more = likeness(other.2, other.1) > likeness(first.2, first.1);
        if is_more { other } else { first }
    });
    if let Some((def, by, export)) = most {
        return (def, same_interface(export, by));
    }
    // Finally, look for a misspelled interface or function name.
    for export in exports {
        let interface = Name::of(&export.name).interface;
        let near = nearest(
            interface,
            all_wanted().map(|(_, by)| Name::of(by.name).interface),
        );
        let near = near.filter(|near| *near != interface);
        let meant = all_wanted().find(|(_, by)| Some(Name::of(by.name).interface) == near);
        if let Some((def, by)) = meant {
            let right = by.full();
            let text = format!("the export name \"{interface}\" looks misspelled; use {right}");
            return (def, text);
        }
    }
    guess_world(exports, wanted)
}

/// Guesses which handler interface a component should export, when none of its `exports` comes
/// close. Returns the guess and advice for the author.
///
/// If `wanted` names a specific handler style, that style is used as the guess.
fn guess_world(exports: &[Export], wanted: Style) -> (&'static StyleDef, String) {
    let lacks = if exports.is_empty() {
        "it may be a library"
    } else {
        "none of the component's exports is a handler"
    };
    let is_http = exports.iter().any(|export| export.name.contains("http"));
    let guess = if is_http {
        Style::WasiHttp
    } else {
        Style::Message
    };
    let def = find(wanted).or(find(guess)).unwrap_or(STYLES[0]);
    let others = STYLES.iter().filter(|other| other.style != def.style);
    let others = others.map(|other| format!("{} ({})", other.style, other.exports[0].full()));
    let others = others.collect::<Vec<_>>().join(", ");
    let handler = def.exports[0].full();
    let text = format!("{lacks}; export {handler}, or use another handler style: {others}");
    (def, text)
}

/// Measures how closely `export` resembles the handler interface `wanted`.
///
/// Returns `(same_function_type, same_package_name)`. The namespace is ignored, so `a:queue` and
/// `b:queue` have the same package name.
fn likeness(export: &Export, wanted: &HandlerExport) -> (bool, bool) {
    let function = match &export.kind {
        ExportKind::Interface(functions) => functions.get(wanted.function),
        ExportKind::Function(function) => function.as_ref(),
        ExportKind::Other => None,
    };
    let contract = wanted.contract.map(|contract| contract());
    let is_same_type = match (function, contract) {
        (Some(function), Some(contract)) => difference(&contract, function).is_none(),
        _ => false,
    };
    let behind = |name| {
        let package = Name::of(name).package;
        package.split_once(':').map(|(_, behind)| behind.to_owned())
    };
    (is_same_type, behind(&export.name) == behind(wanted.name))
}

/// Explains how a component's `export` differs from the expected interface `wanted`, and how to fix
/// the component.
fn same_interface(export: &Export, wanted: &HandlerExport) -> String {
    let (name, ours) = (Name::of(&export.name), Name::of(wanted.name));
    let build = format!("build it against {}", against(wanted));
    if name.package.is_empty() && !ours.package.is_empty() {
        return format!(
            "the component exports {export} at the top level instead of inside the handler \
             interface; {build}",
            export = export.name
        );
    }
    if name.package != ours.package {
        return format!(
            "its handler's package is {} instead of {}; {build}",
            name.package, ours.package
        );
    }
    if !version_fits(name.version, wanted.version) {
        let version = if name.version.is_empty() {
            "none"
        } else {
            name.version
        };
        let known: Vec<&str> = all_wanted()
            .filter(|(_, by)| by.name == wanted.name)
            .map(|(_, by)| by.version)
            .collect();
        let sibling = all_wanted().find(|(_, by)| {
            Name::of(by.name).package == name.package && version_fits(name.version, by.version)
        });
        if let Some((_, by)) = sibling {
            return format!(
                "this host does not support the interface \"{interface}\" in {package}@{version} \
                 (only {export}); {build}",
                export = by.full(),
                package = name.package,
                interface = name.interface
            );
        }
        let spin = match name.package == "wasi:http" && version.starts_with("0.3") {
            true => " (Spin's default templates target WASI 0.3; use spin new -t http-rust-p2)",
            false => "",
        };
        return format!(
            "the component uses version {version}, but this host supports {}; {build}{spin}",
            known.join(" and ")
        );
    }
    function_mismatch(export, wanted, &build)
}

/// Explains that the handler function in `export` is missing or has the wrong signature. `build` is
/// the advice on rebuilding the component, which is appended to the message.
fn function_mismatch(export: &Export, wanted: &HandlerExport, build: &str) -> String {
    let function = match &export.kind {
        ExportKind::Interface(functions) => functions.get(wanted.function),
        ExportKind::Function(function) => function.as_ref(),
        ExportKind::Other => None,
    };
    let shown = if wanted.function.is_empty() {
        wanted.name
    } else {
        wanted.function
    };
    match (function, wanted.contract) {
        (Some(found), Some(contract)) => {
            let differs = difference(&contract(), found)
                .unwrap_or_else(|| "has a signature that this host cannot call".to_owned());
            format!("its function {shown} {differs}; {build}")
        }
        (Some(_), None) => {
            format!("its function {shown} has a signature that this host cannot call; {build}")
        }
        (None, _) => format!("its handler interface lacks the function {shown}; {build}"),
    }
}

/// Returns the WIT package that defines `wanted`, as `package@version`, for use in the advice
/// "build it against ...". Returns the function's name if `wanted` is a top-level function.
fn against(wanted: &HandlerExport) -> String {
    let package = Name::of(wanted.name).package;
    match (package, wanted.version) {
        (PACKAGE, _) => format!("{PACKAGE}@{VERSION}"),
        ("", _) => wanted.name.to_owned(),
        (package, version) => format!("{package}@{version}"),
    }
}

#[cfg(test)]
#[path = "detect_tests.rs"]
pub(crate) mod tests;

#[cfg(test)]
#[path = "detect_http_tests.rs"]
mod http_tests;

#[cfg(test)]
#[path = "detect_messaging_tests.rs"]
mod messaging_tests;
