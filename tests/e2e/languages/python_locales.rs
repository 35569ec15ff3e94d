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
    run(SCRIPT);
}

/// Runs a Python script in a new project, and asserts that it succeeds.
fn run(script: &str) {
    require(&["python3"]);
    let place = tempfile::tempdir().expect("a temporary directory");
    let output = Command::new("python3")
        .args(["-S", "-c", script])
        .current_dir(new_project(place.path(), "rates", "python"))
        .output()
        .expect("python3 runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
}

const ZONE_NAMES: &str = r#"
import logging, runpy, time

# These two functions name the zone as wasi-libc does.
gmtime, strftime = time.gmtime, time.strftime
time.gmtime = lambda seconds=None: time.struct_time((*gmtime(seconds), "UTC", 0))
time.strftime = lambda form, moment: (
    (getattr(moment, "tm_zone", None) or "") if form == "%Z" else strftime(form, moment)
)
runpy.run_path("oncue_entry/strftime.py")["install"]()

epoch = time.gmtime(0)
assert (epoch, epoch.tm_zone, epoch.tm_gmtoff) == (gmtime(0), "GMT", 0)
assert time.strftime("%Z", time.gmtime()) == "GMT"
assert time.strftime("%Z", tuple(epoch)) == "UTC"
assert time.strftime("%Z", (*epoch[:8], -1)) == ""

logging.Formatter.converter = time.gmtime
record = logging.makeLogRecord({"created": 0})
assert logging.Formatter().formatTime(record, "%Y %Z") == "1970 GMT"
"#;

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn time_zones_have_the_names_that_glibc_gives_them() {
    run(ZONE_NAMES);
}
