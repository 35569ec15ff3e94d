-- Every table has a primary key, so that a publication of all tables does not block its changes.

CREATE TABLE oncue_store (
    one boolean PRIMARY KEY DEFAULT true CHECK (one),
    -- How many of these scripts have run, and how many a host must know to take part.
    version integer NOT NULL DEFAULT 1,
    version_needed integer NOT NULL DEFAULT 1,
    origin bigint NOT NULL,
    secret bytea NOT NULL
);
INSERT INTO oncue_store (origin, secret) VALUES (
    random(1, 4294967295), sha256(uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid()))
);

-- Appends lock this row and do not update it: under a held snapshot that would slow each commit.
CREATE TABLE lease (
    one boolean PRIMARY KEY DEFAULT true CHECK (one),
    epoch bigint NOT NULL DEFAULT 0,
    beat bigint NOT NULL DEFAULT 0,
    nonce bigint NOT NULL DEFAULT 0,
    name text NOT NULL DEFAULT '',
    url text NOT NULL DEFAULT '',
    version text NOT NULL DEFAULT '',
    length_ms bigint NOT NULL DEFAULT 0,
    acknowledged bigint NOT NULL DEFAULT 0,
    successor text,
    carried bytea NOT NULL DEFAULT ''
) WITH (vacuum_truncate = false);
INSERT INTO lease DEFAULT VALUES;

-- Truncating takes a lock for which appends would wait.
CREATE TABLE log (
    number bigint PRIMARY KEY,
    checksum bigint NOT NULL,
    previous bigint NOT NULL,
    epoch bigint NOT NULL,
    start bigint NOT NULL,
    batch bytea STORAGE EXTERNAL NOT NULL
) WITH (vacuum_truncate = false, toast.vacuum_truncate = false, toast_tuple_target = 8160);

CREATE TABLE base (
    one boolean PRIMARY KEY DEFAULT true CHECK (one),
    -- Each is 0 while there is none.
    id bigint NOT NULL DEFAULT 0,
    begun bigint NOT NULL DEFAULT 0,
    number bigint NOT NULL DEFAULT 0,
    checksum bigint NOT NULL DEFAULT 0,
    start bigint NOT NULL DEFAULT 0,
    parts bigint NOT NULL DEFAULT 0,
    bytes bigint NOT NULL DEFAULT 0,
    message_bytes bigint NOT NULL DEFAULT 0,
    parts_checksum bigint NOT NULL DEFAULT 0
);
INSERT INTO base DEFAULT VALUES;

CREATE TABLE base_parts (
    id bigint,
    part bigint,
    batch bytea STORAGE EXTERNAL NOT NULL,
    PRIMARY KEY (id, part)
);

CREATE TABLE hosts (
    nonce bigint PRIMARY KEY,
    name text NOT NULL,
    url text NOT NULL,
    version text NOT NULL,
    applied bigint NOT NULL,
    lag_ms bigint NOT NULL,
    trouble text,
    clock_ms bigint NOT NULL,
    note_keys text [] NOT NULL,
    notes text [] NOT NULL,
    seen timestamptz NOT NULL DEFAULT now()
);

CREATE TABLE takeovers (
    epoch bigint PRIMARY KEY,
    at timestamptz NOT NULL DEFAULT now(),
    from_host text NOT NULL,
    to_host text NOT NULL,
    reason text NOT NULL
);

-- Revisions are drawn, not counted: after a failover a number could stand for two bodies.
CREATE TABLE documents (
    name text PRIMARY KEY,
    revision uuid NOT NULL DEFAULT gen_random_uuid(),
    body bytea NOT NULL DEFAULT '',
    needs text [] NOT NULL DEFAULT '{}'
);
INSERT INTO documents (name) VALUES ('plugins'), ('tokens'), ('sessions');

CREATE TABLE contents (
    digest text,
    part integer,
    bytes bytea STORAGE EXTERNAL NOT NULL,
    uploaded timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (digest, part)
);
