//! `oncue replay`: reruns a recorded failure with the same component or another one, and compares
//! the outcomes.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use oncue_core::definition::{Patch as _, ProcessAttributes};
use oncue_core::outcome::Outcome;
use oncue_databases::{aborts_on_failure, is_rollback};
use oncue_manager::contract::recording::{Answer, Blob, Call, Entry, FORMAT, Recording};
use oncue_manager::contract::replay::{AbortRules, ReplayEnd, Replayed};
use oncue_manager::queue_manager;
use oncue_manager::tasks::StartError;
use oncue_runtime::plugin::Digest;
use oncue_runtime::{Network, Secrets};
use oncue_terminal::exit::{Exit, Failure};
use oncue_terminal::render::Screen;
use serde::Deserialize;

use self::evidence::Evidence;
use self::recurrence::Doubt;
use self::report::Report;
use self::seeds::Attempt;
use super::bench::Bench;
use super::plugin;
use crate::args::replay::{ReplayArgs, Verdict};
use crate::project::Project;

mod baseline;
mod clocks;
mod evidence;
mod grants;
mod recurrence;
mod report;
mod seeds;
mod sizes;
mod waits;

/// The time limit for repeating a replay with different random seeds.
const SEEDS_TIMEOUT: Duration = Duration::from_secs(30);

/// The file in the current folder that may hold the version that failed. In a project's folder, the
/// file named after the plugin is usually the fixed build.
const FAILED_COPY: &str = "failed.wasm";

/// The process attributes that only set resource limits. A replay that changes nothing else gives
/// the handler the same random numbers as the recorded run.
const LIMITS: [&str; 4] = ["deadline", "fuel", "memory", "table-elements"];

/// Parses the JSON recording of a failed handler call.
///
/// # Errors
/// Returns an error message that the caller prefixes with the file name.
pub fn parse(text: &str) -> Result<Recording, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "kebab-case", expecting = "a recording")]
    struct Version {
        oncue_recording: u32,
    }
    let wrong = |error| {
        format!("is not a recording ({error}); save one with: oncue replay TASK --save FILE")
    };
    let Version {
        oncue_recording: format,
    } = serde_json::from_str(text).map_err(wrong)?;
    if format != FORMAT {
        return Err(format!(
            "is a recording of format {format}, but this oncue reads only format {FORMAT}; use the \
             same oncue version as the host that made the recording"
        ));
    }
    serde_json::from_str(text).map_err(wrong)
}

/// Replays a recorded handler failure and prints whether it recurred. `on_host` lists the paths at
/// which a host on this machine may keep the component, in order of preference. `other_failures`
/// is a note about the task's failures that this recording does not cover.
///
/// # Errors
/// Fails if the component is not found or is refused, or if the replay's result is not the one that
/// the user expects.
pub fn run(
    screen: &Screen,
    args: &ReplayArgs,
    recorded: &Recording,
    on_host: &[PathBuf],
    other_failures: Option<String>,
) -> Result<(), Failure> {
    let (bench, has_manifest) = load(screen, args, recorded, on_host)?;
    let (plugin, mut tried) = (&bench.plugin, recorded.clone());
    let (old, new) = (&recorded.component, &plugin.version);
    tried.component.digest.clone_from(&new.digest);
    if new.digest != old.digest && new.style.works_the_queue() == old.style.works_the_queue() {
        tried.component.style = new.style;
    }
    let mut by_manifest = recorded.process.clone();
    plugin.definitions.process.apply(&mut by_manifest);
    let mut changes = changed_attributes(&recorded.process, &by_manifest);
    // Without a manifest, these limits are only those that `load_component` chose.
    changes.retain(|name| has_manifest || !["memory", "table-elements"].contains(name));
    let is_changed = new.digest != old.digest || (args.manifest.is_some() && !changes.is_empty());
    if args.manifest.is_some() {
        tried.process = by_manifest;
    }
    add_state(&mut tried, &args.state)?;
    let replayed = replay(&bench, tried.clone()).map_err(|error| {
        let reason = match new.style.works_the_queue() == old.style.works_the_queue() {
            true => error.0,
            false => format!(
                "this component's handler uses the \"{style}\" style, but the task was recorded \
                 with the \"{recorded_style}\" style; replay with a component of the recorded \
                 style",
                style = new.style,
                recorded_style = old.style
            ),
        };
        let file = plugin.component.display();
        Failure::new(
            Exit::Refused,
            format!("\"{file}\" cannot replay this recording: {reason}"),
        )
    })?;
    let mut evidence = Evidence::new(&recorded.calls, &replayed);
    let mut report = Report::new(recorded, plugin, replayed, is_changed);
    if report.verdict == Verdict::Cured {
        match confirm_fix(screen, &bench, recorded, &tried, &mut evidence, on_host) {
            Ok(note) => report.confirm(note, evidence.unchecked()),
            Err(doubt) => report.doubt_fix(doubt),
        }
        report.notes.extend(rebuild_note(recorded, &bench));
    } else {
        report.doubt_failure(failure_doubt(recorded, &tried, &evidence));
    }
    report.notes.extend(other_failures);
    report.notes.extend(input_notes(args, &changes));
    if args.manifest.is_some() {
        let (used, granted) = (&tried.process.grants, &plugin.attributes.grants);
        report.notes.extend(grants::lacking_note(used, granted));
    }
    report.show(screen)?;
    let tries_a_fix = args.plugin.is_some() || args.manifest.is_some();
    let usual = if tries_a_fix {
        Verdict::Cured
    } else {
        Verdict::SameEnd
    };
    match report.verdict == args.expect.unwrap_or(usual) {
        true => Ok(()),
        false => Err(Failure::new(Exit::Failed, "")),
    }
}

