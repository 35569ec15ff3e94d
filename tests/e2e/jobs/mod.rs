//! The table of job by language: each sample in `sample-plugins/jobs` runs on a real host against
//! real servers. A job's effect is checked at the server, not only in the handler's result.

mod python;
mod scene;
mod servers;

use std::fs;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use self::scene::Scene;
use self::servers::program;
use crate::languages::project::require;

const JWT_SECRET: &str = "an-example-secret-of-32-bytes-or-more";

#[test]
#[ignore = "needs guest toolchains and servers: run .ci/tool-tests"]
fn rust_does_every_job() {
    require(&["cargo"]);
    let scene = jobs_of_every_language("rust");
    sends_mail(&scene);
    increments_in_redis(&scene);
}

#[test]
#[ignore = "needs guest toolchains and servers: run .ci/tool-tests"]
fn python_does_every_job() {
    require(&["python3", "componentize-py"]);
    let scene = jobs_of_every_language("python");
    sends_mail(&scene);
    increments_in_redis(&scene);
    python::passes_the_checks(&scene);
}

#[test]
#[ignore = "needs guest toolchains and servers: run .ci/tool-tests"]
fn javascript_does_the_jobs_without_sockets() {
    require(&["npm", "componentize-qjs"]);
    let scene = jobs_of_every_language("js");
    for (job, total) in [("sql-kysely", 5), ("sql-drizzle", 10)] {
        let result = json!({"order": job, "total": total});
        scene.succeeds(job, &order(job, "Ada", 5), &result);
        scene.rejects(job, &order(job, "Ada", 99));
    }
    let object = json!({"key": "notes/ü", "text": "Zoë"});
    scene.succeeds("s3", &object, &json!({"key": "notes/ü"}));
    scene.succeeds("s3-get", &object, &object);
    scene.rejects("s3-get", &json!({"key": "missing"}));
}

#[test]
#[ignore = "needs guest toolchains and servers: run .ci/tool-tests"]
fn go_does_the_jobs_without_sockets() {
    require(&["go"]);
    jobs_of_every_language("go");
}

fn jobs_of_every_language(lang: &str) -> Scene {
    let scene = Scene::start(lang);
    validates_and_enriches(&scene);
    uploads_to_s3(&scene);
    verifies_a_jwt(&scene);
    writes_to_postgres(&scene);
    scene
}

fn order(id: &str, customer: &str, amount: impl Into<Value>) -> Value {
    json!({"order": id, "customer": customer, "amount": amount.into()})
}

fn validates_and_enriches(scene: &Scene) {
    let enriched =
        json!({"order": "o-1", "customer": "c-7", "amount": 1250, "name": "Zoë", "tier": "gold"});
    scene.succeeds("enrich", &order("o-1", "c-7", 1250), &enriched);
    for invalid in [
        order("o-1", "unknown", 1250),
        order("", "c-7", 1250),
        order("o-1", "c-7", 0),
        order("o-1", "c-7", 12.5),
        json!({"order": "o-1"}),
    ] {
        scene.rejects("enrich", &invalid);
    }
}

fn writes_to_postgres(scene: &Scene) {
    let total = |id: &str, total: u64| json!({"order": id, "total": total});
    scene.succeeds("sql", &order("o-1", "O'Neil", 1250), &total("o-1", 1250));
    scene.rejects("sql", &order("o-1", "O'Neil", 99));
    let second = order("o-2", "O'Neil", 5_000_000_000_u64);
    scene.succeeds("sql", &second, &total("o-2", 5_000_001_250));
    let rows = scene.database.psql("SELECT * FROM orders ORDER BY id");
    assert_eq!(rows, "o-1|O'Neil|1250\no-2|O'Neil|5000000000");
}

fn uploads_to_s3(scene: &Scene) {
    let (key, text) = ("invoices/o 1.txt", "Zoë owes 12.50\n".repeat(2000));
    let object = json!({"key": key, "text": text});
    scene.succeeds("s3", &object, &json!({"key": key}));
    let stored = fs::read_to_string(scene.s3.file(&format!("root/documents/{key}")));
    assert!(stored.unwrap() == text, "the object has other content");
}

/// Makes an HS256 token, with the HMAC of RFC 2104 for a secret of at most 64 bytes.
fn token(secret: &str, claims: &Value) -> Value {
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    let header = json!({"alg": "HS256", "typ": "JWT"});
    let signed = format!("{}.{}", part(&header), part(claims));
    let hash = |pad: u8, text: &[u8]| {
        let key = secret.bytes().chain(std::iter::repeat(0)).take(64);
        let key: Vec<u8> = key.map(|byte| byte ^ pad).collect();
        Sha256::digest([&key[..], text].concat()).to_vec()
    };
    let signature = URL_SAFE_NO_PAD.encode(hash(0x5c, &hash(0x36, signed.as_bytes())));
    json!({"token": format!("{signed}.{signature}")})
}

fn verifies_a_jwt(scene: &Scene) {
    const YEAR_2100: u64 = 4_102_444_800;
    let claims =
        |audience: &str, expiry: u64| json!({"sub": "ada", "aud": audience, "exp": expiry});
    let valid = claims("jobs", YEAR_2100);
    let subject = json!({"subject": "ada"});
    scene.succeeds("jwt", &token(JWT_SECRET, &valid), &subject);
    for invalid in [
        token(&JWT_SECRET.to_uppercase(), &valid),
        token(JWT_SECRET, &claims("jobs", 1)),
        token(JWT_SECRET, &claims("other", YEAR_2100)),
        token(JWT_SECRET, &json!({"sub": "ada", "aud": "jobs"})),
        json!({"token": "nonsense"}),
    ] {
        scene.rejects("jwt", &invalid);
    }
}

fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn sends_mail(scene: &Scene) {
    const DECODE: &str = "import email, email.policy, sys
mail = email.message_from_binary_file(open(sys.argv[1], 'rb'), policy=email.policy.default)
print(mail['X-RcptTo'], mail['Subject'], mail.get_content(), sep='|')";
    let mail = json!({"to": "zoe@example.com", "subject": "Grüße", "text": "Hello Zoë\n.\nBye"});
    scene.succeeds("mail", &mail, &json!({"to": "zoe@example.com"}));
    let delivered: Vec<_> = fs::read_dir(scene.smtp.file("mail/new")).unwrap().collect();
    assert_eq!(delivered.len(), 1);
    let file = delivered[0].as_ref().unwrap().path();
    let decoded = output_of(
        Command::new(program("python3"))
            .args(["-c", DECODE])
            .arg(file),
    );
    assert_eq!(
        decoded.replace('\r', ""),
        "zoe@example.com|Grüße|Hello Zoë\n.\nBye"
    );
}

fn increments_in_redis(scene: &Scene) {
    for count in 1..=2 {
        scene.succeeds("redis", &json!({"key": "visits"}), &json!({"count": count}));
    }
    let port = scene.redis.port.to_string();
    let arguments = ["-h", "127.0.0.1", "-p", &port, "GET", "visits"];
    assert_eq!(
        output_of(Command::new(program("redis-cli")).args(arguments)),
        "2"
    );
}
