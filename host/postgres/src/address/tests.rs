use tokio_postgres::config::SslMode;

use super::*;

fn parse(text: &str) -> io::Result<Address> {
    Address::parse_in(text, |_| None)
}

#[test]
fn urls_as_people_write_them_are_read_and_shown_without_their_password() {
    for (url, shown, password) in [
        ("postgres://u:s3cr@db/q", "u@db:5432/q", "s3cr"),
        (" postgresql://u:s3@cr@db:1/q\r\n", "u@db:1/q", "s3@cr"),
        (
            "postgres://u:s3%2Fcr@a,[::1]:2/q?",
            "u@a:5432,[::1]:2/q",
            "s3/cr",
        ),
        (
            "postgres://db/q?user=u&password=s3cr&schema=b",
            "u@db:5432/q?schema=b",
            "s3cr",
        ),
        (
            "postgres://u:s3cr@/q?host=/run/pg&port=7",
            "u@%2Frun%2Fpg:7/q",
            "s3cr",
        ),
        ("postgres://u:s3cr@db:1/q?port=7", "u@db:7/q", "s3cr"),
        (
            "postgres://u:s3cr@/q?host=a,b&port=1,2",
            "u@a:1,b:2/q",
            "s3cr",
        ),
        (
            "postgres://u:s3cr@db/q?host=/run/pg",
            "u@%2Frun%2Fpg:5432/q",
            "s3cr",
        ),
        (
            "postgres://db/q?user=u@x&password=s3cr",
            "u@x@db:5432/q",
            "s3cr",
        ),
        (
            "host=a,b port = 7 user=u password='s3 \\'cr' dbname=q",
            "u@a:7,b:7/q",
            "s3 'cr",
        ),
        (
            "hostaddr=::1 password=s3\\ cr schema=b",
            "[::1]:5432/?schema=b",
            "s3 cr",
        ),
    ] {
        let address = parse(url).expect(url);
        assert_eq!(address.shown, format!("postgres://{shown}"));
        for server in &address.servers {
            assert_eq!(server.config.get_password(), Some(password.as_bytes()));
        }
    }
}

#[test]
fn a_wrong_url_is_refused_with_its_cause_and_without_its_password() {
    for (url, cause) in [
        ("mysql://u:s3cr@db/q", "neither a PostgreSQL URL"),
        ("postgres://u:s3cr/s3cr@db/q", "%2F"),
        ("postgres://u:a?s3cr=1@db/q", "%3F"),
        ("postgres://u:s3cr/q", "port"),
        ("postgres://u%3As3cr@db/q", "%3A"),
        ("postgres://u%3as3cr@db/q", "%3A"),
        ("postgres://db/q?application_name=x#sslmode=require", "%23"),
        ("postgres://db/q?application_name=x?sslmode=require", "%3D"),
        ("postgres://db/q?application_name=x;schema=other", "%3D"),
        ("postgres://db/q&sslmode=require", "%3D"),
        ("host=db application_name=x;sslmode=require", "with spaces"),
        ("host=db application_name= sslmode=require", "with spaces"),
        ("postgres://u:s3cr@/q", "missing or empty host"),
        ("postgres://u:s3cr@db/q?shema=a", "shema"),
        ("postgres://u:s3cr@db/q?schema=a%22b", "a-z"),
        ("postgres://u:s3cr@db/q?sslmode=on", "verify-full"),
        ("postgres://u:s3cr@db/q?sslmode=", "verify-full"),
        ("postgres://u:s3cr@db/q?channel_binding=", "require"),
        ("postgres://u:s3cr@db/q?schema=", "a-z"),
        ("postgres://u:1/a?s3cr=1@db/q", "%3F"),
        ("host=db password=a s3cr", "KEYWORD=VALUE"),
        ("host=db password='s3cr", "closing"),
        ("host=a,b,c port=1,2", "different lengths"),
        ("hostaddr=::1 sslmode=verify-full", "needs a host"),
        ("host=db sslrootcert=system sslmode=require", "verify-full"),
        ("host=db sslnegotiation=direct", "sslmode=require"),
        ("host=db gssencmode=require", "gssencmode"),
        ("host=db sslcrl=/crl.pem", "revocation"),
        ("host=db sslcertmode=require", "sslcertmode"),
        ("host=db target_session_attrs=standby", "primary"),
        ("host=db ssl_max_protocol_version=TLSv1.1", "TLSv1.2"),
        ("host=db require_auth=md5,!password", "require_auth"),
        ("host=/run/pg require_auth=md5", "require_auth"),
    ] {
        let error = parse(url).err().expect(url).to_string();
        assert!(error.contains(cause) && !error.contains("s3cr"), "{error}");
    }
}