/// Returns a note if rebuilding the component may have been enough to make the replay succeed.
fn rebuild_note(recorded: &Recording, bench: &Bench) -> Option<String> {
    if bench.plugin.version.digest == recorded.component.digest {
        return None;
    }
    seeds::hash_seed_note(&std::fs::read(&bench.plugin.component).ok()?)
}

/// Returns the reason why the change in `tried` may avoid the replayed failure on a host.
fn failure_doubt(
    recorded: &Recording,
    tried: &Recording,
    evidence: &Evidence<'_>,
) -> Option<Doubt> {
    let interrupted = waits::interrupted(recorded.outcome, evidence);
    if changes_only_limits(recorded, tried) {
        return interrupted.filter(|_| tried.process.deadline > recorded.process.deadline);
    }
    match recurrence::doubt(evidence) {
        Some(Doubt::Unrecorded(reason)) => Some(Doubt::Unrecorded(reason)),
        assumed => interrupted.or(assumed),
    }
}

/// Returns notes on how the replay's inputs differ from the manifest or from the host's state.
fn input_notes(args: &ReplayArgs, changes: &[&str]) -> impl Iterator<Item = String> + use<> {
    let changes = changes.join(", ");
    let manifest = (!changes.is_empty()).then(|| match args.manifest {
        Some(_) => format!("taken from the manifest: {changes}"),
        None => format!(
            "the replay uses recorded values instead of the manifest's: {changes}; pass --manifest \
             to use the manifest's values"
        ),
    });
    let state = (!args.state.is_empty()).then_some(
        "the values given with --state are not part of \
     the recording, so the real host may have had different ones",
    );
    manifest.into_iter().chain(state.map(str::to_owned))
}

/// Checks that a recorded failure was really fixed by the new plugin version or manifest. `tried`
/// is the recording with that change applied, and its replay has already succeeded with the given
/// `evidence`.
///
/// The success could instead come from a faster machine, an incomplete recording, a check that only
/// a host makes, shifted clock readings or different random numbers. To rule these out, this
/// function runs more replays, and may return a note that describes them.
///
/// # Errors
/// Returns the reason why the successful replay does not prove a fix.
fn confirm_fix(
    screen: &Screen,
    bench: &Bench,
    recorded: &Recording,
    tried: &Recording,
    evidence: &mut Evidence<'_>,
    on_host: &[PathBuf],
) -> Result<Option<String>, String> {
    let is_same_code = tried.component.digest == recorded.component.digest;
    let draws_the_same = changes_only_limits(recorded, tried);
    let may_be_lucky =
        !draws_the_same && (seeds::may_be_seeded(recorded) || seeds::received_ids(recorded));
    baseline::check_commits(recorded)?;
    evidence.check_order()?;
    waits::check(bench, tried, evidence)?;
    let loaded = (!is_same_code)
        .then(|| load_failed_version(screen, recorded, on_host))
        .flatten();
    let failed = loaded.as_ref().or(is_same_code.then_some(bench));
    let old_sizes = failed
        .map(|failed| compare_with_failed(failed, recorded, evidence))
        .transpose()?;
    let no_sizes = sizes::Sizes::new();
    let accepted = old_sizes.as_ref().unwrap_or(&no_sizes);
    sizes::check(recorded, accepted, &evidence.sizes)?;
    evidence.check_refusals(old_sizes.as_ref())?;
    if recorded.outcome == Outcome::PastDeadline && failed.is_none() {
        return Err(
            "the original failure was a timeout, and even the plugin version that failed may \
             finish in time on this machine; to compare the two versions, copy the plugin version \
             that failed into this folder as failed.wasm"
                .to_owned(),
        );
    }
    if !draws_the_same {
        evidence.check_equal_calls()?;
        evidence.check_attribution()?;
        clocks::check(bench, tried, failed, recorded)?;
    }
    let started = Instant::now();
    let is_out_of_time = || started.elapsed() > SEEDS_TIMEOUT;
    let with_seed = |seed| attempt(bench, seeds::reseeded(tried, seed));
    if !may_be_lucky {
        if !draws_the_same && !evidence.sizes.is_empty() {
            seeds::check_invented_ids(with_seed, is_out_of_time).map_err(|it| it.to_string())?;
        }
        return Ok(failed.is_none().then(|| baseline::NOT_COMPARED.to_owned()));
    }
    let confirmed = seeds::confirm(
        |seed| {
            screen.progress(|| {
                format!(
                    "replaying with random seed {seed} and a shifted clock, to check that the \
                     success was not due to chance"
                )
            });
            with_seed(seed)
        },
        failed.map(|it| move |seed| ends_in(it, seeds::reseeded(recorded, seed), recorded.outcome)),
        is_out_of_time,
    );
    screen.end_progress();
    let count = confirmed.map_err(|doubt| doubt.to_string())?;
    Ok(Some(format!(
        "this version also succeeds with {count} other random seeds and clock offsets"
    )))
}

