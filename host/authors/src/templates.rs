//! The templates of `oncue new`: one small project for each language, embedded in the binary.
//!
//! To add a language, add a folder under `host/authors/templates/` and an entry in [`TEMPLATES`].
//! No other code lists the languages. Add only languages whose templates the tests build and run.
//! `commands::new` writes a template to disk, and `wit` adds the WIT packages.
//!
//! A template's `Cargo.toml` is stored under another name, because cargo treats every file of that
//! name in a repository as a package.

/// One file of a project template.
pub(crate) struct File {
    /// The file's path within the project. It uses forward slashes and may contain placeholders.
    pub(crate) path: &'static str,
    /// The file's contents.
    pub(crate) content: Content,
}

/// The contents of a template file.
pub(crate) enum Content {
    /// Text in which `{{name}}`, `{{crate_name}}` and `{{build}}` are replaced.
    Text(&'static str),
    /// Binary data, which is written unchanged.
    Bytes(&'static [u8]),
}

/// The project template for one programming language.
pub(crate) struct Template {
    /// The value of `--lang` that selects this template.
    pub(crate) lang: &'static str,
    /// Aliases that `--lang` also accepts for this template.
    pub(crate) also: &'static [&'static str],
    /// A one-line description of the language and the tools that it requires, shown in the help.
    pub(crate) about: &'static str,
    /// The template's files, in addition to those in [`SHARED`].
    pub(crate) files: &'static [File],
}

/// Embeds a text file, given its path in the project and its path under `host/authors/templates/`.
macro_rules! text {
    ($path:literal, $from:literal) => {
        File {
            path: $path,
            content: Content::Text(include_str!(concat!("../templates/", $from))),
        }
    };
}

/// Embeds a text file from `templates/python/`. The file gets the same relative path in a generated
/// project.
macro_rules! python {
    ($path:literal) => {
        File {
            path: $path,
            content: Content::Text(include_str!(concat!("../templates/python/", $path))),
        }
    };
}

/// Embeds a binary template file. `$path` is its destination in the generated project, and `$from`
/// is its source under `host/authors/templates/`.
macro_rules! bytes {
    ($path:literal, $from:literal) => {
        File {
            path: $path,
            content: Content::Bytes(include_bytes!(concat!("../templates/", $from))),
        }
    };
}

/// The files that every new project gets: `.gitignore` and the golden test cases.
pub(crate) const SHARED: &[File] = &[
    text!(".gitignore", "shared/gitignore"),
    text!("cases/greets/input.json", "shared/cases/greets/input.json"),
    text!(
        "cases/greets/expected.json",
        "shared/cases/greets/expected.json"
    ),
    text!("cases/empty/input.json", "shared/cases/empty/input.json"),
    text!(
        "cases/empty/expected.json",
        "shared/cases/empty/expected.json"
    ),
    text!(
        "cases/not-utf8/input.json",
        "shared/cases/not-utf8/input.json"
    ),
    text!(
        "cases/not-utf8/expected.json",
        "shared/cases/not-utf8/expected.json"
    ),
];

/// The template for a new plugin's manifest, used for every language except Go.
///
/// Go has its own manifest, because a Go handler can also be built as an ordinary command-line
/// program.
const MANIFEST: File = text!("{{name}}.toml", "shared/manifest.toml");

/// Extends a list of template files with the runtime and build files that the JavaScript and
/// TypeScript templates share.
macro_rules! with_quickjs {
    ($($file:expr),* $(,)?) => {
        &[
            $($file,)*
            text!("wit/project.wit", "quickjs/project.wit"),
            text!("oncue/globals.d.ts", "ts/globals.d.ts"),
            text!("oncue/async-functions.js", "quickjs/async-functions.js"),
            text!("oncue/async-iteration.js", "quickjs/async-iteration.js"),
            text!("oncue/async-runtime.js", "quickjs/async-runtime.js"),
            text!("oncue/build/axios.js", "quickjs/build/axios.js"),
            text!("oncue/build/bindings.js", "quickjs/build/bindings.js"),
            text!("oncue/build/differences.js", "quickjs/build/differences.js"),
            text!("oncue/build/engine.js", "quickjs/build/engine.js"),
            text!("oncue/build/features.js", "quickjs/build/features.js"),
            text!("oncue/build/lowering.js", "quickjs/build/lowering.js"),
            text!("oncue/build/modules.js", "quickjs/build/modules.js"),
            text!("oncue/build/names.js", "quickjs/build/names.js"),
            text!("oncue/build/ropes.js", "quickjs/build/ropes.js"),
            text!("oncue/build/sloppy.js", "quickjs/build/sloppy.js"),
            text!("oncue/build/syntax.js", "quickjs/build/syntax.js"),
            text!("oncue/build/unsupported.js", "quickjs/build/unsupported.js"),
            text!("oncue/bundle.js", "quickjs/bundle.js"),
            text!("oncue/collation.js", "quickjs/collation.js"),
            text!("oncue/componentize.js", "quickjs/componentize.js"),
            text!("oncue/entry.js", "quickjs/entry.js"),
            text!("oncue/frames.js", "quickjs/frames.js"),
            text!("oncue/globals.js", "quickjs/globals.js"),
            text!("oncue/integers.js", "quickjs/integers.js"),
            text!("oncue/interfaces.js", "quickjs/interfaces.js"),
            text!("oncue/json.ts", "quickjs/json.ts"),
            text!("oncue/kit.ts", "quickjs/kit.ts"),
            text!("oncue/loop.js", "quickjs/loop.js"),
            text!("oncue/options.ts", "quickjs/options.ts"),
            text!("oncue/pg/pg.ts", "quickjs/pg/pg.ts"),
            text!("oncue/pg/session.ts", "quickjs/pg/session.ts"),
            text!("oncue/pg/settings.ts", "quickjs/pg/settings.ts"),
            text!("oncue/pg/statement.ts", "quickjs/pg/statement.ts"),
            text!("oncue/pg/values.ts", "quickjs/pg/values.ts"),
            text!("oncue/promise.js", "quickjs/promise.js"),
            text!("oncue/random.ts", "quickjs/random.ts"),
            text!("oncue/show.js", "quickjs/show.js"),
            text!("oncue/snapshot.js", "quickjs/snapshot.js"),
            text!("oncue/sort.js", "quickjs/sort.js"),
            text!("oncue/text.js", "quickjs/text.js"),
            text!("oncue/timers.ts", "quickjs/timers.ts"),
            text!("oncue/url.js", "quickjs/url.js"),
            text!("oncue/values.js", "quickjs/values.js"),
            text!("oncue/web/blob.ts", "quickjs/web/blob.ts"),
            text!("oncue/web/body.ts", "quickjs/web/body.ts"),
            text!("oncue/web/buffer.ts", "quickjs/web/buffer.ts"),
            text!("oncue/web/bytes.ts", "quickjs/web/bytes.ts"),
            text!("oncue/web/clone.ts", "quickjs/web/clone.ts"),
            text!("oncue/web/compression.ts", "quickjs/web/compression.ts"),
            text!("oncue/web/crypto/algorithm.ts", "quickjs/web/crypto/algorithm.ts"),
            text!("oncue/web/crypto/curves.ts", "quickjs/web/crypto/curves.ts"),
            text!("oncue/web/crypto/der.ts", "quickjs/web/crypto/der.ts"),
            text!("oncue/web/crypto/keys.ts", "quickjs/web/crypto/keys.ts"),
            text!("oncue/web/crypto/rsa.ts", "quickjs/web/crypto/rsa.ts"),
            text!("oncue/web/crypto/subtle.ts", "quickjs/web/crypto/subtle.ts"),
            text!("oncue/web/crypto/symmetric.ts", "quickjs/web/crypto/symmetric.ts"),
            text!("oncue/web/date/date.ts", "quickjs/web/date/date.ts"),
            text!("oncue/web/date/parser.ts", "quickjs/web/date/parser.ts"),
            text!("oncue/web/events.ts", "quickjs/web/events.ts"),
            text!("oncue/web/expose.ts", "quickjs/web/expose.ts"),
            text!("oncue/web/fetch.ts", "quickjs/web/fetch.ts"),
            text!("oncue/web/form-data.ts", "quickjs/web/form-data.ts"),
            text!("oncue/web/headers.ts", "quickjs/web/headers.ts"),
            text!("oncue/web/intl/date-time-format.ts", "quickjs/web/intl/date-time-format.ts"),
            text!("oncue/web/intl/english.ts", "quickjs/web/intl/english.ts"),
            text!("oncue/web/intl/intl.ts", "quickjs/web/intl/intl.ts"),
            text!("oncue/web/intl/numbers.ts", "quickjs/web/intl/numbers.ts"),
            text!("oncue/web/intl/zones.ts", "quickjs/web/intl/zones.ts"),
            text!("oncue/web/request.ts", "quickjs/web/request.ts"),
            text!("oncue/web/response.ts", "quickjs/web/response.ts"),
            text!("oncue/web/streams.ts", "quickjs/web/streams.ts"),
            text!("oncue/web/transport.ts", "quickjs/web/transport.ts"),
            text!("oncue/web/xml.ts", "quickjs/web/xml.ts"),
        ]
    };
}

/// The templates of all supported languages, in the order in which the help lists them.
pub(crate) const TEMPLATES: &[Template] = &[
    Template {
        lang: "rust",
        also: &["rs"],
        about: "Rust; needs cargo and the target wasm32-wasip2",
        files: &[
            MANIFEST,
            text!("Cargo.toml", "rust/Cargo.toml.template"),
            text!("Cargo.lock", "rust/Cargo.lock"),
            text!("oncue/Cargo.toml", "rust/oncue/Cargo.toml.template"),
            text!("oncue/src/failure.rs", "rust/oncue/src/failure.rs"),
            text!("oncue/src/finite.rs", "rust/oncue/src/finite.rs"),
            text!("oncue/src/http.rs", "rust/oncue/src/http.rs"),
            text!(
                "oncue/src/http/redirect.rs",
                "rust/oncue/src/http/redirect.rs"
            ),
            text!("oncue/src/lib.rs", "rust/oncue/src/lib.rs"),
            text!("oncue/src/message.rs", "rust/oncue/src/message.rs"),
            text!("oncue/src/net.rs", "rust/oncue/src/net.rs"),
            text!("oncue/src/queues.rs", "rust/oncue/src/queues.rs"),
            text!("oncue/src/receive.rs", "rust/oncue/src/receive.rs"),
            text!("oncue/src/sql/mod.rs", "rust/oncue/src/sql/mod.rs"),
            text!(
                "oncue/src/sql/parameter.rs",
                "rust/oncue/src/sql/parameter.rs"
            ),
            text!("oncue/src/sql/row.rs", "rust/oncue/src/sql/row.rs"),
            text!("oncue/src/state.rs", "rust/oncue/src/state.rs"),
            text!("src/lib.rs", "rust/src/lib.rs"),
            text!("oncue-project.toml", "rust/oncue-project.toml"),
            text!("README.md", "rust/README.md"),
        ],
    },
    Template {
        lang: "js",
        also: &["javascript"],
        about: "JavaScript, run by QuickJS; needs Node",
        files: with_quickjs![
            MANIFEST,
            text!("package.json", "js/package.json"),
            text!("package-lock.json", "js/package-lock.json"),
            text!("jsconfig.json", "js/jsconfig.json"),
            text!("oncue/wit.d.ts", "ts/oncue.d.ts"),
            text!("handler.js", "js/handler.js"),
            text!("oncue-project.toml", "js/oncue-project.toml"),
            text!("README.md", "js/README.md"),
        ],
    },
    Template {
        lang: "ts",
        also: &["typescript"],
        about: "TypeScript, run by QuickJS; needs Node",
        files: with_quickjs![
            MANIFEST,
            text!("package.json", "ts/package.json"),
            text!("package-lock.json", "ts/package-lock.json"),
            text!("tsconfig.json", "ts/tsconfig.json"),
            text!("oncue.d.ts", "ts/oncue.d.ts"),
            text!("handler.ts", "ts/handler.ts"),
            text!("oncue-project.toml", "ts/oncue-project.toml"),
            text!("README.md", "ts/README.md"),
        ],
    },
    Template {
        lang: "python",
        also: &["py"],
        about: "Python, with CPython embedded; needs Python",
        files: &[
            MANIFEST,
            text!("app.py", "python/app.py"),
            text!("build.sh", "python/build.sh"),
            python!("oncue/__init__.py"),
            python!("oncue/_failures.py"),
            python!("oncue/_messages.py"),
            python!("oncue/_queues.py"),
            python!("oncue/_values.py"),
            python!("oncue/sql/__init__.py"),
            python!("oncue/sql/_connection.py"),
            python!("oncue/sql/_errors.py"),
            python!("oncue/sql/_placeholders.py"),
            python!("oncue/sql/_positions.py"),
            python!("oncue/sql/_integers.py"),
            python!("oncue/sql/_ranges.py"),
            python!("oncue/sql/_settings.py"),
            python!("oncue/sql/_values.py"),
            python!("oncue/sql/dialect.py"),
            python!("oncue/state.py"),
            python!("oncue_entry/__init__.py"),
            python!("oncue_entry/archive.py"),
            python!("oncue_entry/build_pydantic.py"),
            python!("oncue_entry/dateutil_zones.py"),
            python!("oncue_entry/event_loop.py"),
            python!("oncue_entry/exits.py"),
            python!("oncue_entry/files.py"),
            python!("oncue_entry/futures.py"),
            python!("oncue_entry/heap.py"),
            python!("oncue_entry/http_client.py"),
            python!("oncue_entry/immortal.py"),
            python!("oncue_entry/import_order.py"),
            python!("oncue_entry/imports.py"),
            python!("oncue_entry/libraries/__init__.py"),
            python!("oncue_entry/libraries/for_botocore.py"),
            python!("oncue_entry/libraries/for_httpx.py"),
            python!("oncue_entry/libraries/for_jwt.py"),
            python!("oncue_entry/libraries/for_sql.py"),
            python!("oncue_entry/libraries/for_sqlalchemy.py"),
            python!("oncue_entry/libraries/for_sqlite.py"),
            python!("oncue_entry/libraries/for_threading.py"),
            python!("oncue_entry/libraries/for_threads.py"),
            python!("oncue_entry/libraries/for_urllib3.py"),
            python!("oncue_entry/leftovers.py"),
            python!("oncue_entry/locales.py"),
            python!("oncue_entry/log_buffers.py"),
            python!("oncue_entry/log_level.py"),
            python!("oncue_entry/lookups.py"),
            python!("oncue_entry/net/__init__.py"),
            python!("oncue_entry/net/exchange.py"),
            python!("oncue_entry/net/sockets.py"),
            python!("oncue_entry/net/tcp.py"),
            python!("oncue_entry/net/tls.py"),
            python!("oncue_entry/net/transport.py"),
            python!("oncue_entry/net/waiting.py"),
            python!("oncue_entry/preload.py"),
            python!("oncue_entry/pytz_zones.py"),
            python!("oncue_entry/relays.py"),
            python!("oncue_entry/seal.py"),
            python!("oncue_entry/snapshot.py"),
            python!("oncue_entry/strftime.py"),
            python!("oncue_entry/time_zones.py"),
            python!("oncue_entry/unfinished.py"),
            python!("oncue_entry/unsupported.py"),
            python!("oncue_entry/warm_up.py"),
            python!("oncue_entry/world.py"),
            text!("wit/project.wit", "python/project.wit"),
            text!("build-requirements.txt", "python/build-requirements.txt"),
            text!("requirements.txt", "python/requirements.txt"),
            text!("oncue-project.toml", "python/oncue-project.toml"),
            text!("README.md", "python/README.md"),
        ],
    },
    Template {
        lang: "c",
        also: &[],
        about: "C, with bindings included; needs clang and wasi-libc",
        files: &[
            MANIFEST,
            text!("handler.c", "c/handler.c"),
            text!("oncue/charsets.c", "c/charsets.c"),
            text!("oncue/http.c", "c/http.c"),
            text!("oncue/http.h", "c/http.h"),
            text!("oncue/json.c", "c/json.c"),
            text!("oncue/locale.c", "c/locale.c"),
            text!("oncue/oncue.c", "c/oncue.c"),
            text!("oncue/oncue.h", "c/oncue.h"),
            text!("oncue/seed.c", "c/seed.c"),
            text!("oncue/sql.c", "c/sql.c"),
            text!("oncue/sql.h", "c/sql.h"),
            text!("wit/project.wit", "c/project.wit"),
            text!("bindings/README.md", "c/bindings/README.md"),
            text!("bindings/message_handler.h", "c/bindings/message_handler.h"),
            text!("bindings/message_handler.c", "c/bindings/message_handler.c"),
            bytes!(
                "bindings/message_handler_component_type.o",
                "c/bindings/message_handler_component_type.o"
            ),
            text!("build.sh", "c/build.sh"),
            text!("oncue-project.toml", "c/oncue-project.toml"),
            text!("README.md", "c/README.md"),
        ],
    },
    Template {
        lang: "go",
        also: &["golang"],
        about: "Go, with the standard compiler; needs go 1.25",
        files: &[
            text!("{{name}}.toml", "go/manifest.toml"),
            text!("oncue/config.go", "go/oncue/config.go"),
            text!("oncue/go.mod", "go/oncue/go.mod"),
            text!("oncue/goroutines.go", "go/oncue/goroutines.go"),
            text!("oncue/handler.go", "go/oncue/handler.go"),
            text!("oncue/internal/abi/abi.go", "go/oncue/internal/abi/abi.go"),
            text!(
                "oncue/internal/jsonform/jsonform.go",
                "go/oncue/internal/jsonform/jsonform.go"
            ),
            text!("oncue/message.go", "go/oncue/message.go"),
            text!("oncue/postgres/driver.go", "go/oncue/postgres/driver.go"),
            text!("oncue/postgres/host.go", "go/oncue/postgres/host.go"),
            text!("oncue/postgres/scan.go", "go/oncue/postgres/scan.go"),
            text!(
                "oncue/postgres/settings.go",
                "go/oncue/postgres/settings.go"
            ),
            text!("oncue/postgres/values.go", "go/oncue/postgres/values.go"),
            text!("oncue/queues.go", "go/oncue/queues.go"),
            text!("oncue/receive.go", "go/oncue/receive.go"),
            text!("oncue/state/expiry.go", "go/oncue/state/expiry.go"),
            text!("oncue/state/state.go", "go/oncue/state/state.go"),
            text!("oncue/timers.go", "go/oncue/timers.go"),
            text!("oncue/transport/await.go", "go/oncue/transport/await.go"),
            text!(
                "oncue/transport/trailers.go",
                "go/oncue/transport/trailers.go"
            ),
            text!(
                "oncue/transport/transport.go",
                "go/oncue/transport/transport.go"
            ),
            text!("oncue/transport/wasi.go", "go/oncue/transport/wasi.go"),
            text!("wit/project.wit", "go/project.wit"),
            text!("build.sh", "go/build.sh"),
            text!("go.mod", "go/go.mod"),
            text!("main.go", "go/main.go"),
            text!("memory.go", "go/memory.go"),
            text!("oncue-project.toml", "go/oncue-project.toml"),
            text!("README.md", "go/README.md"),
        ],
    },
];

/// Returns the template for a language, given its name or an alias.
pub(crate) fn find(lang: &str) -> Option<&'static Template> {
    TEMPLATES
        .iter()
        .find(|template| template.lang == lang || template.also.contains(&lang))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_word_means_one_language() {
        let mut words: Vec<&str> = TEMPLATES
            .iter()
            .flat_map(|template| template.also.iter().chain([&template.lang]))
            .copied()
            .collect();
        words.sort_unstable();
        let all = words.len();
        words.dedup();
        assert_eq!(words.len(), all, "{words:?}");
        for word in words {
            assert!(find(word).is_some(), "{word}");
        }
        assert!(find("cobol").is_none());
    }

