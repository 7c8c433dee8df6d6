-- From version 1 of the routines, which release 0.2.0 installs, to version 2. Running this again does no harm.

DO $$ DECLARE
    added record;
    role text;
BEGIN
    -- Version 1 has recorded one TTL and one waiting period, which may belong to any group.
    PERFORM rebalanser_record_lease(
        ARRAY(SELECT DISTINCT rebalanser_group(key) FROM rebalanser_keys),
        greatest(ttl, previous_ttl,
                 CASE WHEN clock_timestamp() < resumes THEN (resumes - paused - interval '5 s') / 1.02 END))
    FROM rebalanser_meta;

    -- New routines get the owner and the grants of the existing ones, whichever role migrates.
    FOR added IN
        SELECT own.oid::regprocedure AS routine, entry.proowner::regrole AS owner, own.proacl IS NULL AS is_public,
            coalesce(entry.proacl, acldefault('f', entry.proowner)) AS grants
        FROM pg_proc entry JOIN pg_proc own USING (pronamespace)
        WHERE entry.oid = 'rebalanser_request'::regproc AND own.xmin = pg_current_xact_id()::xid
            AND starts_with(own.proname, 'rebalanser_')
    LOOP
        EXECUTE format('ALTER ROUTINE %s OWNER TO %s', added.routine, added.owner);
        CONTINUE WHEN added.is_public;
        FOR role IN SELECT coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC') FROM aclexplode(added.grants) LOOP
            EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO %s', added.routine, role);
        END LOOP;
    END LOOP;
END $$;