/// Replays the version that failed, and checks that it fails again and passes equivalent arguments.
/// Returns the sizes of its puts.
fn compare_with_failed(
    failed: &Bench,
    recorded: &Recording,
    evidence: &mut Evidence<'_>,
) -> Result<sizes::Sizes, String> {
    let again = replay(failed, recorded.clone());
    let arguments = again.as_ref().ok().map(|it| it.arguments.clone());
    let old_sizes = baseline::check_reproduced(recorded, again)?;
    evidence.check_arguments(&arguments.unwrap_or_default())?;
    Ok(old_sizes)
}

/// Returns whether `tried` has the recorded code and attributes, apart from resource limits.
fn changes_only_limits(recorded: &Recording, tried: &Recording) -> bool {
    let changes = changed_attributes(&recorded.process, &tried.process);
    tried.component.digest == recorded.component.digest
        && changes.iter().all(|name| LIMITS.contains(name))
}

fn replay(bench: &Bench, recording: Recording) -> Result<Replayed, StartError> {
    let rules = AbortRules {
        aborts_on_failure,
        is_rollback,
    };
    queue_manager::replay(recording, bench.tasks.clone(), rules)
}

fn ends_in(bench: &Bench, recording: Recording, expected: Outcome) -> bool {
    let end = replay(bench, recording).map(|replayed| replayed.end);
    matches!(end, Ok(ReplayEnd::Ended { outcome, .. }) if outcome == expected)
}

fn attempt(bench: &Bench, recording: Recording) -> Attempt {
    match replay(bench, recording).map(|replayed| replayed.end) {
        Ok(ReplayEnd::Ended {
            outcome: Outcome::Committed,
            ..
        }) => Attempt::Succeeded,
        Ok(ReplayEnd::Ended {
            outcome, detail, ..
        }) => Attempt::Failed(format!("{}: {detail}", outcome.as_str())),
        Ok(ReplayEnd::Diverged(reason)) => Attempt::Failed(format!("diverged: {reason}")),
        Err(error) => Attempt::Failed(error.0),
    }
}

/// Loads the plugin version whose failure was recorded, if it is found in a local host's
/// directories or in the current folder.
fn load_failed_version(
    screen: &Screen,
    recorded: &Recording,
    on_host: &[PathBuf],
) -> Option<Bench> {
    let here = PathBuf::from(format!("{}.wasm", recorded.component.plugin));
    let copy = PathBuf::from(FAILED_COPY);
    let mut files = on_host.iter().chain([&here, &copy]);
    let file = files.find(|file| has_digest(file, &recorded.component.digest))?;
    load_component(screen, recorded, file, None).ok()
}

fn has_digest(file: &Path, digest: &str) -> bool {
    std::fs::read(file).is_ok_and(|bytes| Digest::of(&bytes).as_str() == digest)
}

/// Adds the key-value pairs from `--state` to a recording. A changed handler can then read keys
/// that the recorded handler never read.
fn add_state(recording: &mut Recording, given: &[String]) -> Result<(), Failure> {
    for text in given {
        let (key, value) = match text.split_once('=') {
            Some((key, value)) => (key, Some(Blob(value.to_owned().into()))),
            None => (text.as_str(), None),
        };
        let call = Call::State {
            key: key.to_owned(),
        };
        if recording.calls.iter().any(|entry| entry.call == call) {
            let text = format!(
                "state \"{key}\" is already in the recording or was given twice; remove it from \
                 --state"
            );
            return Err(Failure::new(Exit::Usage, text));
        }
        let answer = Answer::Value(value);
        recording.calls.push(Entry { call, answer });
    }
    Ok(())
}