    #[test]
    fn every_template_is_whole() {
        for template in TEMPLATES {
            let has = |path: &str| template.files.iter().any(|file| file.path == path);
            for path in ["oncue-project.toml", "README.md", "{{name}}.toml"] {
                assert!(has(path), "{}: no {path}", template.lang);
            }
            let mut paths: Vec<&str> = template
                .files
                .iter()
                .chain(SHARED)
                .map(|file| file.path)
                .collect();
            paths.sort_unstable();
            let all = paths.len();
            paths.dedup();
            assert_eq!(paths.len(), all, "{}: a path twice", template.lang);
        }
    }

    /// `group-sequence` as JavaScript names it.
    fn camel(name: &str) -> String {
        let mut words = name.split('-');
        let mut text = words.next().unwrap_or_default().to_owned();
        for word in words {
            let (first, rest) = word.split_at(1);
            text.push_str(&first.to_uppercase());
            text.push_str(rest);
        }
        text
    }

    #[test]
    fn the_declarations_for_typescript_name_everything_in_wit() {
        let declared = include_str!("../templates/ts/oncue.d.ts");
        let mut looked_at = 0;
        for (path, text) in crate::wit::FILES {
            let is_ours = ["queues.wit", "types.wit", "deps/keyvalue/store.wit"].contains(path);
            for line in text.lines().map(str::trim).filter(|_| is_ours) {
                let Some((name, rest)) = line.split_once(':') else {
                    continue;
                };
                let is_name = |c: char| c.is_ascii_lowercase() || c == '-';
                if name.is_empty() || !name.chars().all(is_name) || !rest.starts_with(' ') {
                    continue;
                }
                // A field, perhaps left out, or a function.
                let wanted = camel(name);
                let forms = [": ", "?: ", "("].map(|end| format!("{wanted}{end}"));
                let is_there = forms.iter().any(|form| declared.contains(form));
                assert!(is_there, "{path}: {wanted}");
                looked_at += 1;
            }
        }
        assert!(looked_at > 50, "{looked_at} names");
    }
}