#[test]
fn tls_is_never_weaker_than_the_string_or_the_environment_ask_for() {
    let mode = |text: &str, name: &str, value: &str| {
        let variable = |asked: &str| (asked == name).then(|| value.to_owned());
        let address = Address::parse_in(text, variable).expect(text);
        (address.tls.mode, address.servers[0].config.get_ssl_mode())
    };
    let (required, verified) = (
        (Mode::Require, SslMode::Require),
        (Mode::VerifyFull, SslMode::Require),
    );
    assert_eq!(mode("host=db sslrootcert=system", "", ""), verified);
    assert_eq!(mode("host=db", "PGSSLMODE", "verify-full"), verified);
    assert_eq!(mode("postgres://db/q?ssl=true", "", ""), required);
    assert_eq!(
        mode("host=db sslmode=require", "PGSSLMODE", "prefer"),
        required
    );
    assert_eq!(mode("host=db", "PGSSLMODE", "disable").1, SslMode::Prefer);
    assert_eq!(
        mode("host=/run/pg sslmode=require", "", "").1,
        SslMode::Disable
    );
}

#[test]
fn an_alias_of_sslmode_never_lowers_the_mode() {
    for (query, mode) in [
        ("sslmode=verify-full&ssl=true", Some(Mode::VerifyFull)),
        ("ssl=true&sslmode=verify-full", Some(Mode::VerifyFull)),
        ("sslmode=verify-full&requiressl=1", Some(Mode::VerifyFull)),
        ("sslmode=verify-full&requiressl=0", Some(Mode::VerifyFull)),
        ("ssl=true&requiressl=0", Some(Mode::Require)),
        ("ssl=true&sslmode=prefer", None),
    ] {
        let url = format!("postgres://db/q?{query}");
        for address in [parse(&url), Address::parse_isolated(&url)] {
            assert_eq!(address.ok().map(|it| it.tls.mode), mode, "{query}");
        }
    }
    for (value, mode) in [("verify-full", Mode::VerifyFull), ("prefer", Mode::Require)] {
        let variable = |name: &str| (name == "PGSSLMODE").then(|| value.to_owned());
        let address = Address::parse_in("host=db ssl=true", variable).expect(value);
        assert_eq!(address.tls.mode, mode);
    }
}

#[test]
fn a_repeated_parameter_that_may_weaken_the_connection_is_reported() {
    for (query, key) in [
        ("sslmode=verify-full&sslmode=require", Some("sslmode")),
        ("sslmode=require&sslmode=verify-full", None),
        ("sslmode=require&sslmode=require", None),
        ("sslrootcert=system&sslrootcert=", Some("sslrootcert")),
        ("user=a&user=b", None),
    ] {
        let url = format!("postgres://db/q?{query}");
        assert_eq!(parse(&url).expect(query).overridden, key, "{query}");
        assert_eq!(Address::parse_isolated(&url).is_err(), key.is_some());
    }
}

#[test]
fn a_variable_stops_a_host_only_where_libpq_would_enforce_it() {
    const MISSING: &str = "/nonexistent/file.pem";
    let (require, verify) = ("host=db sslmode=require", "host=db sslmode=verify-full");
    for (text, name, value, is_usable) in [
        ("host=db", "PGSSLCRL", MISSING, true),
        (require, "PGSSLCRLDIR", MISSING, true),
        (verify, "PGSSLCRL", MISSING, false),
        ("host=db", "PGREQUIREPEER", "postgres", true),
        ("host=/run/pg", "PGREQUIREPEER", "postgres", false),
        ("host=db", "PGSSLROOTCERT", "/dev/null", true),
        (require, "PGSSLROOTCERT", MISSING, true),
        (require, "PGSSLROOTCERT", "/dev/null", false),
        (verify, "PGSSLROOTCERT", MISSING, false),
        ("host=db", "PGSSLCERT", MISSING, true),
        ("host=db", "PGSSLKEY", MISSING, true),
        ("host=db", "PGGSSENCMODE", "require", false),
        ("host=db", "PGSERVICE", "s", false),
        ("host=db", "PGSERVICE", "", true),
        (require, "PGSERVICE", "s", false),
        (verify, "PGSERVICE", "s", false),
        ("host=/run/pg", "PGSERVICE", "s", false),
    ] {
        let variable = |asked: &str| (asked == name).then(|| value.to_owned());
        let connector = match Address::parse_in(text, variable) {
            Ok(address) => address.tls.connector().map(drop),
            Err(error) => {
                assert!(error.to_string().contains(name), "{error}");
                Err(error)
            }
        };
        assert_eq!(connector.is_ok(), is_usable, "{text}, {name}={value}");
    }
}

#[test]
fn a_search_path_in_place_of_a_schema_is_noticed() {
    for (query, is_noticed) in [
        ("options=-csearch_path%3Dstaging", true),
        ("options=-c%20jit=off%20--Search-Path=a,b", true),
        ("options=-csearch_path%3Dstaging&schema=oncue", false),
        ("options=-c%20search_path=oncue", false),
        ("options=-cjit=off", false),
    ] {
        let address = parse(&format!("postgres://db/q?{query}")).expect(query);
        assert_eq!(address.relies_on_search_path, is_noticed, "{query}");
    }
}

#[test]
fn numbers_have_the_names_and_units_of_libpq() {
    let text = "host=db tcp_user_timeout=1500 keepalives_count=3 connect_timeout=-1";
    let address = parse(text).expect(text);
    let config = &address.servers[0].config;
    assert_eq!(
        config.get_tcp_user_timeout(),
        Some(&Duration::from_millis(1500))
    );
    assert_eq!(config.get_keepalives_retries(), Some(3));
    assert_eq!(config.get_connect_timeout(), None);
    assert!(config.get_keepalives());
}
