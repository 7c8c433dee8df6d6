-- Detects that writes may have been lost, and makes each group wait until its leases have expired.
-- Start reading at `rebalanser_admit`.

-- A note is the routines' own state. It is a key that starts with the byte 0xff, which no client can name or
-- read. A new table would lack the grants of other roles, and a new column would stop logical replication.
CREATE OR REPLACE FUNCTION rebalanser_note(name bytea) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT convert_from(value, 'UTF8')::jsonb FROM rebalanser_find(decode('ff', 'hex') || name));
END $$;

-- The caller holds the lock.
CREATE OR REPLACE FUNCTION rebalanser_set_note(name bytea, note jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    hidden bytea := decode('ff', 'hex') || name;
    encoded bytea := convert_to(note::text, 'UTF8');
BEGIN
    UPDATE rebalanser_keys SET revision = revision + 1, value = encoded WHERE id = rebalanser_id(hidden);
    IF NOT FOUND THEN
        INSERT INTO rebalanser_keys VALUES (rebalanser_id(hidden), 0, hidden, encoded);
    END IF;
END $$;

-- The prefix `rebalanser/GROUP/` of a key. All other keys form one group, whose prefix is empty.
CREATE OR REPLACE FUNCTION rebalanser_group(key bytea) RETURNS bytea LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN key LIKE 'rebalanser/%/%'
        THEN substring(key FOR 11 + position('/' IN substring(key FROM 12))) ELSE '' END
$$;

-- A group's note maps each TTL to the time of its last use, within a minute. This removes the expired ones. A TTL
-- is kept for at least ten minutes, because its member may have rejoined in a lost write.
CREATE OR REPLACE FUNCTION rebalanser_recent(leases jsonb, moment float8) RETURNS jsonb LANGUAGE sql IMMUTABLE AS $$
    SELECT coalesce(jsonb_object_agg(key, value), '{}') FROM jsonb_each(leases)
    WHERE moment < value::bigint + 60 + greatest(600, key::float8 * 1.02)
$$;

-- The caller holds the lock.
CREATE OR REPLACE FUNCTION rebalanser_record_lease(keys bytea[], ttl interval) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    seconds numeric := date_part('epoch', ttl);
    moment bigint := date_part('epoch', clock_timestamp());
    prefix bytea;
    leases jsonb;
BEGIN
    FOR prefix IN SELECT DISTINCT rebalanser_group(key) FROM unnest(keys) key WHERE seconds > 0 LOOP
        leases := rebalanser_note(prefix);
        CONTINUE WHEN abs(moment - (leases ->> seconds::text)::bigint) < 60;
        leases := rebalanser_recent(leases, moment);
        PERFORM rebalanser_set_note(prefix, leases || jsonb_build_object(seconds::text, moment));
    END LOOP;
END $$;

-- NULL if the server does not reveal it.
CREATE OR REPLACE FUNCTION rebalanser_system() RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    RETURN (pg_control_system()).system_identifier;
EXCEPTION WHEN OTHERS THEN
    RETURN NULL;
END $$;

-- Unlike the timeline in `pg_control_checkpoint()`, this one changes at the moment of a promotion. It is NULL if
-- the server does not reveal it. Aurora does not replicate through WAL files, so their names prove nothing there.
CREATE OR REPLACE FUNCTION rebalanser_timeline() RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    IF to_regproc('aurora_version') IS NOT NULL THEN
        RETURN NULL;
    END IF;
    RETURN ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint;
EXCEPTION WHEN OTHERS THEN
    RETURN NULL;
END $$;

-- Identifies the running server by the microsecond of its start.
CREATE OR REPLACE FUNCTION rebalanser_started() RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT to_jsonb(pg_postmaster_start_time() AT TIME ZONE 'UTC')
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
    -- An abandoned group has had no write that would remove its TTLs. No write before `ttl_since` was lost,
    -- except in an earlier failover, whose waiting periods must not be cut short.
    PERFORM rebalanser_set_note(prefix, rebalanser_recent(rebalanser_note(prefix), date_part('epoch', ttl_since)))
    FROM rebalanser_meta, rebalanser_keys, substring(key FROM 2) prefix
    WHERE id >= decode('ff', 'hex') AND prefix = rebalanser_group(prefix) AND (ttl_since < resumes) IS NOT TRUE;
    PERFORM rebalanser_set_note('started', rebalanser_started());
    UPDATE rebalanser_meta SET
        revision = first, oldest = first, epoch = first, trimmed = appended, failovers = failovers + 1,
        system = coalesce(rebalanser_system(), system), timeline = coalesce(rebalanser_timeline(), timeline),
        tables = rebalanser_tables(),
        paused = moment, resumes = greatest(resumes, moment + rebalanser_wait(greatest(ttl, previous_ttl)));
END $$;

-- Returns the seconds since the last failover, and the length of the waiting period for a request with these keys.
CREATE OR REPLACE FUNCTION rebalanser_period(locks boolean, keys bytea[], own_ttl interval)
RETURNS float8[] LANGUAGE plpgsql AS $$
DECLARE
    meta record;
    -- The largest `elapsed` that was recorded. It includes every period that a client has seen end.
    waited float8;
    elapsed float8;
    shared float8;
    needed float8;
    extends boolean;
BEGIN
    SELECT epoch, paused INTO meta FROM rebalanser_meta ORDER BY revision DESC LIMIT 1;
    waited := coalesce((rebalanser_note('waited') ->> meta.epoch::text)::float8, 0);
    elapsed := date_part('epoch', clock_timestamp() - meta.paused);
    SELECT date_part('epoch', rebalanser_wait(make_interval(secs => max(ttl::float8)))) INTO shared
    FROM (SELECT DISTINCT rebalanser_group(key) FROM unnest(keys) key) named (prefix),
        jsonb_object_keys(rebalanser_note(prefix)) ttl;
    needed := greatest(shared, date_part('epoch', rebalanser_wait(own_ttl)));
    -- The TTL of this client may be among the lost writes. A period that has ended is never extended.
    extends := keys <> '{}' AND greatest(elapsed, waited) < shared AND shared < needed;
    IF extends OR elapsed < waited OR waited < needed AND elapsed >= least(needed, waited + 1)
        OR locks AND elapsed >= waited + 60
    THEN
        IF NOT locks THEN
            PERFORM rebalanser_lock();
            RETURN rebalanser_period(true, keys, own_ttl);
        ELSIF extends THEN
            PERFORM rebalanser_record_lease(keys, own_ttl);
        END IF;
        IF elapsed < waited THEN
            -- The clock was set back, so the start of the period moves with it.
            UPDATE rebalanser_meta SET paused = paused - make_interval(secs => waited - elapsed),
                resumes = resumes - make_interval(secs => waited - elapsed);
            elapsed := waited;
        END IF;
        PERFORM rebalanser_set_note('waited', jsonb_build_object(meta.epoch::text, elapsed::numeric));
    END IF;
    RETURN ARRAY[elapsed, needed];
END $$;

-- Decides whether this server may serve the client, and detects a failover.
--
-- `known` and `place` are a system identifier, a timeline, an epoch and a revision, and `place` ends with
-- the database's OID. `waiting` is the result of `rebalanser_period`, or NULL before the first failover.
CREATE OR REPLACE FUNCTION rebalanser_admit(
    locks boolean, keys bytea[], own_ttl interval, known_identity text, known bigint[],
    OUT is_admitted boolean, OUT registry text, OUT place bigint[], OUT waiting float8[]
) LANGUAGE plpgsql AS $$
DECLARE
    own_system bigint := rebalanser_system();
    own_timeline bigint := rebalanser_timeline();
    meta record;
    has_moved boolean;
    is_older boolean;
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
        place := ARRAY[coalesce(own_system, meta.system), coalesce(own_timeline, meta.timeline), meta.epoch,
                       meta.revision, (SELECT oid::bigint FROM pg_database WHERE datname = current_database())];
        has_moved := meta.system <> place[1] OR meta.timeline <> place[2] OR meta.tables <> rebalanser_tables();
        IF own_system IS NULL OR own_timeline IS NULL THEN
            -- A promotion cannot be distinguished from a restart here, so both count.
            has_moved := has_moved OR rebalanser_note('started') IS DISTINCT FROM rebalanser_started();
        END IF;
        is_older := CASE WHEN place[1] = known[1] AND place[2] <> known[2] THEN place[2] < known[2]
            ELSE meta.identity = known_identity AND meta.epoch < known[3] AND NOT has_moved END;
        EXIT WHEN is_older;
        -- A disk snapshot keeps its timeline, so only a client can detect that it lacks writes.
        EXIT WHEN (has_moved OR meta.identity = known_identity AND meta.revision < known[4]) IS NOT TRUE;
        IF locks THEN
            PERFORM rebalanser_fail_over(known[4]);
        END IF;
        locks := true;
    END LOOP;
    is_admitted := (is_older OR meta.identity <> known_identity) IS NOT TRUE;
    registry := meta.identity;
    IF is_admitted AND meta.paused IS NOT NULL THEN
        waiting := rebalanser_period(locks, keys, own_ttl);
    END IF;
END $$;
