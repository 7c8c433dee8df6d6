-- The tables and routines of the PostgreSQL backend. Start reading at `rebalanser_request`.
--
-- `install.rs` runs this file in one transaction whenever a part is missing.
-- Keys are `bytea`: they sort by byte, and may contain NUL, whatever the database's encoding is.
--
-- The routines that clients call set their `search_path` to the argument `home`, because a pooled
-- session may have any, and a procedure with a SET clause cannot commit.
--
-- A long transaction keeps every old version of a row. The revision is therefore a part of each primary
-- key, and a lookup takes the last index entry instead of visiting all versions.

-- One row. Read it with `ORDER BY revision DESC LIMIT 1`.
CREATE TABLE IF NOT EXISTS rebalanser_meta (
    revision bigint PRIMARY KEY,
    version integer NOT NULL,
    identity text NOT NULL,
    -- All events after the revision `oldest` are kept. The others are positions in `rebalanser_events`.
    oldest bigint NOT NULL DEFAULT 0,
    trimmed bigint NOT NULL DEFAULT 0,
    appended bigint NOT NULL DEFAULT 0,
    -- Where this row was written. A failover or a restore changes at least one of these.
    system bigint NOT NULL,
    timeline bigint NOT NULL,
    tables oid[] NOT NULL,
    -- The number of failovers, and the revision, start and end of the last one's waiting period.
    failovers bigint NOT NULL DEFAULT 0,
    epoch bigint NOT NULL DEFAULT 0,
    paused timestamptz,
    resumes timestamptz,
    -- The longest TTL of any writer since `ttl_since`, and in the period before it.
    ttl interval NOT NULL DEFAULT '0',
    previous_ttl interval NOT NULL DEFAULT '0',
    ttl_since timestamptz NOT NULL DEFAULT now()
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 500);

DO $$ BEGIN
    IF EXISTS (SELECT FROM rebalanser_meta WHERE version <> 1) THEN
        RAISE USING ERRCODE = 'RB001';
    END IF;
END $$;

-- One row per key. A deleted key keeps a row without a value for as long as its event is kept.
CREATE TABLE IF NOT EXISTS rebalanser_keys (
    id bytea,
    revision bigint,
    key bytea NOT NULL,
    value bytea,
    PRIMARY KEY (id, revision)
) WITH (autovacuum_vacuum_scale_factor = 0.05, autovacuum_vacuum_threshold = 500);

-- `position` is the total size of all events up to this one. A deletion has no value.
CREATE TABLE IF NOT EXISTS rebalanser_events (
    revision bigint,
    position bigint,
    key bytea NOT NULL,
    value bytea,
    PRIMARY KEY (revision, position)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 2000);

-- The prefixes for which a client waits for notifications.
CREATE TABLE IF NOT EXISTS rebalanser_watches (
    prefix bytea PRIMARY KEY,
    renewed timestamptz NOT NULL
) WITH (fillfactor = 50);

-- An index entry is limited to 2.7 kB, so the end of a long key is replaced with a hash.
CREATE OR REPLACE FUNCTION rebalanser_id(key bytea) RETURNS bytea LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN length(key) <= 512 THEN key ELSE substring(key FOR 512) || sha256(key) END
$$;

CREATE OR REPLACE FUNCTION rebalanser_find(name bytea)
RETURNS TABLE (id bytea, revision bigint, key bytea, value bytea) LANGUAGE sql STABLE AS $$
    SELECT * FROM rebalanser_keys WHERE id = rebalanser_id(name) ORDER BY revision DESC LIMIT 1
$$;

-- Writers take this lock, which orders their commits by revision. The number is "reba" in ASCII.
CREATE OR REPLACE FUNCTION rebalanser_lock() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(x'72656261'::integer, 'rebalanser_meta'::regclass::oid::integer);
END $$;

-- Unlike the timeline in `pg_control_checkpoint()`, this one changes at the moment of a promotion.
CREATE OR REPLACE FUNCTION rebalanser_timeline() RETURNS bigint LANGUAGE sql AS $$
    SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint
$$;

