//! The Python kit refuses the locales and time zones that wasi-libc would ignore. Its checks are
//! plain Python, so `python3` runs them here in place of componentize-py.

use std::process::Command;

use super::project::{new_project, require};

const SCRIPT: &str = r#"
import calendar, locale, os, runpy
kit = runpy.run_path("oncue_entry/locales.py")
kit["install"]()

def refuses(words, function, *arguments):
    try:
        function(*arguments)
    except (locale.Error, RuntimeError) as error:
        assert words in str(error), error
    else:
        raise AssertionError(arguments)

os.environ.clear()
for name in ("", "POSIX", "C", None):
    locale.setlocale(locale.LC_ALL, name)
only = "only the locales C"
refuses(only, locale.setlocale, locale.LC_ALL, "de_DE.UTF-8")
refuses(only, calendar.LocaleTextCalendar(locale="de_DE").formatmonthname, 2024, 3, 9)
os.environ.update(LANG="de_DE.UTF-8", LC_TIME="C")
locale.setlocale(locale.LC_TIME, "")
refuses(only, locale.setlocale, locale.LC_ALL, "")

for os.environ["TZ"] in ("", "UTC", ":Etc/UTC", "UTC0", "Etc/GMT+0"):
    kit["check_time_zone"]()
for os.environ["TZ"] in ("Europe/Berlin", "Etc/GMT+10", "UTC-0:30"):
    refuses("always UTC", kit["check_time_zone"])
"#;

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn other_locales_and_local_time_zones_are_refused() {
    require(&["python3"]);
    let place = tempfile::tempdir().expect("a temporary directory");
    let output = Command::new("python3")
        .args(["-S", "-c", SCRIPT])
        .current_dir(new_project(place.path(), "rates", "python"))
        .output()
        .expect("python3 runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
}
