use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use serde_json::json;

use super::listing::{Listing, MAX_FILES};
use super::local::Local;
use super::*;

#[derive(Default)]
struct Tables {
    revision: u32,
    listing: Vec<u8>,
    contents: BTreeMap<String, Vec<u8>>,
    lost: Vec<String>,
}

#[derive(Clone, Default)]
struct Memory(Arc<Mutex<Tables>>);

impl FileStore for Memory {
    fn read(&mut self, known: &str) -> io::Result<Option<(String, Vec<u8>)>> {
        let tables = self.0.lock();
        let revision = tables.revision.to_string();
        Ok((revision != known).then(|| (revision, tables.listing.clone())))
    }

    fn write(&mut self, new: &NewListing<'_>) -> io::Result<Option<String>> {
        let mut tables = self.0.lock();
        assert_eq!(new.replaces, tables.revision.to_string());
        tables.revision += 1;
        tables.listing = new.bytes.to_vec();
        tables
            .contents
            .retain(|digest, _| new.needs.contains(&digest.as_str()));
        Ok(Some(tables.revision.to_string()))
    }

    fn upload(&mut self, digest: &str, bytes: &[u8]) -> io::Result<()> {
        self.0
            .lock()
            .contents
            .insert(digest.to_owned(), bytes.to_vec());
        Ok(())
    }

    fn download(&mut self, digest: &str, _max: u64) -> io::Result<Vec<u8>> {
        Ok(self
            .0
            .lock()
            .contents
            .get(digest)
            .cloned()
            .unwrap_or_default())
    }

    fn prune(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn synchronized(&mut self, _version: &str, _is_complete: bool) -> io::Result<()> {
        Ok(())
    }

    fn report(&mut self, _trouble: Option<String>) {}

    fn report_failure(&mut self, _error: Option<String>) {}

    fn report_lost(&mut self, digests: &[&str]) {
        self.0.lock().lost = digests.iter().copied().map(str::to_owned).collect();
    }

    fn lost_elsewhere(&mut self) -> Vec<String> {
        self.0.lock().lost.clone()
    }
}

impl Memory {
    fn text(&self, name: &str) -> Option<String> {
        let tables = self.0.lock();
        let listing = Listing::parse(&tables.listing).expect("a listing");
        let bytes = &tables.contents[listing.content(name)?.as_str()];
        Some(String::from_utf8_lossy(bytes).into_owned())
    }
}

const FILE: &str = "p.wasm";
const WRITABLE: u32 = 0o755;
const READ_ONLY: u32 = 0o555;

/// It starts with its first rounds.
struct Host {
    root: tempfile::TempDir,
    mode: u32,
    sync: Option<Synchronizer>,
}

impl Host {
    fn new(mode: u32) -> Self {
        let root = tempfile::tempdir().expect("a directory");
        let host = Self {
            root,
            mode,
            sync: None,
        };
        fs::create_dir(host.path("")).expect("made");
        host.set_mode(mode);
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join("plugins").join(name)
    }

    fn set_mode(&self, mode: u32) {
        fs::set_permissions(self.path(""), Permissions::from_mode(mode)).expect("set");
    }

    /// Writes a file, with a later time than it had; an empty text removes it.
    fn set(&mut self, name: &str, text: &str) -> &mut Self {
        self.set_mode(WRITABLE);
        let (path, new) = (self.path(name), self.path(".dropped"));
        if text.is_empty() {
            fs::remove_file(path).expect("removed");
        } else {
            fs::write(&new, text).expect("written");
            if let Ok(before) = path.metadata().and_then(|it| it.modified()) {
                let later = before + Duration::from_secs(1);
                fs::File::open(&new)
                    .and_then(|it| it.set_modified(later))
                    .expect("set");
            }
            fs::rename(new, path).expect("renamed");
        }
        self.set_mode(self.mode);
        self
    }

    fn stop(&mut self) -> &mut Self {
        self.sync = None;
        self
    }

    fn run(&mut self, store: &Memory) -> &mut Self {
        let (plugins, data) = (self.path(""), self.root.path().join("data"));
        let sync = self.sync.get_or_insert_with(|| {
            let local = Local::new(plugins, Duration::ZERO);
            Synchronizer::new(
                SharedPlugins::new(&data),
                local,
                &data,
                Box::new(store.clone()),
            )
        });
        // A child of another test may hold a new file open for a moment.
        let (mut quiet, end) = (0, Instant::now() + Duration::from_secs(60));
        while quiet < 2 {
            assert!(Instant::now() < end, "the files settle");
            sync.round(None, false).expect("a round");
            quiet = if sync.view().writing.is_empty() {
                quiet + 1
            } else {
                0
            };
        }
        self
    }

    fn upload_lost(&mut self) -> &mut Self {
        let sync = self.sync.as_mut().expect("running");
        sync.upload_lost().expect("uploaded");
        self
    }