/// Returns the names of the process attributes that differ and can affect a replayed call.
fn changed_attributes(old: &ProcessAttributes, new: &ProcessAttributes) -> Vec<&'static str> {
    const INERT: [&str; 6] = [
        "component",
        "description",
        "style",
        "reuse",
        "batch",
        "recordings",
    ];
    let pairs = old.entries().into_iter().zip(new.entries());
    let is_inert = |name: &str| INERT.contains(&name) || name.starts_with("rollout.");
    let changed = pairs.filter(|(old, new)| old != new && !is_inert(old.0));
    changed.map(|((name, _), _)| name).collect()
}

/// Loads the plugin to replay with, and returns whether it has a manifest file.
fn load(
    screen: &Screen,
    args: &ReplayArgs,
    recorded: &Recording,
    on_host: &[PathBuf],
) -> Result<(Bench, bool), Failure> {
    let version = &recorded.component;
    let named = args.plugin.clone().map_or_else(
        || find(version.plugin.as_str(), &version.digest, on_host),
        Ok,
    )?;
    let (component, manifest) = if named.is_dir() {
        let project = Project::read(&named)?;
        project.warn_if_stale(screen);
        (
            project.component,
            args.manifest.clone().or(project.manifest),
        )
    } else {
        (named, args.manifest.clone())
    };
    let bench = load_component(screen, recorded, &component, manifest.as_deref())?;
    // A success of the other version would be credited to the manifest.
    let tries_only_a_manifest = args.plugin.is_none() && args.manifest.is_some();
    if tries_only_a_manifest && bench.plugin.version.digest != version.digest {
        let text = format!(
            "cannot try the manifest, because the version of plugin \"{name}\" that failed \
             ({digest:.12}) was not found and \"{file}\" is another version; name the component \
             to run with --plugin FILE",
            name = version.plugin.as_str(),
            digest = version.digest,
            file = component.display()
        );
        return Err(Failure::new(Exit::NotFound, text));
    }
    Ok((bench, has_manifest_file(&component, manifest.as_deref())))
}

fn has_manifest_file(component: &Path, manifest: Option<&Path>) -> bool {
    manifest.is_some() || component.with_extension("toml").is_file()
}

fn load_component(
    screen: &Screen,
    recorded: &Recording,
    component: &Path,
    manifest: Option<&Path>,
) -> Result<Bench, Failure> {
    if has_manifest_file(component, manifest) {
        return plugin::load(
            screen,
            component,
            manifest,
            Network::default(),
            Secrets::default(),
        );
    }
    // Loading creates a trial instance, for which the default limits may be too low.
    let usual = ProcessAttributes::default();
    let memory = usual.memory.max(recorded.process.memory);
    let table_elements = usual.table_elements.max(recorded.process.table_elements);
    let limits = format!("[process]\nmemory = {memory}\ntable-elements = {table_elements}\n");
    let folder = tempfile::tempdir().context("cannot create a temporary directory")?;
    let manifest = folder.path().join("recorded.toml");
    std::fs::write(&manifest, limits).context("cannot write a temporary file")?;
    plugin::load(
        screen,
        component,
        Some(&manifest),
        Network::default(),
        Secrets::default(),
    )
}

/// Finds the component or project to replay with when `--plugin` is not given. Prefers the
/// version that failed, which has `digest`.
fn find(name: &str, digest: &str, on_host: &[PathBuf]) -> Result<PathBuf, Failure> {
    let here = PathBuf::from(format!("{name}.wasm"));
    let files = || on_host.iter().chain([&here]).filter(|file| file.is_file());
    // The copy may be left over from another failure, so it is used only if its digest matches.
    let copy = PathBuf::from(FAILED_COPY);
    let failed = files().chain([&copy]).find(|file| has_digest(file, digest));
    let file = failed.or_else(|| files().next());
    let project = || {
        Project::read(Path::new("."))
            .ok()
            .filter(|project| project.plugin.as_str() == name)
    };
    file.cloned().or_else(|| Some(project()?.folder)).ok_or_else(|| {
        let text = format!(
            "plugin \"{name}\" (version {digest:.12}) is not in the data directory, the plugins \
             directory or this folder; name its component with --plugin FILE"
        );
        Failure::new(Exit::NotFound, text)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_that_failed_is_preferred_to_a_newer_one() {
        let folder = tempfile::tempdir().expect("a folder");
        let files = ["newer", "failed"].map(|name| {
            let file = folder.path().join(name);
            std::fs::write(&file, name).expect("written");
            file
        });
        let found = |bytes: &[u8]| find("p", Digest::of(bytes).as_str(), &files).expect("a file");
        assert_eq!(found(b"failed"), files[1]);
        assert_eq!(found(b"absent"), files[0]);
    }
}
