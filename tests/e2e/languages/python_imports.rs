//! What the Python template checks at build time. Its checks are plain Python, so `python3` runs
//! them here in place of componentize-py, which takes many seconds for each project.

use std::fs;
use std::process::Command;

use super::project::{new_project, require};
use super::python_preload::START;

const IMPORT: &str = "from oncue_entry.snapshot import Snapshot\n\
    snapshot = Snapshot()\n\
    snapshot.add('OnMessage')";

/// Libraries that the projects can import.
const LIBRARIES: [(&str, &str); 24] = [
    (
        "lazy",
        "import functools, os\n@functools.cache\ndef __getattr__(name): return os.getenv(name)",
    ),
    // This one stands in for a tested library.
    ("h11", "import tickets"),
    ("keeper", "import random\nSTATE = random.getstate()"),
    ("extender", "import conf\nconf.extra = 'added'"),
    ("runner", "import runpy\nIT = runpy.run_path('local.py')"),
    ("executor", "exec(open('local.py').read())\nIT = read()"),
    // This one stands in for a tested library.
    ("idna", "from time import sleep"),
    ("money", "import decimal\ndecimal.getcontext().prec = 2"),
    ("clock", "import time\nLOADED = time.time()"),
    // This one stands in for a tested library.
    ("six", "import os\nNAME = os.getenv('REGION')"),
    (
        "conf",
        "mode = 'dev'\ndef use(name): global mode; mode = name",
    ),
    ("engine", "import conf\nMODE = conf.mode"),
    ("region", "import os\nNAME = os.getenv('REGION')"),
    (
        "plugins",
        "try: import modes\nexcept ImportError: modes = None",
    ),
    ("freezer", "import time\ndef start(): time.sleep = abs"),
    ("sleeper", "from time import sleep"),
    ("codec", "import json\nNAME = json.JSONEncoder.name"),
    ("starter", "import logging\nlogging.basicConfig(level=50)"),
    ("audit", "import logging\nLOG = logging.getLogger('audit')"),
    ("weeks", "import calendar\nFIRST = calendar.firstweekday()"),
    ("digits", "import decimal\nALL = decimal.getcontext().prec"),
    ("switch", "import conf\nconf.use('switched')"),
    ("reset", "import conf\nconf.use('reset')"),
    (
        "scanner",
        "import os\nSET = [it for it in os.environ if it.startswith('STAGE')]",
    ),
];

/// Imports a project whose `app.py` begins with these lines; the error is what the build prints.
pub(super) fn import(lines: &str) -> Result<(), String> {
    import_then(lines, "")
}

/// Imports the project, and then runs `script`.
pub(super) fn import_then(lines: &str, script: &str) -> Result<(), String> {
    let place = tempfile::tempdir().expect("a temporary directory");
    let folder = new_project(place.path(), "rates", "python");
    let write = |path: &str, text: &str| fs::write(folder.join(path), text).expect("written");
    // It needs the host's interfaces.
    write("oncue_entry/__init__.py", "");
    write("../tickets.py", "import os\nPREFIX = os.urandom(4)");
    write("../meter.py", "import atexit\natexit.register(list)");
    let bus = "import weakref\nweak, strong = weakref.WeakSet(), []\n\
        def on(listener): strong.append(listener)";
    write("../bus.py", bus);
    for (name, source) in LIBRARIES {
        write(&format!("../{name}.py"), source);
    }
    write("../billing.py", "import os\nos.getenv('BILLING_MODE')");
    write("../tuning.py", "import os\nos.environ['TUNING'] = 'on'");
    write("../stamps.py", "import os\nID = os.getpid(), os.urandom(4)");
    let forks = "import os\nID = os.getpid(), os.urandom(4)\ndef check(): os.getpid()";
    write("../forks.py", forks);
    let seeded = "import random, time\nSEED = time.time() % 9\ndice = random.Random(SEED)";
    write("../seeded.py", seeded);
    let copies = "import copy, random\ndice = copy.copy(random.Random(4))";
    write("../copies.py", copies);
    write("../twins.py", &copies.replace('4', ""));
    let restores = "import random\ndice = random.Random()\nstate = dice.getstate()\n\
        dice.seed(4)\ndice.setstate(state)";
    write("../restores.py", restores);
    write("../orjson.cpython-39-darwin.so", "");
    fs::create_dir_all(folder.join("modes")).expect("created");
    write("modes/__init__.py", "import os\nos.mode = 'dry'");
    for stage in ["dev", "live"] {
        fs::create_dir_all(folder.join(stage)).expect("created");
        write(&format!("{stage}/account.py"), &format!("ID = '{stage}'"));
    }
    let helpers = "import calendar as dates\ndef sunday(): dates.setfirstweekday(6)";
    write("helpers.py", helpers);
    let app = format!("import os, time\n{lines}\nclass OnMessage: pass");
    write("app.py", &app);
    fs::create_dir_all(folder.join("out")).expect("created");
    loop {
        let output = Command::new("python3")
            // -S hides the packages that happen to be installed on this machine.
            .args(["-S", "-c", &format!("{IMPORT}\n{script}")])
            .env("PYTHONPATH", place.path())
            .current_dir(&folder)
            .output()
            .expect("python3 runs");
        if output.status.success() {
            return Ok(());
        }
        // As in build.sh, a new plan starts another pass.
        if fs::rename(folder.join("out/next-plan"), folder.join("out/plan")).is_err() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
    }
}