    /// The texts of all files, by their names.
    fn texts(&self) -> Vec<String> {
        let entries = fs::read_dir(self.path("")).expect("read").flatten();
        let paths: BTreeSet<_> = entries.map(|entry| entry.path()).collect();
        paths.iter().flat_map(fs::read_to_string).collect()
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.set_mode(WRITABLE);
    }
}

/// Two hosts that both had version 1.
fn pair(mode: u32) -> (Memory, Host, Host) {
    let (store, mut a, mut b) = (Memory::default(), Host::new(mode), Host::new(mode));
    a.set(FILE, "1").run(&store);
    b.set(FILE, "1").run(&store);
    (store, a, b)
}

#[test]
fn of_two_drops_at_once_the_second_is_kept_aside_and_a_later_one_replaces() {
    let (store, mut a, mut b) = pair(WRITABLE);
    b.set(FILE, "b");
    a.set(FILE, "a").run(&store);
    assert_eq!(b.run(&store).texts(), ["a", "b"]);
    b.set(FILE, "1").run(&store);
    assert_eq!(a.run(&store).texts(), ["1"]);
}

#[test]
fn a_host_that_comes_back_or_is_new_undoes_nothing() {
    for mode in [WRITABLE, READ_ONLY] {
        for newer in ["2", ""] {
            let (store, mut a, mut b) = pair(mode);
            a.set(FILE, newer).run(&store);
            b.stop().run(&store);
            Host::new(mode).run(&store);
            Host::new(mode).set(FILE, "1").run(&store);
            assert_eq!(store.text(FILE).unwrap_or_default(), newer);
            assert_eq!(
                b.texts().concat(),
                if mode == WRITABLE { newer } else { "1" }
            );
        }
    }
}

#[test]
fn a_directory_that_was_emptied_or_reset_during_a_stop_undoes_nothing() {
    for (mode, found) in [(WRITABLE, ""), (WRITABLE, "1"), (READ_ONLY, "")] {
        let (store, mut a, _) = pair(mode);
        a.set(FILE, "2")
            .run(&store)
            .stop()
            .set(FILE, found)
            .run(&store);
        assert_eq!(store.text(FILE).as_deref(), Some("2"));
        a.stop().set(FILE, "3").run(&store);
        assert_eq!(store.text(FILE).as_deref(), Some("3"));
    }
}

#[test]
fn a_mount_that_goes_away_removes_nothing() {
    let (store, mut a, _) = pair(WRITABLE);
    fs::rename(a.path(""), a.root.path().join("away")).expect("renamed");
    a.run(&store);
    fs::create_dir(a.path("")).expect("made");
    assert_eq!(a.run(&store).texts(), ["1"]);
}

#[test]
fn read_only_directories_deploy_go_back_and_remove() {
    let (store, mut a, _) = pair(READ_ONLY);
    let mut image = Host::new(READ_ONLY);
    image.set(FILE, "2").set("q.wasm", "q").run(&store);
    assert_eq!(a.run(&store).texts(), ["1"]);
    assert_eq!(store.text(FILE).as_deref(), Some("2"));
    a.set(FILE, "1").run(&store);
    assert_eq!(store.text(FILE).as_deref(), Some("1"));
    a.stop().set(FILE, "2").run(&store);
    image.stop().set("q.wasm", "").run(&store);
    assert_eq!(
        (store.text(FILE).as_deref(), store.text("q.wasm")),
        (Some("2"), None)
    );
}

#[test]
fn another_store_gets_the_files_and_takes_none_away() {
    let (_, mut a, mut b) = pair(WRITABLE);
    let other = Memory::default();
    a.stop().set(FILE, "2").run(&other);
    assert_eq!(b.stop().run(&other).texts(), ["2", "1"]);
}

#[test]
fn a_host_that_missed_a_removal_does_not_undo_it_in_a_restored_store() {
    let (store, mut a, mut b) = pair(WRITABLE);
    a.set(FILE, "").run(&store);
    let restored = Memory::default();
    a.stop().run(&restored);
    assert_eq!(b.stop().run(&restored).texts(), ["1"]);
    assert!(!b.path(FILE).exists(), "the file is only kept aside");
    assert_eq!(restored.text(FILE), None);
    b.set(FILE, "1").run(&restored);
    assert_eq!(a.run(&restored).texts(), ["1"]);
}

#[test]
fn a_read_only_directory_does_not_undo_what_other_hosts_changed_before_a_restore() {
    for newer in ["2", ""] {
        let (store, mut a, mut b) = pair(READ_ONLY);
        a.set(FILE, newer).set("q.wasm", "q").run(&store);
        let restored = Memory::default();
        b.run(&store).stop().run(&restored);
        Host::new(READ_ONLY).set(FILE, "1").run(&restored);
        assert_eq!(restored.text(FILE).unwrap_or_default(), newer);
        assert_eq!(restored.text("q.wasm").as_deref(), Some("q"));
    }
}

#[test]
fn a_component_does_not_travel_without_its_oversized_manifest() {
    let (store, mut a, _) = pair(WRITABLE);
    a.set(FILE, "2")
        .set("p.toml", &"#".repeat((1 << 20) + 1))
        .run(&store);
    assert_eq!(store.text(FILE).as_deref(), Some("1"));
    a.set("p.toml", "#").run(&store);
    assert_eq!(store.text(FILE).as_deref(), Some("2"));
}

#[test]
fn names_that_leave_a_directory_and_damaged_contents_are_not_written() {
    let (mut store, mut host) = (Memory::default(), Host::new(WRITABLE));
    let (good, bad) = (Digest::of(b"x"), Digest::of(b"y"));
    for digest in [&good, &bad] {
        store.upload(digest.as_str(), b"x").expect("stored");
    }
    let outside = host.root.path().join("out.wasm");
    let entry = |digest: &Digest| json!({"content": digest, "earlier": []});
    let listing = json!({
        "files": {
            "../out.wasm": entry(&good), outside.to_str().expect("a text"): entry(&good),
            "good.wasm": entry(&good), "bad.wasm": entry(&bad), "other.sh": entry(&good),
        },
        "kept": {"../../out.wasm": good, "records/../../../out.json": good},
    });
    store.0.lock().listing = listing.to_string().into_bytes();
    assert_eq!(host.run(&store).texts(), ["x"]);
    assert_eq!(fs::read_dir(host.root.path()).expect("read").count(), 2);
}

#[test]
fn a_full_listing_makes_room_only_of_removed_files() {
    let (mut listing, content) = (Listing::default(), Some(Digest::of(b"x")));
    assert!((0..MAX_FILES).all(|it| listing.set(&format!("{it}.wasm"), content.clone())));
    assert!(!listing.set(FILE, content.clone()));
    assert!(listing.set("7.wasm", None) && listing.set(FILE, content));
    assert_eq!(listing.files.len(), MAX_FILES);
}

#[test]
fn an_earlier_component_is_shared_with_the_new_manifest_that_it_comes_with() {
    for mode in [WRITABLE, READ_ONLY] {
        let (store, mut a, _) = pair(WRITABLE);
        a.set(FILE, "2").set("p.toml", "for 2").run(&store).stop();
        let mut host = if mode == WRITABLE { a } else { Host::new(mode) };
        host.set(FILE, "1").set("p.toml", "for 1").run(&store);
        assert_eq!(store.text(FILE).as_deref(), Some("1"));
        assert_eq!(store.text("p.toml").as_deref(), Some("for 1"));
    }
}

#[test]
fn a_manifest_is_kept_aside_with_its_conflicting_component() {
    let (store, mut a, mut b) = pair(WRITABLE);
    b.set(FILE, "b").set("p.toml", "for b");
    a.set(FILE, "a").run(&store);
    assert_eq!(b.run(&store).texts(), ["for b", "a", "b"]);
    assert_eq!(store.text("p.toml"), None);
}

#[test]
fn writing_back_keeps_a_file_private_and_a_link_in_use() {
    let (store, mut a, mut b) = pair(WRITABLE);
    fs::set_permissions(b.path(FILE), Permissions::from_mode(0o600)).expect("set");
    a.set(FILE, "2").run(&store);
    assert_eq!(b.run(&store).texts(), ["2"]);
    let written = b.path(FILE).metadata().expect("there");
    assert_eq!(written.permissions().mode() & 0o777, 0o600);

    b.set(FILE, "").set("release", "2");
    std::os::unix::fs::symlink("release", b.path(FILE)).expect("linked");
    a.set(FILE, "3").run(&store);
    b.run(&store).set("release", "4").run(&store);
    assert_eq!(store.text(FILE).as_deref(), Some("4"));
}

#[test]
fn a_lost_file_is_uploaded_again_by_a_host_that_has_it() {
    let (mut store, mut a, _) = pair(WRITABLE);
    store.0.lock().contents.clear();
    let mut new = Host::new(WRITABLE);
    assert!(new.run(&store).texts().is_empty());
    store.report_lost(&[Digest::of(b"1").as_str()]);
    a.run(&store).upload_lost();
    assert_eq!(new.run(&store).texts(), ["1"]);
}

#[test]
fn a_lost_file_is_uploaded_again_when_it_is_deployed_again() {
    let (store, _, _) = pair(WRITABLE);
    store.0.lock().contents.clear();
    let mut new = Host::new(WRITABLE);
    new.run(&store).set(FILE, "1").run(&store).upload_lost();
    assert_eq!(store.text(FILE).as_deref(), Some("1"));
}
