-- Creates the meta row if it is missing. Clients may be running, and several may run this one after another.

SET LOCAL lock_timeout = '2s';
SELECT rebalanser_lock();
SET LOCAL lock_timeout = '100ms';

DO $$ BEGIN
    -- If other tables have outlived the meta row, the empty `tables` makes the first request a failover.
    INSERT INTO rebalanser_meta (version, identity, revision, system, timeline, tables)
    SELECT 1, replace(gen_random_uuid()::text, '-', ''), coalesce((SELECT max(revision) FROM rebalanser_keys), 0),
        -- A made-up identifier is replicated like the real one, and differs between unrelated servers.
        coalesce(rebalanser_system(), hashtextextended(gen_random_uuid()::text, 0)),
        coalesce(rebalanser_timeline(), 0),
        CASE WHEN EXISTS (SELECT FROM rebalanser_keys) OR EXISTS (SELECT FROM rebalanser_events) THEN '{}'
             ELSE rebalanser_tables() END
    WHERE NOT EXISTS (SELECT FROM rebalanser_meta);
    IF FOUND THEN
        PERFORM rebalanser_set_note('started', rebalanser_started());
    END IF;
END $$;
