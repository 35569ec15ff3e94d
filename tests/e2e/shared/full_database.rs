//! A database that has run out of disk space.

use super::database::Database;
use super::hosts;
use crate::wait::until;

/// A new owner's opening still fits, and its queue manager's first commit does not.
const FILL: &str = "
    CREATE FUNCTION oncue.refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF EXISTS (SELECT FROM oncue.log WHERE epoch = NEW.epoch) THEN RAISE disk_full; END IF;
        RETURN NEW;
    END $$;
    CREATE TRIGGER refuse BEFORE INSERT ON oncue.log FOR EACH ROW EXECUTE FUNCTION oncue.refuse()";

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_that_takes_over_from_a_full_database_waits_for_room() {
    let database = Database::start();
    let (_homes, [a, b]) = hosts::start(&database.url(), &[]);
    a.define_plain("orders");
    a.put("orders", b"kept");
    database.psql(FILL);
    a.kill();
    until("a refused start", || b.log().contains("[store-full]"));
    database.psql("DROP TRIGGER refuse ON oncue.log");
    hosts::owner([&b]);
    assert_eq!(b.bodies("orders"), ["kept"]);
}