#[track_caller]
pub(super) fn is_refused(lines: &str, words: &str) {
    let said = import(lines).expect_err(lines);
    assert!(said.contains(words), "{said}");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_package_that_draws_at_import_fails_the_build_until_it_is_accepted() {
    require(&["python3"]);
    is_refused("import tickets", "['tickets'] draw random numbers");
    is_refused("import stamps", "['stamps'] draw random numbers");
    assert_eq!(import("import forks"), Ok(()));
    let differs = "from seeded import *\nassert dice.random() != random.Random(SEED).random()";
    let script = format!("{START}\n{differs}");
    assert_eq!(import_then("import seeded", &script), Ok(()));
    let accepted = "import tickets\nONCUE_FROZEN_PACKAGES = ['tickets']";
    assert_eq!(import(accepted), Ok(()));
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_file_read_at_import_fails_the_build_if_each_instance_imports_again() {
    require(&["python3"]);
    let reads = "open('README.md').close()";
    assert_eq!(import(reads), Ok(()));
    for varies in ["os.getenv('A')", "time.strftime('%F')", "time.gmtime()"] {
        is_refused(&format!("{reads}\n{varies}"), "line 2 of app opens a file");
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_project_file_that_a_library_uses_fails_the_build_if_each_instance_imports_again() {
    require(&["python3"]);
    // The kit keeps /tmp in memory, but this project may be there.
    let start = "from oncue_entry import files; files.TEMPORARY = '/none'; files.install()\n\
        import sys; sys.modules['socket'] = os\n\
        import configparser, glob, importlib.metadata, linecache, pathlib, pkgutil";
    let varying = |line: &str| format!("{start}\n{line}\nos.getenv('A')");
    for line in [
        "configparser.ConfigParser().read('oncue-project.toml')",
        "list(pkgutil.iter_modules(['modes']))",
        "glob.glob('*.md')",
        "pathlib.Path('README.md').exists()",
    ] {
        assert_eq!(import(&format!("{start}\n{line}")), Ok(()));
        is_refused(&varying(line), "line 5 of app opens a file");
    }
    let harmless = "configparser.ConfigParser().read('absent.ini'), os.path.exists('.env')\n\
        os.path.realpath('modes'), linecache.getline(__file__, 1)\n\
        list(importlib.metadata.distributions())";
    assert_eq!(import(&varying(harmless)), Ok(()));
}

const DISCOVERY: &str = r#"
import configparser, importlib, importlib.metadata, json, linecache, os, pathlib, pkgutil
from oncue_entry import archive, files
here = pathlib.Path.cwd()
(here / "modes/live.py").write_text("")
(here / "rates.egg-info").mkdir()
files.TEMPORARY = "/none"
files.install()
archive.STANDARD_LIBRARY = json.__path__[0]
archive.pack()
archive.list_project()
files.end_build()
def refuses(kind, call, argument):
    try: call(argument)
    except kind: return True
assert "decoder" in [it.name for it in pkgutil.iter_modules(json.__path__)]
assert [it.name for it in pkgutil.iter_modules([f"{here}/modes"])] == ["live"]
assert refuses(RuntimeError, importlib.import_module, "modes.live")
assert refuses(ModuleNotFoundError, importlib.import_module, "modes.absent")
assert refuses(RuntimeError, configparser.ConfigParser().read, here / "oncue-project.toml")
assert configparser.ConfigParser().read(here / "absent.ini") == []
assert linecache.getlines(f"{here}/app.py") == linecache.getlines(f"{here}/modes/live.py") == []
assert list(importlib.metadata.distributions(path=[str(here)])) == []
"#;

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_file_that_is_not_copied_is_listed_and_refuses_to_load() {
    require(&["python3"]);
    // The kit's own sockets need the host's interfaces.
    let lines = "import modes, sys\nsys.modules['socket'] = os";
    assert_eq!(import_then(lines, DISCOVERY), Ok(()));
}

const LOOKUPS: &str = r#"
import errno, os
from oncue_entry import archive, files, lookups
files.TEMPORARY = "/none"
files.install()
lookups.install()
import app
def outcome(source):
    try: return eval(source, vars(app))
    except Exception as error: return type(error)
def check():
    for source in [
        "os.path.exists('README.md')", "os.access('README.md', os.R_OK)", "glob.glob('*.md')",
        "glob.glob('modes/*')", "pathlib.Path('README.md').is_file()",
        "configparser.ConfigParser().read('README.md')", "list(pkgutil.iter_modules(['modes']))",
        "importlib.machinery.PathFinder.find_spec('live', ['./modes'])",
    ]:
        assert outcome(source) is RuntimeError, source
    for source in ["os.path.exists('absent')", "os.access('modes', os.W_OK)"]:
        assert outcome(source) is False, source
    assert outcome("importlib.machinery.PathFinder.find_spec('live', ['', '.', 'absent'])") is None
    assert issubclass(outcome("open('modes/new', 'w')"), OSError)
# WASI refuses to follow a link out of the project with this error.
def stat(path): raise OSError(errno.EPERM, "")
app.follow = files._Switch(stat, stat)
assert outcome("follow(__file__)") is RuntimeError
os.chdir("/")
check()
assert outcome("os.path.exists('../rates.ini')") is False
assert ["../rates.ini" in it for it in lookups.warnings] == [True]
archive.list_project()
files.end_build()
check()
assert outcome("os.makedirs('modes', exist_ok=True)") is OSError
assert outcome("os.path.exists('/modes')") is False
library = {"__name__": "library", "os": os, "configparser": app.configparser}
exec("def search(): return os.path.exists(os.getcwd() + 'modes')", library)
exec("def get_source(path): return configparser.ConfigParser().read(path)", library)
vars(app).update(search=library["search"], get_source=library["get_source"])
assert outcome("search()") is RuntimeError
assert outcome("get_source(pathlib.Path(__file__).parent / 'README.md')") is RuntimeError
assert outcome("(pathlib.Path.cwd() / 'modes').exists()") is RuntimeError
"#;

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_lookup_that_would_miss_a_project_file_is_reported() {
    require(&["python3"]);
    let lines = "import configparser, glob, importlib.machinery, pathlib, pkgutil";
    assert_eq!(import_then(lines, LOOKUPS), Ok(()));
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_build_warns_of_sys_maxsize() {
    require(&["python3"]);
    let lines = "import sys as system\n\
        def limit(queue): return queue.maxsize\n\
        def cheapest(): return system.maxsize\n\
        from sys import argv, maxsize";
    let script = "import os\nfrom oncue_entry import exits\n\
        os.makedirs('out', exist_ok=True)\nexits.end_build()\n\
        places = [line.split()[1] for line in open('out/warnings')]\n\
        assert places == ['app.py:4:', 'app.py:5:'], places";
    assert_eq!(import_then(lines, script), Ok(()));
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn the_build_reports_a_project_module_that_only_a_function_imports() {
    require(&["python3"]);
    let script = "import os\nfrom oncue_entry import exits\n\
        os.makedirs('out', exist_ok=True)\nexits.end_build()\n\
        assert 'only a function imports modes' in open('out/warnings').read()";
    assert_eq!(import_then("def dry():\n import modes", script), Ok(()));
    let at_top = import_then("import modes\ndef dry():\n import modes", script);
    assert!(at_top.expect_err("no warning").contains("AssertionError"));
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_clock_or_generator_that_native_code_calls_at_import_is_noticed() {
    require(&["python3"]);
    // The build refuses to open a file only if each instance must import the project again.
    let start = "open('README.md').close()\n\
        import collections, copy, inspect, itertools, random\n\
        from datetime import UTC, datetime\n\
        from functools import partial";
    for varies in [
        "partial(os.urandom, 8)()",
        "partial(datetime.now, UTC)()",
        "class Stamp(datetime): pass\nStamp.now()",
        "list(map(os.urandom, [8]))",
        "collections.defaultdict(time.time)[0]",
        "list(itertools.starmap(random.random, [()]))",
        "partial(random.Random().getrandbits, 8)()",
    ] {
        is_refused(&format!("{start}\n{varies}"), "line 2 of app opens a file");
    }
    for constant in [
        "partial(datetime.now, UTC), collections.defaultdict(time.time)",
        "partial(random.Random(1).random)()",
        "assert inspect.isbuiltin(time.time) and copy.deepcopy(datetime.now) == datetime.now",
    ] {
        assert_eq!(import(&format!("{start}\n{constant}")), Ok(()));
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn an_exit_function_is_refused_in_the_project_and_reported_in_a_package() {
    require(&["python3"]);
    let help = "error: app.py:3: RuntimeError: app registers a function with atexit";
    is_refused("import atexit\natexit.register(list)", help);
    let warnings = "from oncue_entry import exits\n\
        os.makedirs('out', exist_ok=True)\n\
        exits.end_build()\n\
        warned = [line.split()[1] for line in open('out/warnings')]";
    let lines = format!("import logging, meter\n{warnings}\nassert warned == ['meter'], warned");
    assert_eq!(import(&lines), Ok(()));
    // The kit's own sockets need the host's interfaces.
    let buffers = "import sys\nsys.modules['socket'] = os\n\
        import logging.handlers\nbuffer = logging.handlers.MemoryHandler(9)";
    let lines = format!("{buffers}\n{warnings}\nassert warned == ['logging'], warned");
    assert_eq!(import(&lines), Ok(()));
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_call_flushes_log_buffers_and_refuses_pending_finalizers() {
    require(&["python3"]);
    let lines = "import sys, weakref\n\
        sys.modules['socket'] = os\n\
        import logging\n\
        from logging.handlers import MemoryHandler\n\
        def buffer(): logging.root.addHandler(MemoryHandler(9, target=logging.NullHandler()))\n\
        def later(): return weakref.finalize(os, buffer)";
    let call = |body: &str| import_then(lines, &format!("{START}\nwith unfinished.Watch():{body}"));
    let logs = "app.buffer(); app.logging.warning('a')\n\
        assert not app.logging.root.handlers[0].buffer";
    assert_eq!(call(logs), Ok(()));
    assert_eq!(call("app.later()()"), Ok(()));
    assert_eq!(call("app.later().atexit = False"), Ok(()));
    let refusal = "weakref.finalize would call buffer at exit";
    let said = call("app.later()").expect_err("pending");
    assert!(said.contains(refusal), "{said}");
    is_refused(&format!("{lines}\nlater()"), refusal);
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_variable_that_is_missing_at_build_time_names_the_cure() {
    require(&["python3"]);
    is_refused("os.environ['RATES_REGION']", "use os.getenv");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_failed_import_names_the_authors_file_and_line() {
    require(&["python3"]);
    is_refused("import absent", "error: app.py:2: ModuleNotFoundError");
    is_refused("import absent", "help: packages go in requirements.txt");
    is_refused("def", "error: app.py:2: SyntaxError");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_native_extension_fails_the_build_with_an_alternative_unless_it_is_optional() {
    require(&["python3"]);
    let help = "help: orjson is a native extension, which cannot run in WebAssembly; use json";
    is_refused("import orjson", help);
    is_refused("def parse():\n import orjson", help);
    let optional = "def parse():\n try: import orjson\n except ImportError: pass";
    assert_eq!(import(optional), Ok(()));
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn starting_a_thread_fails_the_build_but_a_lock_does_not() {
    require(&["python3"]);
    let starts = "import threading\ndef work(): threading.Thread(target=print).start()";
    is_refused(starts, "has one thread");
    assert_eq!(import("import threading\nlock = threading.Lock()"), Ok(()));
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_variable_that_a_package_read_at_build_time_is_reported_if_it_is_set() {
    require(&["python3"]);
    // The script fails on purpose, because only a failure returns the standard error.
    let start = |name: &str| {
        let script = format!("import os\nos.environ['{name}'] = 'live'\n{START}\nos._exit(1)");
        import_then("import billing", &script).expect_err("exits")
    };
    let said = start("BILLING_MODE");
    assert!(said.contains("billing read BILLING_MODE"), "{said}");
    assert_eq!(start("OTHER"), "");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn variables_and_seeds_that_are_set_at_import_reach_each_instance() {
    require(&["python3"]);
    // componentize-py does this when an instance starts.
    let reset = "import os, random\nos.environ.clear()\nrandom.seed()";
    for (lines, check) in [
        ("os.environ['MODE'] = 'test'", "os.getenv('MODE') == 'test'"),
        ("import tuning", "os.getenv('TUNING') == 'on'"),
        ("import random\nrandom.seed(4)", "random.random() == first"),
    ] {
        let first = "first = random.Random(4).random()";
        let end = "from oncue_entry import exits\nexits.end_build()\nsnapshot.end_build()";
        let script = format!("{end}\n{reset}\nsnapshot.handler('OnMessage')");
        let script = format!("{script}\n{first}\nassert {check}");
        assert_eq!(import_then(lines, &script), Ok(()), "{lines}");
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_generator_that_is_restored_at_import_is_reseeded_only_if_its_source_was_unseeded() {
    require(&["python3"]);
    let start = "import copy, pickle, random\nfour = random.Random(4)";
    let end = "from oncue_entry import exits\nexits.end_build()\nsnapshot.end_build()";
    let check = "import app, random\nassert app.dice.random() == random.Random(4).random()";
    let script = format!("{end}\nsnapshot.handler('OnMessage')\n{check}");
    for lines in [
        "dice = copy.deepcopy(four)",
        "dice = pickle.loads(pickle.dumps(four))",
        "dice = random.Random()\ndice.setstate(four.getstate())",
        "from copies import dice",
    ] {
        let lines = format!("{start}\n{lines}");
        assert_eq!(import_then(&lines, &script), Ok(()), "{lines}");
    }
    for varies in ["copy.copy(four)", "random.getstate()"] {
        let lines = format!("open('README.md').close()\n{start}\n{varies}");
        is_refused(&lines, "line 2 of app opens a file");
    }
    is_refused("import twins", "['twins'] draw random numbers");
    for package in ["keeper", "restores"] {
        is_refused(&format!("import {package}"), "draw random numbers");
    }
    let differs = format!("{START}\nfrom restores import *\nassert dice.getstate() != state");
    let accepted = "import restores\nONCUE_FROZEN_PACKAGES = ['restores']";
    assert_eq!(import_then(accepted, &differs), Ok(()));
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn requirements_are_packed_even_if_the_project_imports_none() {
    require(&["python3"]);
    // The source folder of an editable package, /2, may hold secrets.
    let script = "import os, sys\nfrom oncue_entry import archive\n\
        sys.path += ['/1', '/2']\n\
        os.listdir = {'/1': ['fee-1.0.dist-info'], '/2': ['fee.egg-info', '.env']}.get\n\
        assert archive.package_folders() == []\n\
        with open('requirements.txt', 'a') as file: file.write('fee')\n\
        assert archive.package_folders() == ['/1']";
    assert_eq!(import_then("", script), Ok(()));
}
