//! Automated checks of the rules for source files and documentation.

use std::collections::BTreeSet;

use oncue_tidy::pages::dead_references;
use oncue_tidy::{Source, behaviours, long_functions, root, sources, test_names};

/// The maximum width of a line of Rust, in columns.
const COLUMNS: usize = 100;

/// The maximum length of a source file, in lines.
const FILE_LINES: usize = 800;

/// The maximum length of a function, in lines.
const FUNCTION_LINES: usize = 70;

fn rust() -> Vec<Source> {
    sources(&[".rs"])
}

fn none(what: &str, found: Vec<String>) {
    assert!(found.is_empty(), "{what}:\n{}", found.join("\n"));
}

#[test]
fn lines_fit_a_hundred_columns() {
    let long = |source: &Source| -> Vec<String> {
        let lines = source.text.lines().enumerate();
        lines
            .filter(|(_, line)| line.chars().count() > COLUMNS && !line.contains("://"))
            .map(|(number, _)| format!("{}:{}", source.path, number + 1))
            .collect()
    };
    none(
        "lines past 100 columns",
        rust().iter().flat_map(long).collect(),
    );
}

#[test]
fn files_fit_eight_hundred_lines() {
    let long = rust()
        .into_iter()
        .filter(|source| source.text.lines().count() > FILE_LINES);
    none(
        "files that are really two",
        long.map(|source| source.path).collect(),
    );
}

#[test]
fn functions_fit_seventy_lines() {
    let mut found = Vec::new();
    let product = |source: &&Source| {
        let is_test = source.path.ends_with("tests.rs");
        source.is_in("host/") && source.path.contains("/src/") && !is_test
    };
    for source in rust().iter().filter(product) {
        for (name, lines) in long_functions(&source.text, FUNCTION_LINES) {
            found.push(format!("{}: {name} has {lines} lines", source.path));
        }
    }
    none("functions that are really two", found);
}

#[test]
fn only_the_runtime_names_wasmtime() {
    let others = rust().into_iter().filter(|source| {
        source.is_in("host/") && !source.is_in("host/runtime") && source.text.contains("wasmtime::")
    });
    none(
        "wasmtime outside host/runtime",
        others.map(|source| source.path).collect(),
    );
}

/// Protocol front ends. They reach the queue manager only through the service layer.
const FRONT_ENDS: [&str; 3] = ["host/server/src", "host/console/src", "host/amqp/src"];

#[test]
fn no_front_end_can_reach_the_managers_handle() {
    let names_it = |text: &str| {
        let mut words = text.split(|c: char| !c.is_alphanumeric() && c != '_');
        words.any(|word| word == "Handle" || word == "QueueManager") || text.contains(".handle(")
    };
    let found = rust().into_iter().filter(|source| {
        let is_front_end = FRONT_ENDS.iter().any(|folder| source.is_in(folder));
        is_front_end
            && !source.path.ends_with("tests.rs")
            && names_it(&source.text.replace("runtime::Handle", ""))
    });
    none(
        "a front end names the manager",
        found.map(|source| source.path).collect(),
    );
}

#[test]
fn access_and_service_know_no_protocol() {
    for name in ["access", "service"] {
        let path = root().join(format!("host/{name}/Cargo.toml"));
        let text = std::fs::read_to_string(path).expect("a manifest");
        let is_http = |line: &&str| {
            ["axum", "http", "hyper", "tower"]
                .iter()
                .any(|it| line.starts_with(it))
        };
        none(
            name,
            text.lines().filter(is_http).map(str::to_owned).collect(),
        );
    }
}