CREATE OR REPLACE FUNCTION rebalanser_tables() RETURNS oid[] LANGUAGE sql STABLE AS $$
    SELECT ARRAY['rebalanser_meta'::regclass, 'rebalanser_keys'::regclass,
                 'rebalanser_events'::regclass, 'rebalanser_watches'::regclass]::oid[]
$$;

-- The margin covers the drift of clocks, and the time until clients have left the old primary.
CREATE OR REPLACE FUNCTION rebalanser_wait(ttl interval) RETURNS interval LANGUAGE sql IMMUTABLE AS $$
    SELECT greatest(interval '10 s', ttl * 1.02 + interval '5 s')
$$;

-- Starts a new epoch after writes may have been lost. The caller holds the lock.
CREATE OR REPLACE FUNCTION rebalanser_fail_over(known_revision bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    moment timestamptz := clock_timestamp();
    first bigint;
BEGIN
    -- The clock separates two replicas that were promoted from the same state.
    SELECT greatest(revision, known_revision, (extract(epoch FROM moment) * 1e6)::bigint + (failovers << 32))
           + (1::bigint << 32)
    INTO first FROM rebalanser_meta;
    DELETE FROM rebalanser_keys WHERE value IS NULL;
    DELETE FROM rebalanser_events;
    UPDATE rebalanser_meta SET
        revision = first, oldest = first, epoch = first, trimmed = appended, failovers = failovers + 1,
        system = (pg_control_system()).system_identifier, timeline = rebalanser_timeline(),
        tables = rebalanser_tables(),
        paused = moment, resumes = greatest(resumes, moment + rebalanser_wait(greatest(ttl, previous_ttl)));
END $$;

-- Decides whether this server may serve the client, and detects a failover.
--
-- `known` and `place` are a system identifier, a timeline, an epoch and a revision, and `place` ends with
-- the database's OID. `waiting` is the number of seconds since the last failover, and the length of its
-- waiting period for this client.
CREATE OR REPLACE FUNCTION rebalanser_admit(
    locks boolean, own_ttl interval, known_identity text, known bigint[],
    OUT is_admitted boolean, OUT registry text, OUT place bigint[], OUT waiting float8[]
) LANGUAGE plpgsql AS $$
DECLARE
    own_system bigint := (pg_control_system()).system_identifier;
    own_timeline bigint := rebalanser_timeline();
    meta record;
    has_moved boolean;
    is_older boolean;
    has_lost boolean;
BEGIN
    LOOP
        IF locks THEN
            PERFORM rebalanser_lock();
        END IF;
        SELECT * INTO meta FROM rebalanser_meta ORDER BY revision DESC LIMIT 1;
        IF NOT FOUND THEN
            RAISE undefined_table USING MESSAGE = 'the table rebalanser_meta is empty';
        ELSIF meta.version <> 1 THEN
            RAISE USING ERRCODE = 'RB001';
        END IF;
        has_moved := meta.system <> own_system OR meta.timeline <> own_timeline
            OR meta.tables <> rebalanser_tables();
        is_older := CASE WHEN own_system = known[1] AND own_timeline <> known[2] THEN own_timeline < known[2]
            ELSE meta.identity = known_identity AND meta.epoch < known[3] AND NOT has_moved END;
        EXIT WHEN is_older;
        -- A disk snapshot keeps its timeline, so only a client can detect that it lacks writes.
        has_lost := has_moved OR meta.identity = known_identity AND meta.revision < known[4];
        -- The TTL of this client may be among the lost writes.
        EXIT WHEN (has_lost OR clock_timestamp() < meta.resumes
            AND meta.resumes < meta.paused + rebalanser_wait(own_ttl)) IS NOT TRUE;
        IF NOT locks THEN
            locks := true;
        ELSIF has_lost THEN
            PERFORM rebalanser_fail_over(known[4]);
        ELSE
            UPDATE rebalanser_meta SET resumes = paused + rebalanser_wait(own_ttl);
        END IF;
    END LOOP;
    is_admitted := (is_older OR meta.identity <> known_identity) IS NOT TRUE;
    registry := meta.identity;
    place := ARRAY[own_system, own_timeline, meta.epoch, meta.revision,
                   (SELECT oid::bigint FROM pg_database WHERE datname = current_database())];
    IF meta.paused IS NOT NULL THEN
        waiting := ARRAY[date_part('epoch', clock_timestamp() - meta.paused),
                         date_part('epoch', greatest(meta.resumes - meta.paused, rebalanser_wait(own_ttl)))];
    END IF;
END $$;

-- The notification about one write: the prefix and, if they fit, its events, which saves every watcher a
-- request. The prefix has no event between the two revisions. `follow.rs` parses the result.
CREATE OR REPLACE FUNCTION rebalanser_payload(prefix bytea, epoch bigint, oldest bigint, written bigint)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    earliest bigint := greatest(oldest, written - 1000);
    payload text;
BEGIN
    SELECT concat_ws(' ', encode(prefix, 'hex'), epoch, coalesce((
        SELECT revision FROM rebalanser_events
        WHERE revision > earliest AND revision < written AND substring(key FOR length(prefix)) = prefix
        ORDER BY revision DESC LIMIT 1), earliest),
        written, string_agg(concat_ws(':', encode(key, 'hex'), encode(value, 'hex')), ' '))
    INTO payload FROM (
        SELECT * FROM rebalanser_events WHERE revision = written AND substring(key FOR length(prefix)) = prefix
        ORDER BY position) ordered;
    RETURN CASE WHEN length(payload) < 8000 THEN payload ELSE encode(prefix, 'hex') END;
END $$;

-- Applies changes, and returns the new revision. The caller holds the lock.
CREATE OR REPLACE FUNCTION rebalanser_apply(changed bytea[], contents bytea[], own_ttl interval)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    -- Every event counts as at least 512 bytes, so this limits their number too.
    kept CONSTANT bigint := 16 << 20;
    meta record;
    stored record;
    tail bigint;
    cut bigint;
BEGIN
    SELECT * INTO meta FROM rebalanser_meta ORDER BY revision DESC LIMIT 1;
    tail := meta.appended;
    FOR n IN 1..cardinality(changed) LOOP
        SELECT id, revision, value IS NOT NULL AS is_present INTO stored FROM rebalanser_find(changed[n]);
        CONTINUE WHEN contents[n] IS NULL AND stored.is_present IS NOT TRUE;
        IF FOUND THEN
            UPDATE rebalanser_keys SET revision = meta.revision + 1, value = contents[n]
            WHERE id = stored.id AND revision = stored.revision;
        ELSE
            INSERT INTO rebalanser_keys VALUES (rebalanser_id(changed[n]), meta.revision + 1, changed[n], contents[n]);
        END IF;
        tail := tail + greatest(512, length(changed[n]) + coalesce(length(contents[n]), 0));
        INSERT INTO rebalanser_events VALUES (meta.revision + 1, tail, changed[n], contents[n]);
    END LOOP;
    IF tail = meta.appended THEN
        RETURN meta.revision;
    END IF;
    IF tail - meta.trimmed > kept THEN
        meta.trimmed := tail - kept + kept / 32;
        SELECT revision INTO cut FROM rebalanser_events
        WHERE revision > meta.oldest AND position >= meta.trimmed ORDER BY revision LIMIT 1;
        FOR stored IN
            SELECT key, revision FROM rebalanser_events WHERE revision > meta.oldest AND revision <= cut AND value IS NULL
        LOOP
            DELETE FROM rebalanser_keys WHERE id = rebalanser_id(stored.key) AND revision = stored.revision;
        END LOOP;
        DELETE FROM rebalanser_events WHERE revision > meta.oldest AND revision <= cut;
        meta.oldest := cut;
    END IF;
    IF now() > meta.ttl_since + greatest(interval '10 min', meta.ttl) THEN
        meta.previous_ttl := meta.ttl;
        meta.ttl := own_ttl;
        meta.ttl_since := now();
    END IF;
    UPDATE rebalanser_meta SET
        revision = meta.revision + 1, oldest = meta.oldest, trimmed = meta.trimmed, appended = tail,
        ttl = greatest(meta.ttl, own_ttl), previous_ttl = meta.previous_ttl, ttl_since = meta.ttl_since
    WHERE revision = meta.revision;
    -- A notification wakes every listening session, so writes that nobody watches send none.
    -- Any role can use any channel, so its name is a secret of those that can read the meta row.
    PERFORM pg_notify('rebalanser_' || meta.identity, rebalanser_payload(prefix, meta.epoch, meta.oldest, meta.revision + 1))
    FROM rebalanser_watches
    WHERE EXISTS (SELECT FROM unnest(changed) one WHERE substring(one FOR length(prefix)) = prefix);
    RETURN meta.revision + 1;
END $$;

-- Makes every later write of a key that starts with `head` send a notification.
CREATE OR REPLACE FUNCTION rebalanser_subscribe(head bytea) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM rebalanser_watches WHERE prefix = head AND renewed > now() - interval '10 min';
    IF NOT FOUND THEN
        PERFORM rebalanser_lock();
        DELETE FROM rebalanser_watches WHERE prefix = head OR renewed < now() - interval '20 min';
        INSERT INTO rebalanser_watches VALUES (head, now());
    END IF;
END $$;

-- Returns the events of a prefix after a revision, or NULL if this epoch of this registry lacks some.
--
-- Every watcher fetches each change, so clients also call this directly, at a fraction of the procedure's cost.
CREATE OR REPLACE FUNCTION rebalanser_follow(
    home text, known_identity text, known_epoch bigint, wanted bytea, after bigint,
    OUT latest bigint, OUT keys bytea[], OUT payloads bytea[], OUT revisions bigint[]
) LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
SET jit = off SET lock_timeout = '100ms' AS $$
BEGIN
    home := set_config('search_path', home, true);
    SELECT revision, events.* INTO latest, keys, payloads, revisions
    FROM (SELECT * FROM rebalanser_meta ORDER BY revision DESC LIMIT 1) meta, (
        SELECT array_agg(key), array_agg(value), array_agg(revision) FROM (
            SELECT * FROM rebalanser_events WHERE revision > after AND substring(key FOR length(wanted)) = wanted
            ORDER BY revision, position) ordered) events
    WHERE identity = known_identity AND epoch = known_epoch AND after BETWEEN oldest AND revision
        AND NOT pg_is_in_recovery();
END $$;

-- Describes each bloated table.
CREATE OR REPLACE FUNCTION rebalanser_bloat(home text) RETURNS SETOF text LANGUAGE plpgsql AS $$
BEGIN
    home := set_config('search_path', home, true);
    RETURN QUERY SELECT format('%s has %s dead rows and takes %s', id, dead, pg_size_pretty(bytes))
    FROM unnest(rebalanser_tables()::regclass[]) id, pg_stat_get_dead_tuples(id) dead,
        pg_stat_get_live_tuples(id) live, pg_total_relation_size(id) bytes
    WHERE dead > 50000 + 2 * live OR CASE WHEN bytes > 256 << 20 THEN bytes > (256 << 20)
        + 10 * (SELECT coalesce(sum(2 * length(key) + length(value) + 100), 0) FROM rebalanser_keys) END;
END $$;

-- Executes one request: 'status', 'read', 'write', 'events', or 'subscribe', which also returns events.
--
-- This is a procedure so that it can choose its isolation level, and commit before it responds. A client
-- that stops reading or writing in the middle of a request therefore holds no lock.
CREATE OR REPLACE PROCEDURE rebalanser_request(
    home text, action text, ttl_seconds float8, known_identity text, known bigint[],
    compared bytea[], expected bigint[], changed bytea[], contents bytea[], wanted bytea, after bigint,
    INOUT outcome text, INOUT registry text, INOUT place bigint[], INOUT waiting float8[],
    INOUT keys bytea[], INOUT payloads bytea[], INOUT revisions bigint[]
) LANGUAGE plpgsql AS $$
DECLARE
    own_ttl interval := make_interval(secs => ttl_seconds);
    head bytea := substring(wanted FOR 511);
    admission record;
    latest bigint;
    ignored text;
BEGIN
    IF current_setting('transaction_read_only')::boolean THEN
        outcome := 'standby';
        RETURN;
    END IF;
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    -- Plans are cached, and must suit tables that were empty at the time.
    ignored := set_config('search_path', home, true) || set_config('plan_cache_mode', 'force_generic_plan', true)
        || set_config('enable_seqscan', 'off', true) || set_config('enable_bitmapscan', 'off', true)
        || set_config('enable_sort', 'off', true) || set_config('jit', 'off', true)
        || set_config('lock_timeout', '100ms', true);
    -- A restore locks the tables in another order. Give way before the deadlock detector can abort it.
    LOCK rebalanser_meta, rebalanser_keys, rebalanser_events, rebalanser_watches IN ACCESS SHARE MODE;
    -- Without a timeout, sessions that their clients have abandoned would pile up behind the writers' lock.
    ignored := set_config('lock_timeout', '2s', true);
    IF current_setting('synchronous_commit') = 'off' THEN
        SET LOCAL synchronous_commit = on;
    END IF;
    admission := rebalanser_admit(action = 'write', own_ttl, known_identity, known);
    registry := admission.registry;
    place := admission.place;
    waiting := admission.waiting;
    latest := place[4];
    outcome := 'done';
    IF NOT admission.is_admitted THEN
        outcome := 'rejected';
    ELSIF waiting[1] < waiting[2] AND action <> 'status' THEN
        -- Reads wait too: a member whose release was lost would find that it still holds the lock.
        outcome := CASE WHEN action IN ('read', 'write') THEN 'waiting' ELSE 'gap' END;
    ELSIF action = 'read' THEN
        -- Stepping from each key to the one before it skips old versions, of which heartbeats have many. A
        -- scan is ten times faster per key, so it reads the rest of a large range. UTF-8 has no byte 0xff.
        WITH RECURSIVE walk (step, id, revision, key, value) AS (
            SELECT 0, head || decode('ff', 'hex'), NULL::bigint, NULL::bytea, NULL::bytea
            UNION ALL
            SELECT step + 1, previous.* FROM walk, LATERAL (
                SELECT * FROM rebalanser_keys WHERE id >= head AND id < walk.id
                ORDER BY id DESC, revision DESC LIMIT 1) previous
            WHERE step < 1000
        )
        SELECT (SELECT revision FROM rebalanser_meta ORDER BY revision DESC LIMIT 1),
            array_agg(key), array_agg(value), array_agg(revision)
        INTO latest, keys, payloads, revisions FROM (
            SELECT revision, key, value FROM walk
            UNION ALL
            SELECT revision, key, value FROM rebalanser_keys
            WHERE id >= head AND id < (SELECT id FROM walk WHERE step = 1000)) entries
        WHERE value IS NOT NULL AND substring(key FOR length(wanted)) = wanted;
    ELSIF action IN ('events', 'subscribe') THEN
        IF action = 'subscribe' THEN
            PERFORM rebalanser_subscribe(head);
        END IF;
        SELECT * INTO latest, keys, payloads, revisions FROM rebalanser_follow(home, registry, place[3], wanted, after);
        IF latest IS NULL THEN
            outcome := 'gap';
        END IF;
    ELSIF action = 'write' THEN
        IF EXISTS (
            SELECT FROM unnest(compared, expected) AS one (name, seen)
            WHERE seen IS DISTINCT FROM (SELECT revision FROM rebalanser_find(name) WHERE value IS NOT NULL)
        ) THEN
            SELECT 'refused', array_agg(key), array_agg(value), array_agg(revision)
            INTO outcome, keys, payloads, revisions FROM unnest(compared) name, rebalanser_find(name);
        ELSE
            latest := rebalanser_apply(changed, contents, own_ttl);
        END IF;
    END IF;
    place[4] := coalesce(latest, place[4]);
    COMMIT;
END $$;

-- If other tables have outlived the meta row, the empty `tables` makes the first request a failover.
INSERT INTO rebalanser_meta (version, identity, revision, system, timeline, tables)
SELECT 1, replace(gen_random_uuid()::text, '-', ''), coalesce((SELECT max(revision) FROM rebalanser_keys), 0),
    (pg_control_system()).system_identifier, rebalanser_timeline(),
    CASE WHEN EXISTS (SELECT FROM rebalanser_keys) OR EXISTS (SELECT FROM rebalanser_events) THEN '{}'
         ELSE rebalanser_tables() END
WHERE NOT EXISTS (SELECT FROM rebalanser_meta);
