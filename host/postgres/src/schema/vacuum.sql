-- Throttled autovacuum frees about 13 MB a second, which is less than a busy store deletes. Hosts notice nothing,
-- so this is no migration: where it cannot be done now, the next start tries again. A delay that is set is left alone.
DO $$
DECLARE
    throttled regclass;
BEGIN
    -- Appends do not wait for this lock, and a running autovacuum gives way after deadlock_timeout.
    SET LOCAL lock_timeout = 2000;
    FOR throttled IN
        SELECT oid FROM pg_class
        WHERE oid IN (to_regclass('log'), to_regclass('base_parts'))
            AND coalesce(reloptions::text, '') NOT LIKE '%autovacuum_vacuum_cost_delay%'
    LOOP
        EXECUTE format(
            'ALTER TABLE %s SET (autovacuum_vacuum_cost_delay = 0, toast.autovacuum_vacuum_cost_delay = 0)', throttled
        );
    END LOOP;
EXCEPTION WHEN lock_not_available OR insufficient_privilege OR disk_full THEN
    NULL;
END $$