/// Each crate, with the other workspace crates that it may depend on.
const DIRECTION: &[(&str, &[&str])] = &[
    ("core", &[]),
    ("api-types", &["core"]),
    ("store", &["core"]),
    ("postgres", &["core", "store"]),
    ("manager", &["core", "api-types", "store"]),
    ("databases", &["core", "manager", "postgres"]),
    ("runtime", &["core", "manager", "store"]),
    ("access", &["core", "api-types", "manager"]),
    ("net", &["core", "manager", "access"]),
    (
        "service",
        &["core", "api-types", "manager", "store", "access"],
    ),
    (
        "server",
        &[
            "core",
            "manager",
            "store",
            "net",
            "api-types",
            "access",
            "service",
        ],
    ),
    (
        "console",
        &[
            "core",
            "api-types",
            "manager",
            "access",
            "service",
            "server",
        ],
    ),
    (
        "amqp",
        &["core", "api-types", "manager", "net", "access", "service"],
    ),
    ("terminal", &["core"]),
    (
        "authors",
        &[
            "core",
            "store",
            "databases",
            "manager",
            "runtime",
            "terminal",
        ],
    ),
    (
        "daemon",
        &[
            "core",
            "store",
            "postgres",
            "manager",
            "runtime",
            "access",
            "service",
            "console",
            "net",
            "server",
            "amqp",
            "terminal",
            "databases",
        ],
    ),
    (
        "cli",
        &[
            "core",
            "store",
            "postgres",
            "manager",
            "runtime",
            "access",
            "service",
            "server",
            "terminal",
            "authors",
            "daemon",
            "api-types",
        ],
    ),
];

#[test]
fn crates_depend_in_one_direction() {
    let mut found = Vec::new();
    for (name, allowed) in DIRECTION {
        let path = root().join(format!("host/{name}/Cargo.toml"));
        let text = std::fs::read_to_string(path).expect("a manifest");
        let dependencies = text.split("[dev-dependencies]").next().unwrap_or_default();
        for line in dependencies.lines() {
            let Some(rest) = line.strip_prefix("oncue-") else {
                continue;
            };
            let other = rest.split(['.', ' ', '=']).next().unwrap_or_default();
            if !allowed.contains(&other) {
                found.push(format!("{name} depends on {other}"));
            }
        }
    }
    none("against the direction", found);
}

/// The manager's top-level modules, lowest layer first. A module may import only earlier ones.
const MANAGER_ORDER: [&str; 8] = [
    "contract",
    "observe",
    "queues",
    "tasks",
    "scheduler",
    "api",
    "queue_manager",
    "worker",
];

#[test]
fn the_folders_of_the_manager_import_in_one_direction() {
    let level = |text: &str| {
        let name = text
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .next();
        MANAGER_ORDER.iter().position(|part| Some(*part) == name)
    };
    let mut found = Vec::new();
    for source in rust() {
        let path = source.path.strip_prefix("host/manager/src/");
        let Some(path) = path.filter(|path| *path != "lib.rs") else {
            continue;
        };
        let own = level(path).unwrap_or_else(|| panic!("{path} is in none of the folders"));
        // This many `super::` prefixes reach the crate root, and are equivalent to `crate::`.
        let depth = path.trim_end_matches("/mod.rs").split('/').count();
        let product = source.text.split("#[cfg(test)]").next().unwrap_or_default();
        let code = product.replace(&"super::".repeat(depth), "crate::");
        for line in code.lines().filter(|line| !line.trim().starts_with("//")) {
            // A name that the root re-exports hides its folder, so it counts as upward.
            let mut named = line.split("crate::").skip(1).map(level);
            if named.any(|other| other.is_none_or(|other| other > own)) {
                found.push(format!("{path}: {}", line.trim()));
            }
        }
    }
    none("imports that point upward", found);
}

#[test]
fn manager_and_store_select_without_chance() {
    let by_chance = rust().into_iter().filter(|source| {
        let mut selects = source.text.split("select! {").skip(1);
        (source.is_in("host/manager/src") || source.is_in("host/store/src"))
            && selects.any(|arms| !arms.trim_start().starts_with("biased;"))
    });
    none(
        "selects that are not biased",
        by_chance.map(|source| source.path).collect(),
    );
}

#[test]
fn core_does_no_io_and_knows_no_time() {
    let banned = [
        "std::fs",
        "std::net",
        "std::time",
        "tokio::",
        "async fn",
        "std::sync::Mutex",
    ];
    let mut found = Vec::new();
    for source in rust().iter().filter(|source| source.is_in("host/core/src")) {
        for word in banned {
            if source.text.contains(word) {
                found.push(format!("{}: {word}", source.path));
            }
        }
    }
    none("core is pure", found);
}

