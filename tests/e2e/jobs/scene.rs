//! A host that runs one language's sample, with the servers that its jobs use.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::servers::Server;
use crate::host::{Dirs, Host, oncue};
use crate::languages::project::{build_from, copy_into, large_plugin, new_project};
use crate::shared::database::Database;
use crate::wait::until;
use crate::web::Web;

const OUTPUT: &str = "jobs.out";
const DEAD_LETTERS: &str = "oncue.dead-letter";

pub(super) struct Scene {
    host: Host,
    pub database: Database,
    pub s3: Server,
    pub smtp: Server,
    pub redis: Server,
    customers: Server,
    web: Web,
    home: Dirs,
}

impl Scene {
    /// Builds the sample as its README describes, and waits until a host has loaded it.
    pub fn start(lang: &str) -> Self {
        let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("sample-plugins/jobs");
        let place = tempfile::tempdir().unwrap();
        let folder = new_project(place.path(), "jobs", lang);
        copy_into(&samples.join(lang), &folder);
        if lang == "python" {
            super::python::add_checks(&folder);
        }
        let project = build_from(&folder, &format!("jobs-{lang}"));

        let (home, smtp) = (Dirs::new(), Server::smtp());
        let authority = smtp.file("cert.pem").display().to_string();
        let scene = Self {
            host: home.start_with(&[], &[("ONCUE_HANDLER_CA_FILE", &authority)]),
            database: Database::start(),
            s3: Server::s3(),
            smtp,
            redis: Server::redis(),
            customers: Server::customers(),
            web: Web::start(),
            home,
        };
        scene.database.psql(
            "CREATE TABLE orders (id text PRIMARY KEY, customer text NOT NULL, \
             amount bigint NOT NULL)",
        );
        let url = format!("url={}", scene.database.url());
        let define = ["database", "define", "orders", &url, "processes=jobs"];
        let (code, _, error) = oncue(&scene.host, &define);
        assert_eq!(code, 0, "{error}");
        scene.host.define(OUTPUT, json!({"trigger": "none"}));
        let manifest = place.path().join("jobs.toml");
        fs::write(&manifest, scene.manifest(&samples.join("jobs.toml"))).unwrap();
        scene.home.copy(&manifest, "jobs.toml");
        scene.home.copy(&project.component, "jobs.wasm");
        large_plugin(&scene.host, "jobs");
        scene
    }

    /// Returns the samples' manifest, with every address replaced by that of a test server.
    fn manifest(&self, original: &Path) -> String {
        let mut manifest: toml::Table = fs::read_to_string(original).unwrap().parse().unwrap();
        let process = &mut manifest["process"];
        // Only Python's checks use the web server, and the mail server's address.
        let web = self.web.origin();
        let config = process["config"].as_table_mut().unwrap();
        config.insert("web".to_owned(), web.clone().into());
        let secure = web.replace("http:", "https:");
        let origins = vec![self.customers.origin(), self.s3.origin(), web, secure];
        process["grants"]["http"] = origins.into();
        let (smtp, redis) = (self.smtp.port, self.redis.port);
        let sockets = vec![
            format!("localhost:{smtp}"),
            format!("127.0.0.1:{smtp}"),
            format!("127.0.0.1:{redis}"),
        ];
        process["grants"]["sockets"] = sockets.into();
        process["config"]["customers-url"] = self.customers.origin().into();
        process["config"]["s3-endpoint"] = self.s3.origin().into();
        process["config"]["smtp-port"] = smtp.to_string().into();
        process["config"]["redis-port"] = redis.to_string().into();
        // A failure is then reported after the first attempt.
        let queue = manifest["queue"]["jobs"].as_table_mut().unwrap();
        queue.insert("backout-threshold".to_owned(), 1.into());
        manifest.to_string()
    }

    /// Runs one job. Returns its result, or the dead letter.
    pub fn run(&self, job: &str, body: &Value) -> Result<Value, Value> {
        let depths = || (self.host.depth(OUTPUT), self.host.depth(DEAD_LETTERS));
        let (results, dead) = depths();
        let (property, text) = (format!("job={job}"), body.to_string());
        let (code, _, error) = oncue(&self.host, &["put", "jobs", &text, "--property", &property]);
        assert_eq!(code, 0, "{error}");
        until(job, || depths() != (results, dead));
        if depths() == (results, dead + 1) {
            return Err(self.host.browse(DEAD_LETTERS).pop().unwrap());
        }
        assert_eq!(depths(), (results + 1, dead), "{job} {body}");
        Ok(serde_json::from_str(&self.host.bodies(OUTPUT).pop().unwrap()).unwrap())
    }

    #[track_caller]
    pub fn succeeds(&self, job: &str, body: &Value, expected: &Value) {
        match self.run(job, body) {
            Ok(result) => assert_eq!(&result, expected, "{job} {body}"),
            Err(dead) => panic!("{job} {body}: {dead}\n{:#}", self.host.tasks("jobs")[0]),
        }
    }

    #[track_caller]
    pub fn rejects(&self, job: &str, body: &Value) {
        let dead = self.run(job, body).expect_err(&body.to_string());
        assert_eq!(dead["dead-letter"]["reason"], "rejected", "{body}: {dead}");
    }
}
