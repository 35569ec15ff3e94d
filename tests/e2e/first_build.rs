//! Runs cargo with this repository's `.cargo` folder on a tiny package, as on a fresh machine.

use std::fs;
use std::process::Command;

/// Lays out the package and a `PATH` of its own, whose rustc finds guests' targets only where its
/// rustup puts them.
const MACHINE: &str = r#"
cp -R "$1/.cargo" .
mkdir src bin
printf '[package]\nname = "tiny"\nedition = "2024"\n[features]\ndemo = []\n' >Cargo.toml
echo '[workspace]' >>Cargo.toml
echo 'fn main() {}' >src/main.rs
for tool in cc ld flock ls mkdir readlink rmdir tr; do ln -s "$(command -v $tool)" bin; done
cat >bin/rustc <<END
#!/bin/sh
[ "\$2" != target-libdir ] || { echo "$PWD/targets/\$4"; exit; }
exec "$(cd "$1" && rustc --print sysroot)/bin/rustc" "\$@"
END
cat >bin/rustup <<END
#!/bin/sh
[ ! -e "$PWD/offline" ] && [ "\$1 \$2" = "target add" ] && shift 2 || exit 1
for name; do mkdir -p "$PWD/targets/\$name" && : >"$PWD/targets/\$name/libstd-0.rlib"; done
END
chmod +x bin/rustc bin/rustup
"#;

struct Machine(tempfile::TempDir);

impl Machine {
    fn without(tools: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut shell = Command::new("sh");
        shell.args(["-ec", MACHINE, "sh", env!("CARGO_MANIFEST_DIR")]);
        assert!(shell.current_dir(&folder).status().unwrap().success());
        for tool in tools {
            fs::remove_file(folder.path().join("bin").join(tool)).unwrap();
        }
        Self(folder)
    }

    /// Runs cargo; answers with all that it printed.
    #[track_caller]
    fn cargo(&self, line: &str, succeeds: bool) -> String {
        let output = Command::new(env!("CARGO"))
            .args(line.split(' '))
            .env_clear()
            .env("PATH", self.0.path().join("bin"))
            .env("CARGO_HOME", self.0.path().join("home"))
            .current_dir(&self.0)
            .output()
            .unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.success(), succeeds, "{said}");
        said
    }
}

#[test]
fn demo_and_test_add_the_targets_and_say_once_how_long_the_build_takes() {
    for line in ["demo --once", "test"] {
        let machine = Machine::without(&[]);
        let first = machine.cargo(line, true);
        assert!(first.contains("minutes on two cores"), "{first}");
        for target in ["targets/wasm32-wasip1", "targets/wasm32-wasip2"] {
            assert!(machine.0.path().join(target).is_dir(), "{first}");
        }
        let second = machine.cargo(line, true);
        assert!(!second.contains("oncue:"), "{second}");
    }
}

#[test]
fn all_that_cannot_be_set_up_is_named_at_the_first_crate() {
    let said = Machine::without(&["rustup", "cc"]).cargo("test", false);
    for part in ["a C compiler", "wasm32-wasip2 wasm32-wasip1", "no rustup"] {
        assert!(said.contains(part), "{said}");
    }
    let machine = Machine::without(&[]);
    let offline = machine.0.path().join("offline");
    fs::write(&offline, "").unwrap();
    let said = machine.cargo("demo", false);
    assert!(said.contains("run: rustup target add"), "{said}");
    fs::remove_file(offline).unwrap();
    assert!(machine.cargo("demo", true).contains("adding the targets"));
}

#[test]
fn build_and_install_need_no_target_for_guests() {
    let machine = Machine::without(&["rustup"]);
    machine.cargo("build", true);
    machine.cargo("install --path . --root demo --offline", true);
}