#[test]
fn no_leftovers() {
    // Written in pieces so that this file does not find itself.
    let banned = ["todo", "unimplemented", "dbg"].map(|name| format!("{name}!("));
    let notes = ["TO", "FIX", "XX"].map(|start| {
        start.to_owned()
            + if start == "TO" {
                "DO"
            } else if start == "FIX" {
                "ME"
            } else {
                "X"
            }
    });
    let mut found = Vec::new();
    for source in rust() {
        let words = banned.iter().chain(&notes);
        for word in words.filter(|word| source.text.contains(word.as_str())) {
            found.push(format!("{}: {word}", source.path));
        }
    }
    none("leftovers", found);
}

/// `.ci/tool-tests` runs the ignored end-to-end tests, so no other test may be ignored.
#[test]
fn a_test_is_ignored_only_for_a_tool_and_names_the_command_that_runs_it() {
    let attribute = format!("#[{}", "ignore");
    let mut found = Vec::new();
    for source in rust() {
        let lines = source.text.lines();
        for line in lines.filter(|line| line.contains(&attribute)) {
            let says_why = line.contains("\"needs ") && line.ends_with(": run .ci/tool-tests\"]");
            if !(says_why && source.is_in("tests/e2e")) {
                found.push(format!("{}: {line}", source.path));
            }
        }
    }
    none("tests that nothing runs", found);
}

#[test]
fn a_page_has_one_title() {
    let mut found = Vec::new();
    for source in sources(&[".md"]) {
        let mut fenced = false;
        let mut titles = 0;
        for line in source.text.lines() {
            fenced ^= line.starts_with("```");
            titles += usize::from(!fenced && line.starts_with("# "));
        }
        if titles != 1 {
            found.push(format!("{}: {titles} titles", source.path));
        }
    }
    none("pages with other than one title", found);
}

#[test]
fn paths_and_links_in_pages_lead_somewhere() {
    let pages = sources(&[".md"]);
    assert!(pages.len() > 20, "the pages were read");
    // A template's page describes the project that is made from it.
    let ours = pages
        .iter()
        .filter(|page| !page.path.contains("/templates/"));
    let mut found = Vec::new();
    for page in ours {
        let mut dead = dead_references(page);
        // The tutorial's reader creates this directory.
        dead.retain(|name| (page.path.as_str(), *name) != ("host/docs/tutorial.md", "../plugins/"));
        found.extend(dead.iter().map(|name| format!("{}: {name}", page.path)));
    }
    none("paths and links that lead nowhere", found);
}

#[test]
fn dead_paths_links_and_anchors_are_told_from_live_ones() {
    let page = Source {
        path: "tests/page.md".to_owned(),
        text: "# A `first` title\n\
               [a](README.md#tests) [b](#a-first-title) [c](https://example.org/gone.md)\n\
               `host/core/`, tests/tidy. `../README.md` `/v1/queues` `wasi:cli/run`\n\
               [d](gone.md) [e](README.md#gone) [f](#comment) `host/gone` `core/src/lib.rs`\n\
               ```sh\n# comment\ncp wit/gone.wit ../gone plugins/orders.wasm\n```\n"
            .to_owned(),
    };
    let dead = [
        "gone.md",
        "README.md#gone",
        "#comment",
        "host/gone",
        "core/src/lib.rs",
        "wit/gone.wit",
        "../gone",
    ];
    assert_eq!(dead_references(&page), dead);
}

#[test]
fn every_listed_behaviour_has_a_test() {
    let path = root().join("tests/acceptance.txt");
    let list = std::fs::read_to_string(path).expect("acceptance.txt");
    let behaviours = behaviours(&list);
    assert!(behaviours.len() > 40, "the list was read");
    let known: BTreeSet<String> = rust()
        .iter()
        .flat_map(|source| test_names(&source.text))
        .collect();
    let mut faults = Vec::new();
    for (behaviour, tests) in behaviours {
        if tests.is_empty() {
            faults.push(format!("no test: {behaviour}"));
        }
        let missing = tests.iter().filter(|name| !known.contains(**name));
        faults.extend(missing.map(|name| format!("no such test: {name}")));
    }
    none("acceptance.txt", faults);
}

