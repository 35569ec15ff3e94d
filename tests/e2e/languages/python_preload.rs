//! Which libraries the Python template imports at build time, and which it leaves to each instance.

use super::project::require;
use super::python_imports::{import, import_then, is_refused};

/// Ends the build, and starts an instance.
pub(super) const START: &str = "import os, sys\n\
    from oncue_entry import exits, unfinished\n\
    exits.end_build()\n\
    snapshot.end_build()\n\
    preloaded = set(sys.modules)\n\
    os.environ['STAGE'] = 'live'\n\
    snapshot.handler('OnMessage')\n\
    import app";

/// Asserts `check` in an instance of a project whose variable `stage` differs from the build's.
#[track_caller]
fn holds_in_an_instance(lines: &str, check: &str) {
    holds_after_imports("", lines, check);
}

/// Does the same for a project that begins with `imports`.
#[track_caller]
fn holds_after_imports(imports: &str, lines: &str, check: &str) {
    let lines = format!("{imports}\nstage = os.getenv('STAGE', 'dev')\n{lines}");
    let script = format!("{START}\nfrom app import *\nassert {check}");
    assert_eq!(import_then(&lines, &script), Ok(()), "{lines}");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn libraries_keep_nothing_from_the_builds_import_of_a_project_that_varies() {
    require(&["python3"]);
    for (lines, check) in [
        (
            "vars(bus).setdefault('key', stage)",
            "bus.key == 'live' and 'bus' in preloaded",
        ),
        (
            "import bus, functools\nbus.on(functools.partial(print))\nbus.on(lambda: stage)",
            "len(bus.strong) == 2 and bus.strong[1]() == 'live'",
        ),
        (
            "import decimal\nit = decimal.getcontext()\nif stage == 'dev': it.prec = 4",
            "it.prec == 28",
        ),
        (
            "if stage == 'dev': import tuning\ndef later(): import starter",
            "not {'tuning', 'starter'} & preloaded and not os.getenv('TUNING')",
        ),
        (
            "import logging\nlogging.root.addHandler(logging.NullHandler())",
            "len(logging.root.handlers) == 1",
        ),
    ] {
        holds_after_imports("import bus", lines, check);
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_library_whose_import_depends_on_the_project_is_imported_in_the_instance() {
    require(&["python3"]);
    for change in [
        "conf.use(stage)",
        "if stage == 'live': conf.mode = stage",
        "__import__('conf').use(stage)",
    ] {
        let lines = format!("import conf\n{change}\nimport engine, bus");
        holds_in_an_instance(&lines, "engine.MODE == 'live'");
    }
    let check = "engine.MODE == 'dev' and 'engine' in preloaded";
    holds_after_imports("import conf, engine", "conf.use(stage)", check);
    let check = "plugins.modes and 'modes' not in preloaded";
    holds_after_imports("import plugins", "", check);
    holds_after_imports("import modes, plugins", "", "plugins.modes is modes");
    for (lines, check) in [
        (
            "if stage == 'live': os.environ['REGION'] = 'eu'\nimport region",
            "region.NAME == 'eu'",
        ),
        (
            "import freezer\nfreezer.start()\nimport sleeper",
            "sleeper.sleep is abs",
        ),
        (
            "import json\nit = json.JSONEncoder\nit.name = stage\nimport codec",
            "codec.NAME == 'live'",
        ),
        (
            "import logging\nlogging.basicConfig(level=10)\nimport starter",
            "logging.root.level == 10",
        ),
    ] {
        holds_in_an_instance(lines, check);
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn only_harmless_code_leaves_later_imports_to_the_build() {
    require(&["python3"]);
    for change in [
        "import calendar\ncalendar.setfirstweekday(6)",
        "if stage == 'live':\n import calendar\n calendar.setfirstweekday(6)",
        "from calendar import *\nif stage == 'live': setfirstweekday(6)",
        "from helpers import sunday as go\nif stage == 'live': go()",
        "from helpers import *\nif stage == 'live': dates.setfirstweekday(6)",
        "import helpers\nclass A:\n def go(self): helpers.sunday()\nif stage == 'live': A().go()",
    ] {
        let check = "weeks.FIRST == 6 and 'six' not in preloaded";
        holds_in_an_instance(&format!("{change}\nimport six, weeks"), check);
    }
    for (lines, check) in [
        (
            "if stage == 'live':\n import logging\n class Masking(logging.Logger): pass\n \
            logging.setLoggerClass(Masking)\nimport audit",
            "type(audit.LOG) is Masking",
        ),
        (
            "from decimal import *\ngetcontext().prec = 4\nimport digits",
            "digits.ALL == 4",
        ),
        (
            "if stage == 'live': import switch\nimport reset, conf",
            "conf.mode == 'reset'",
        ),
        (
            "import helpers, logging\nfrom decimal import Decimal\nfrom pathlib import Path\n\
            logging.basicConfig(level=getattr(logging, os.getenv('LEVEL', 'INFO')))\n\
            log = logging.getLogger(__name__)\n\
            def number(name): return Decimal(os.environ.get(name, '1').strip())\n\
            LIMITS = {'fee': number('FEE'), 'at': int(time.time()), 'in': Path(__file__).parent}\n\
            import six, audit",
            "'six' in preloaded and 'audit' not in preloaded",
        ),
    ] {
        holds_in_an_instance(lines, check);
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn only_inert_statements_may_precede_a_preloaded_untested_package() {
    require(&["python3"]);
    for (code, value) in [
        ("FEE = Decimal(1) / 8", "FEE"),
        ("def fee(it=Decimal(1) / 8): return it", "fee()"),
        ("class Fee: it = Decimal(1) / 8", "Fee.it"),
    ] {
        let lines = format!("from decimal import Decimal\n{code}\nimport money");
        holds_after_imports(&lines, "", &format!("str({value}) == '0.125'"));
    }
    let inert = "'Text.'\nA: int = -1\nB = {'a': [60 * 60]}\ndef f(a: list[int] = ()): print()\n\
        class Late(Exception): pass\ntry: import absent\nexcept ImportError: absent = None";
    let lines = format!("{inert}\nimport money");
    holds_after_imports(&lines, "", "'money' in preloaded");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn code_that_runs_without_an_import_belongs_to_the_project() {
    require(&["python3"]);
    for run in [
        "exec('import os; os.getenv(\"A\")', {'__name__': 'json'})",
        "eval('time.time()', {'time': time})",
    ] {
        let script = format!("{START}\nassert 'app' not in preloaded");
        assert_eq!(import_then(run, &script), Ok(()), "{run}");
    }
    let start = "from oncue_entry import files; files.TEMPORARY = '/none'; files.install()\n\
        import runpy, importlib.util as util; library = {'__name__': 'library'}\n\
        exec('def load(path): exec(open(path).read(), {})', library)";
    for run in [
        "runpy.run_path(path)",
        "library['load'](path)",
        "it = util.spec_from_file_location('a', path); \
        it.loader.exec_module(util.module_from_spec(it))",
    ] {
        let lines = format!("{start}\npath = 'dev/account.py'\n{run}");
        assert_eq!(import(&lines), Ok(()));
        let write = "import posix; posix.write(posix.open(path, posix.O_WRONLY), \
            b'import os; os.getenv(\"A\")')";
        let lines = format!("{start}\npath = 'dev/account.py'; {write}\n{run}");
        is_refused(&lines, "line 6 of app opens a file");
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_module_that_only_an_instance_imports_is_compiled_but_not_run() {
    require(&["python3"]);
    let lines = "if os.getenv('STAGE'): import engine, fractions, helpers";
    let script = format!(
        "{START}\nfrom oncue_entry.imports import compiled\n\
        assert {{'engine', 'conf', 'fractions', 'calendar'}} <= compiled.keys() - preloaded\n\
        assert 'helpers' in own - preloaded"
    );
    let script = format!("from oncue_entry.imports import own\nown = set(own)\n{script}");
    assert_eq!(import_then(lines, &script), Ok(()));
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_function_can_prepare_for_its_import_of_a_library() {
    require(&["python3"]);
    for body in [
        "os.environ['REGION'] = 'eu'\n import region\n return region.NAME",
        "os.environ['REGION'] = 'eu'\n import six\n return six.NAME",
        "import conf\n conf.use('eu')\n from engine import MODE\n return MODE",
    ] {
        let script = format!("{START}\nassert app.late() == 'eu'");
        let lines = format!("def late():\n {body}");
        assert_eq!(import_then(&lines, &script), Ok(()), "{lines}");
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn writing_a_file_or_reaching_shared_state_defers_later_imports() {
    require(&["python3"]);
    for change in [
        "Path('out/fees').write_text('3')",
        "path.touch()",
        "path.replace('out/fees')",
        "open('out/fees', 'w').close()",
        "logging.getLogger().manager.setLoggerClass(logging.getLogger().__class__)",
        "logging.getLogger().manager.loggerDict.clear()",
        "os.path.sys.path.append('out')",
    ] {
        let lines = format!(
            "import logging\nfrom pathlib import Path\npath = Path('out/' + stage)\n\
            if stage == 'other': {change}\nimport six"
        );
        holds_in_an_instance(&lines, "'six' not in preloaded");
    }
    let harmless = "name = stage.replace('a', 'b'), os.environ.copy()\nimport six";
    holds_in_an_instance(harmless, "'six' in preloaded");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn every_way_to_read_the_environment_at_import_is_noticed() {
    require(&["python3"]);
    for read in [
        "copy.deepcopy(os.environ)",
        "copy.copy(os.environ)",
        "len(os.environ)",
        "repr(os.environ)",
        "dict(os.environ._data)",
        "vars(os.environ)",
        "os.environb.get(b'STAGE')",
        "dict(posix.environ)",
    ] {
        let lines = format!("import copy, posix\n{read}");
        let script = format!("{START}\nassert 'app' not in preloaded");
        assert_eq!(import_then(&lines, &script), Ok(()), "{read}");
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_package_that_reads_the_clock_at_import_is_deferred_or_reported() {
    require(&["python3"]);
    holds_after_imports("import clock", "", "'clock' not in preloaded");
    let script = format!("{START}\nassert 'clock reads the clock' in open('out/warnings').read()");
    assert_eq!(import_then("import clock", &script), Ok(()));
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn an_instance_follows_its_own_search_path() {
    require(&["python3"]);
    let lines = "import sys\nsys.path.insert(0, os.path.abspath(stage))\nimport account";
    holds_in_an_instance(lines, "account.ID == 'live'");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_package_that_scans_the_environment_is_deferred_or_reported() {
    require(&["python3"]);
    holds_after_imports("import scanner", "", "scanner.SET == ['STAGE']");
    // The script fails on purpose, because only a failure returns the standard error.
    let script = format!("import os\nos.environ['OTHER'] = 'a'\n{START}\nos._exit(1)");
    let said = import_then("import scanner", &script).expect_err("exits");
    assert!(said.contains("scanner read STAGE"), "{said}");
    assert!(!said.contains("OTHER"), "{said}");
}

/// Asserts `check` in an instance, both of a project that the build imports and of one that varies.
#[track_caller]
fn holds_in_any_project(lines: &str, check: &str) {
    holds_in_an_instance(lines, check);
    let script = format!("{START}\nfrom app import *\nassert 'app' in preloaded and ({check})");
    assert_eq!(import_then(lines, &script), Ok(()), "{lines}");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_library_that_a_function_imports_sees_earlier_patches() {
    require(&["python3"]);
    let late = "import idna\n return idna.sleep is abs";
    for lines in [
        format!("def late():\n time.sleep = abs\n {late}"),
        format!("def load():\n {late}\ndef late():\n time.sleep = abs\n return load()"),
        format!("import freezer\ngo = freezer.start\ndef late():\n go()\n {late}"),
        "def late():\n time.sleep = abs\n import sched\n \
        return sched.scheduler().delayfunc is abs"
            .into(),
        "def late():\n os.environ['region'.upper()] = 'eu'\n import six\n return six.NAME".into(),
        "def late():\n os.mode = 'wet'\n import modes\n return os.mode == 'dry'".into(),
    ] {
        holds_in_any_project(&lines, "late()");
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_function_import_that_only_harmless_code_can_precede_is_preloaded() {
    require(&["python3"]);
    for lines in [
        "def late():\n import idna\n time.sleep = abs",
        "import json\ndef late(it):\n json.loads(it), os.environ['A']\n import idna, six",
        "def a():\n import idna\n idna.encode()\ndef b():\n import idna\n idna.decode()",
    ] {
        holds_in_any_project(lines, "'idna' in preloaded");
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_name_keeps_its_value_if_a_later_package_changes_its_source() {
    require(&["python3"]);
    for (imports, check) in [
        ("from conf import mode\nimport switch", "mode == 'dev'"),
        ("from conf import mode; import switch", "mode == 'dev'"),
        (
            "from conf import *\nimport extender",
            "'extra' not in dir()",
        ),
        (
            "try: from conf import extra\nexcept ImportError: extra = None\nimport extender",
            "extra is None",
        ),
        (
            "from conf import use\nimport switch",
            "'switch' in preloaded",
        ),
    ] {
        holds_after_imports(imports, "", check);
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_project_file_that_a_package_runs_belongs_to_the_project() {
    require(&["python3"]);
    // The kit keeps /tmp in memory, but this project may be there.
    let project = |value: &str, rest: &str| {
        format!(
            "from oncue_entry import files; files.TEMPORARY = '/none'; files.install()\n\
            import posix; posix.write(posix.open('local.py', posix.O_WRONLY | posix.O_CREAT), \
            b'import os, time\\nA = {value}\\ndef read(): return {value}')\n{rest}"
        )
    };
    for package in ["runner", "executor"] {
        let at_top = format!("import {package}");
        assert_eq!(import(&project("1", &at_top)), Ok(()));
        let refusal = format!("{package} opens a file");
        for value in ["os.getenv(\"A\")", "time.time()"] {
            is_refused(&project(value, &at_top), &refusal);
        }
        is_refused(&project("1", &format!("def late(): {at_top}")), &refusal);
    }
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn code_that_a_function_import_runs_leaves_nothing_in_the_snapshot() {
    require(&["python3"]);
    for lines in [
        "import lazy\ndef late():\n from lazy import STAGE\n return STAGE == 'live'",
        "seen = []\ndef __getattr__(name):\n seen.append(name)\n raise AttributeError(name)\n\
        def never():\n from app import A\n\
        def late(): return not {'A', 'ONCUE_FROZEN_PACKAGES'} & set(seen)",
        "import sys\nseen = []\nclass Hook:\n def find_spec(name, *_): seen.append(name)\n\
        sys.meta_path.insert(0, Hook)\ndef never():\n import absent\n\
        def late(): return 'absent' not in seen",
    ] {
        holds_in_any_project(lines, "late()");
    }
    holds_in_any_project("def late():\n import h11", "'tickets' not in preloaded");
}

#[test]
#[ignore = "needs guest toolchains: run .ci/tool-tests"]
fn a_lazy_module_runs_in_the_instance() {
    require(&["python3"]);
    for (name, check) in [
        ("modes", "not hasattr(os, 'mode') and it.os.mode == 'dry'"),
        ("scanner", "it.SET == ['STAGE']"),
    ] {
        for rest in [String::new(), format!("def late():\n import {name}")] {
            let lines = format!(
                "import importlib.util as util, sys\nspec = util.find_spec('{name}')\n\
                spec.loader = loader = util.LazyLoader(spec.loader)\n\
                sys.modules['{name}'] = it = util.module_from_spec(spec)\n\
                loader.exec_module(it)\n{rest}"
            );
            holds_in_any_project(&lines, check);
        }
    }
}