#[test]
fn every_threat_names_tests_that_are_there() {
    let path = root().join("host/docs/threats.md");
    let page = std::fs::read_to_string(path).expect("the threat model");
    let known: BTreeSet<String> = rust()
        .iter()
        .flat_map(|source| test_names(&source.text))
        .collect();
    let rows = page
        .lines()
        .filter(|line| line.starts_with("| ") && *line != "| what | test |");
    let mut faults = Vec::new();
    let mut count = 0;
    for row in rows {
        let tests = row.rsplit('|').nth(1).unwrap_or_default();
        let names: Vec<&str> = tests.split('`').skip(1).step_by(2).collect();
        if names.is_empty() {
            faults.push(format!("no test: {row}"));
        }
        count += names.len();
        let missing = names.iter().filter(|name| !known.contains(**name));
        faults.extend(missing.map(|name| format!("no such test: {name}")));
    }
    assert!(count > 50, "the page was read: {count} tests");
    none("threats", faults);
}

#[test]
fn every_lib_says_what_it_is() {
    let silent = rust().into_iter().filter(|source| {
        let first = source.text.lines().next().unwrap_or_default();
        let is_test = source.path.ends_with("tests.rs");
        source.is_in("host/") && !is_test && !first.starts_with("//!")
    });
    none(
        "files without a first comment",
        silent.map(|source| source.path).collect(),
    );
}

#[test]
fn tests_do_not_sleep() {
    let mut found = Vec::new();
    for source in rust() {
        let is_test = source.is_in("tests/e2e") || source.path.contains("/tests/");
        let sleeps = ["thread::sleep", "time::sleep"];
        if is_test
            && !source.is_in("tests/tidy")
            && sleeps.iter().any(|sleep| source.text.contains(sleep))
            && !source.path.ends_with("/wait.rs")
        {
            found.push(source.path);
        }
    }
    none(
        "tests wait on a condition with a bound (wait.rs), or move the manual clock",
        found,
    );
}

#[test]
fn the_deadline_of_ci_fits_its_ninety_minutes() {
    let script = std::fs::read_to_string(root().join(".ci/run")).expect(".ci/run");
    let minutes = script.lines().find_map(|line| {
        let minutes = line.strip_prefix("deadline=$((")?.strip_suffix(" * 60))")?;
        minutes.parse::<u32>().ok()
    });
    let minutes = minutes.expect("the run has a deadline");
    assert!((1..90).contains(&minutes), "{minutes} minutes");
}

#[test]
fn every_cargo_manifest_is_one() {
    // `cargo install --git` reads each file of this name in the tree, and reports what it cannot.
    let filled_in_later = sources(&["Cargo.toml"])
        .into_iter()
        .filter(|source| source.text.contains("{{"));
    none(
        "templates under the name of a manifest",
        filled_in_later.map(|source| source.path).collect(),
    );
}

#[test]
fn the_readme_shows_its_two_commands() {
    let text = std::fs::read_to_string(root().join("README.md")).expect("README.md");
    for command in ["cargo demo", "cargo test"] {
        assert!(text.contains(command), "{command}");
    }
}

#[test]
fn the_checks_find_what_they_look_for() {
    let function = format!("fn long() {{\n{}}}\n", "    work();\n".repeat(80));
    assert_eq!(long_functions(&function, 70), [("long".to_owned(), 82)]);
    assert_eq!(
        test_names("#[test]\nfn rule() {}\nfn helper() {}"),
        ["rule"]
    );
    assert_eq!(
        behaviours("# Title\nOne.\n    first\n    second\n\nTwo.\n"),
        [("One.", vec!["first", "second"]), ("Two.", vec![])]
    );
}
